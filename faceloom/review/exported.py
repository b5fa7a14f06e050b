"""Look up what the export, which is the folder of clips for another trainer, contains of each sample in a review."""

from functools import partial
from pathlib import Path

from faceloom.arrow.flags import to_numpy_mask
from faceloom.exports.outcomes import find_fragment
from faceloom.exports.record import ExportRecord
from faceloom.exports.updates.recaptioning import has_caption
from faceloom.review.clips import ReviewClips
from faceloom.review.details import SampleDetailCache


class ExportedClips:
    """The state of each sample in the export. Creating and using it raises :class:`UserError` if a file is damaged.

    Attributes:
        record: The export's record of its settings.
        listed: Whether each sample is in the trainer's list of clips, ``[N]``.
        unfit: For each sample, the export's own reason for omitting it, or null. A reviewer's drop does not count.
        rows: Each sample's row in the export's table of outcomes, which is read on demand.
    """

    def __init__(self, export: Path, record: ExportRecord, clips: ReviewClips) -> None:
        outcomes = clips.select(clips.overview.read_export_outcomes(export, record))
        self.record = record
        self.listed = to_numpy_mask(outcomes["listed"])
        self.unfit = outcomes["unfit"].combine_chunks()
        samples = clips.samples.select(["part", "clip_id"])
        # A sample that was processed again may be exported under the id of its earlier version, its "twin".
        twins = outcomes["twin"]

        def locate(row: int) -> tuple[int, str]:
            sample = twins[row].as_py() or samples.slice(row, 1).to_pylist()[0]
            return sample["part"], sample["clip_id"]

        # The export has one table of outcomes for each part, which is a numbered group of samples.
        self.rows = SampleDetailCache(export, locate, partial(find_fragment, export))

    def has_caption(self, row: int, caption: str) -> bool:
        """Return whether the exported prompt of the sample at ``row`` was made from ``caption``.

        The prompt is the text that the trainer gets. The sample must be in the trainer's list of clips.
        """
        return bool(outcome_row := self.rows[row]) and has_caption(self.record.target, outcome_row, caption)
