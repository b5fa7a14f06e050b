"""Make remote paths treat their own names literally, as ``pathlib`` does.

``UPath`` passes a path to fsspec's ``glob`` and ``rm``, which read ``[``, ``*`` and ``?`` anywhere in it as a pattern.
The folder ``talks [v2]`` would look empty, and deleting one of its files would delete that of ``talks v`` instead.
"""

import re
from collections.abc import Iterator
from functools import cache
from typing import Any

from fsspec.utils import glob_translate  # type: ignore[import-untyped]
from upath import UPath


class LiteralPath(UPath):
    """A base class that lists and deletes without reading the path as a pattern. Combine it with a protocol's class."""

    __slots__ = ()

    def __new__(cls, *_: Any, **__: Any) -> Any:
        """Create a path of this very class."""
        # UPath would insist on the class in its registry. The user's own paths share that registry, so these classes
        # are not entered in it.
        return object.__new__(cls)

    def glob(self, pattern: str, **_: Any) -> Iterator[Any]:
        """Yield the files and folders below this folder that match ``pattern``, in sorted order."""
        folder = self.path.rstrip("/")
        name_pattern = re.compile(glob_translate(pattern))
        max_depth = None if "**" in pattern else pattern.rstrip("/").count("/") + 1
        options = {}
        if "s3" in self.fs.protocol and (prefix := re.split(r"[*?\[/]", pattern)[0]):
            options["prefix"] = prefix  # The server then leaves out all other names.

        entries = self.fs.find(f"{folder}/", maxdepth=max_depth, withdirs=True, detail=True, **options)
        for key, entry in sorted(entries.items()):
            name = key.removeprefix(folder).strip("/")
            # A pattern that ends with a slash matches only folders.
            suffix = "/" if pattern.endswith("/") and entry["type"] == "directory" else ""
            if name and name_pattern.match(name + suffix):
                yield self / name

    def rglob(self, pattern: str, **_: Any) -> Iterator[Any]:
        """Yield the files and folders at any depth below this folder that match ``pattern``."""
        return self.glob(f"**/{pattern}")

    def unlink(self, missing_ok: bool = False) -> None:
        """Delete this file. Raise ``OSError`` if the storage refuses."""
        try:
            self.fs.info(self.path)  # S3 does not say whether there was anything to delete.
            self.fs.rm_file(self.path)
        except FileNotFoundError:
            if not missing_ok:
                raise


class _OtherLiteralPath(LiteralPath):
    """The base of the classes that :func:`make_literal` creates. Pickle cannot find those by name."""

    __slots__ = ()

    def __reduce__(self) -> Any:
        return make_literal, (UPath(str(self), protocol=self.protocol, **self.storage_options),)


def make_literal(path: UPath) -> UPath:
    """Return an equal path, with the same storage options, that is a :class:`LiteralPath`."""
    if isinstance(path, LiteralPath):
        return path
    path_class: type = type(path)
    return _make_literal_class(path_class)(str(path), protocol=path.protocol, **path.storage_options)


@cache
def _make_literal_class(path_class: type) -> type[UPath]:
    """Create a subclass of a protocol's path class that is also a :class:`LiteralPath`."""
    return type(path_class.__name__, (_OtherLiteralPath, path_class), {"__slots__": ()})
