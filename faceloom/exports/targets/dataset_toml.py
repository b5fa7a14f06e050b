"""Write an export's ``dataset.toml`` without losing the user's edits.

The file must be kept in step with the clips, but users also edit it. To detect edits, the export keeps a hidden copy of
the text that was last generated.
"""

from pathlib import Path

from faceloom.exports.migrations.configurations import infer_generated_text
from faceloom.exports.relocate_script import quote
from faceloom.exports.storage import back_up_edited_file, get_trainer_path, read_bytes_if_exists
from faceloom.exports.targets.contents import DATASET_TOML
from faceloom.storage.whole_files import make_folder, write_atomic

_GENERATED_COPY = "outcomes/.configuration"
"""The path, within the export, of the copy of the text that was last generated."""
_ROOT_PLACEHOLDER = b"$EXPORT"
"""Replaces the export's path in that hidden copy, so that the copy stays valid when the export is moved."""


def lacks_generated_copy(out: Path) -> bool:
    """Return whether the export has a ``dataset.toml`` but no hidden copy against which edits could be detected."""
    return read_bytes_if_exists(out / _GENERATED_COPY) is None and read_bytes_if_exists(out / DATASET_TOML) is not None


def write_dataset_toml(out: Path, text: str, clips_unchanged: bool) -> list[Path]:
    """Write ``dataset.toml``, unless the user has edited it and the generated text is the same as last time.

    An edited file that has to be replaced is backed up first.

    Args:
        out: The export's folder.
        text: The newly generated content.
        clips_unchanged: Whether the clips are the same as when the file was last written. This matters only if the
            hidden copy is missing.

    Returns:
        The path of the backup if one was made, as a list with at most one entry.
    """
    # A template is the generated text with a placeholder for the export's path.
    root = quote(get_trainer_path(out))[1:-1].encode()
    file_content = read_bytes_if_exists(out / DATASET_TOML)
    stored_template = read_bytes_if_exists(out / _GENERATED_COPY)
    new_template = text.encode().replace(root, _ROOT_PLACEHOLDER)
    backups = []
    previous_text = (
        stored_template.replace(_ROOT_PLACEHOLDER, root)
        if stored_template
        else infer_generated_text(file_content or b"", text.encode(), root, clips_unchanged=clips_unchanged)
    )

    # An edited file stays if there is nothing new to write. In all other cases, the file is replaced.
    is_edited = file_content not in (None, text.encode(), previous_text)
    if not (file_content and is_edited and previous_text == text.encode()):
        backups = [back_up_edited_file(out, out / DATASET_TOML)] if is_edited else []
        write_atomic(out / DATASET_TOML, text.encode())
    if stored_template != new_template:
        make_folder((out / _GENERATED_COPY).parent)
        write_atomic(out / _GENERATED_COPY, new_template)
    return backups
