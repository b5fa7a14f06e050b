"""Infer what earlier releases did not record about the trainer configurations in an export."""

import re
from pathlib import Path

from faceloom.exports.relocate_script import find_configurations, find_data_paths
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME

_EXPORT_DATA_PATH_PATTERN = re.compile(r"(.+)/(?:videos|musubi_\w+\.jsonl|dataset\.toml|\.precomputed)", re.DOTALL)
"""Matches a data path that Faceloom writes into a configuration. The first group is the export's folder."""


def infer_places(folder: Path) -> list[str]:
    """Return the path for which an export's configurations were written, as a list that is empty if it is unknown."""
    if not (folder / EXPORT_RECORD_NAME).is_file():
        return []
    paths = (path for file in find_configurations(folder) for path in find_data_paths(file))
    return [match[1] for match in map(_EXPORT_DATA_PATH_PATTERN.fullmatch, paths) if match][:1]


def infer_generated_text(content: bytes, new_text: bytes, root: bytes, *, clips_unchanged: bool) -> bytes | None:
    """Return the text that was last generated for a ``dataset.toml`` without a hidden copy, or None if it is unknown.

    Args:
        content: The file's present content.
        new_text: The text that is generated now.
        root: The export's path, as it is written in the file.
        clips_unchanged: Whether the clips are the same as when the file was last written.
    """
    # The export's path was not recorded either, so a file that differs only in that path counts as unedited.
    if re.fullmatch(b".*".join(map(re.escape, new_text.split(root))), content):
        return content

    # The same clips gave the same text, unless the file dates from before a move.
    return new_text if clips_unchanged and root in content else None
