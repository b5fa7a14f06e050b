"""The column of a list that names each video's audio file."""

from pathlib import Path, PurePosixPath

from faceloom.curation.manifest._audio_files import AUDIO_SUFFIXES
from faceloom.curation.manifest._lists.columns import ColumnLayout
from faceloom.curation.manifest._lists.elsewhere import MisplacedFileFinder
from faceloom.curation.manifest._lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.curation.manifest.adapters.tree import VIDEO_SUFFIXES
from faceloom.errors import UserError
from faceloom.inputs.cell_values import file_path
from faceloom.inputs.tables import Row, plain
from faceloom.storage.storage_errors import scrubbed

_NAMES = ("audio_path", "audio_file", "audio")
_SUFFIXES = AUDIO_SUFFIXES | VIDEO_SUFFIXES


def find_audio_column(layout: ColumnLayout, sample: ColumnPreview) -> str | None:
    """The heading that ``--column`` names, or else a known one above names of files: ``audio`` may also say yes or no."""
    given = [heading for heading, meaning in layout.given.items() if meaning == "audio"]
    known = [
        heading
        for name in _NAMES
        for heading in layout.unassigned_headings
        if plain(heading) == plain(name)
        and is_mostly_true(
            PurePosixPath(get_cell_text(row, heading)).suffix.lower() in _SUFFIXES
            for row in sample.get_filled_rows(heading)
        )
    ]
    return layout._require_unique("audio", given) or next(iter(known), None)


def read_audio_path(row: Row, heading: str, folder: Path, elsewhere: MisplacedFileFinder) -> str | None:
    """The path in the cell. One that cannot be read does not cost the row: the build names it as missing."""
    text = get_cell_text(row, heading)
    try:
        return (elsewhere.find(path := file_path(text, folder)) or str(path)) if text else None
    except (ValueError, UserError):
        return scrubbed(text)
