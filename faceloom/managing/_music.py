"""Which samples of a dataset have music, by the measure ``acoustics``."""

from pathlib import Path

from faceloom.managing._measured import read_measure_rows

ACOUSTICS_MEASURE = "acoustics"
MUSIC_COLUMN = "acoustics_music"
MIN_MUSIC_SCORE = 0.8
"""Above this score, prompts and summaries say that there is music."""
MAX_REFERENCE_MUSIC_SCORE = 0.5
"""The highest score of a voice reference. It is lower, because another sample can serve instead."""


def find_music(dataset: Path, part: int, above: float = MIN_MUSIC_SCORE) -> set[str]:
    """The ids of the samples of ``part`` with music. Raises :class:`UserError` if the measuring is unfinished."""
    rows = read_measure_rows(dataset, part, ACOUSTICS_MEASURE, [MUSIC_COLUMN])
    # A user's own measure of this name may have text there.
    return {row["clip_id"] for row in rows if isinstance(row[MUSIC_COLUMN], float) and row[MUSIC_COLUMN] > above}
