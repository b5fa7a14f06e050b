"""Shows the results of the demo's animated clips on a terminal."""

from rich.table import Table

from faceloom.animation.demo import FACE_SHARE, MAKERS, METRICS, Results, mean
from faceloom.evaluation.metrics import METRICS as DESCRIBED

_NAMES = {"animated": "animated", "still": "still frame", "noise": "noisy frame"}
_COLUMNS = {
    "truth_mae": "mean error",
    "truth_lip_gap_correlation": "lip gap",
    "truth_expression": "expression",
    "truth_pose_deg": "head",
}


def results_table(results: Results) -> Table:
    """The means over all clips, with a dash if a clip has no value."""
    table = Table(
        title=f"{len(results)} clips, animated from their first frame, compared with the true ones",
        caption="They are mirrored or reversed cuts of the seconds that the model was trained on.",
    )
    table.add_column("")
    for metric in METRICS:
        table.add_column(f"{_COLUMNS[metric]}, {DESCRIBED[metric].unit}", justify="right")
    table.add_column("face found, share", justify="right")
    for maker in MAKERS:
        values = (mean(results, maker, metric) for metric in (*METRICS, FACE_SHARE))
        table.add_row(_NAMES[maker], *("-" if value is None else f"{value:.3g}" for value in values))
    return table
