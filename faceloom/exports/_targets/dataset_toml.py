"""Writes ``dataset.toml``, which must follow the clips, but which users also edit."""

import re
from pathlib import Path

from faceloom.exports._relocate import quote
from faceloom.exports._storage import back_up_edited_file, get_trainer_path, read_bytes_if_exists
from faceloom.exports._targets.contents import DATASET_TOML
from faceloom.storage._whole_files import make_folder, write_atomic

_UNEDITED, _ROOT = "outcomes/.configuration", b"$EXPORT"
"""The file as it was last written, with a placeholder for the export's path."""


def is_legacy_dataset_toml(out: Path) -> bool:
    """Whether a released version wrote the file, so that nothing tells the user's edits yet."""
    return read_bytes_if_exists(out / _UNEDITED) is None and read_bytes_if_exists(out / DATASET_TOML) is not None


def write_dataset_toml(out: Path, text: str, unchanged: bool) -> list[Path]:
    """Write ``text``. An edited file stays unless the text has changed; then it is copied, and the copy returned.

    ``unchanged`` says that the clips are the same as when the file was last written.
    """
    root = quote(get_trainer_path(out))[1:-1].encode()
    found = read_bytes_if_exists(out / DATASET_TOML)
    stored = read_bytes_if_exists(out / _UNEDITED)
    now = text.encode().replace(root, _ROOT)
    copies = []
    last = now if unchanged else stored
    # Released versions did not record the export's place, so their file may have any.
    anywhere = re.escape(root) if stored else b".*"
    patterns = (anywhere.join(map(re.escape, each.split(_ROOT))) for each in (now, last) if each)
    is_edited = found is not None and not any(re.fullmatch(each, found) for each in patterns)
    if not (found and is_edited and last == now and (stored or root in found)):
        copies = [back_up_edited_file(out, out / DATASET_TOML)] if is_edited else []
        write_atomic(out / DATASET_TOML, text.encode())
    if stored != now:
        make_folder((out / _UNEDITED).parent)
        write_atomic(out / _UNEDITED, now)
    return copies
