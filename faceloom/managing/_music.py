"""Which samples of a dataset have music, by the measure ``acoustics``."""

from pathlib import Path

from faceloom.managing._measured import measured_rows

MEASURE = "acoustics"
MUSIC_COLUMN = "acoustics_music"
LEAST_MUSIC = 0.8
"""Above this score, prompts and summaries say that there is music."""
MOST_IN_VOICE = 0.5
"""The highest score of a voice reference. It is lower, because another sample can serve instead."""


def find_music(dataset: Path, part: int, above: float = LEAST_MUSIC) -> set[str]:
    """The ids of the samples of ``part`` with music. Raises :class:`UserError` if the measuring is unfinished."""
    rows = measured_rows(dataset, part, MEASURE, [MUSIC_COLUMN])
    # A user's own measure of this name may have text there.
    return {row["clip_id"] for row in rows if isinstance(row[MUSIC_COLUMN], float) and row[MUSIC_COLUMN] > above}
