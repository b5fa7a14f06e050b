"""Report weight files that the user is not allowed to read. safetensors would report them as missing."""

from pathlib import Path

from faceloom.errors import UserError


def check_readable(path: Path) -> None:
    """Raise :class:`UserError` if permission is denied for a local file, or for a folder or a safetensors file in it.

    Other problems, such as a missing file, are left to the caller.
    """
    try:
        files = [file for file in path.iterdir() if file.suffix == ".safetensors"] if path.is_dir() else [path]
        for file in files:
            file.open("rb").close()
    except PermissionError as error:
        raise UserError(f"cannot read {error.filename}: permission denied; ask its owner for read access") from None
    except OSError:
        pass
