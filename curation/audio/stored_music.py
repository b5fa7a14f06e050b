"""Find the samples of a dataset that have music, using the scores of the measure ``acoustics``."""

from pathlib import Path

from faceloom.shards.contents.measure_rows import read_measure_rows

ACOUSTICS_MEASURE = "acoustics"
MUSIC_COLUMN = "acoustics_music"
MIN_MUSIC_SCORE = 0.8
"""The score above which prompts and summaries say that a sample has music."""
MAX_REFERENCE_MUSIC_SCORE = 0.5
"""The highest music score of a sample that serves as a voice reference. It is stricter, because another sample can
serve instead.
"""


def find_music(dataset: Path, block: int, above: float = MIN_MUSIC_SCORE) -> set[str]:
    """Return the ids of the samples that have music in one block of a dataset.

    Args:
        above: The music score that a sample must exceed.

    Raises:
        UserError: If the measure's run is unfinished or out of date.
    """
    rows = read_measure_rows(dataset, block, ACOUSTICS_MEASURE, [MUSIC_COLUMN])
    # Check the type, because a user's own measure of the same name may store text in this column.
    return {row["clip_id"] for row in rows if isinstance(row[MUSIC_COLUMN], float) and row[MUSIC_COLUMN] > above}
