"""Find and read the column of a video list that names each video's separate audio file."""

from pathlib import Path, PurePosixPath

from faceloom.curation.manifest.audio_files import AUDIO_SUFFIXES
from faceloom.errors import UserError
from faceloom.ingest.lists.columns import ColumnLayout
from faceloom.ingest.lists.misplaced_files import MisplacedFileFinder
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.storage.file_kinds import VIDEO_SUFFIXES
from faceloom.storage.storage_errors import scrubbed
from faceloom.tables.cell_values import file_path
from faceloom.tables.tables import Row
from faceloom.text.cells import plain

_AUDIO_HEADINGS = ("audio_path", "audio_file", "audio")
"""The headings that may hold audio files, in order of preference."""
_MEDIA_SUFFIXES = AUDIO_SUFFIXES | VIDEO_SUFFIXES


def find_audio_column(layout: ColumnLayout, preview: ColumnPreview) -> str | None:
    """Return the heading of the column of audio files, or None if there is none.

    A column that ``--column`` names wins. Otherwise a known heading counts if its values are mostly names of media
    files, because a column ``audio`` may also just say yes or no.

    Raises:
        UserError: If ``--column`` names several audio columns.
    """
    # `layout.given` holds the meanings from --column. `plain` ignores case and punctuation.
    explicit_headings = [heading for heading, meaning in layout.given.items() if meaning == "audio"]
    detected_headings = [
        heading
        for name in _AUDIO_HEADINGS
        for heading in layout.unassigned_headings
        if plain(heading) == plain(name)
        and is_mostly_true(
            PurePosixPath(get_cell_text(row, heading)).suffix.lower() in _MEDIA_SUFFIXES
            for row in preview.get_filled_rows(heading)
        )
    ]
    return layout.require_unique("audio", explicit_headings) or next(iter(detected_headings), None)


def read_audio_path(row: Row, heading: str, folder: Path, file_finder: MisplacedFileFinder) -> str | None:
    """Return the path of a row's audio file, or None if the cell is empty.

    A path that cannot be resolved does not reject the row. It is returned without secrets, and the build reports it as
    missing.

    Args:
        row: The row to read.
        heading: The audio column.
        folder: The list's folder, where relative paths start.
        file_finder: Looks for a file that is not where the row says.
    """
    text = get_cell_text(row, heading)
    try:
        return (file_finder.find(path := file_path(text, folder)) or str(path)) if text else None
    except ValueError, UserError:
        return scrubbed(text)
