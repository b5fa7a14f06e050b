"""Alter the files of a dataset, and locate the members of its tars."""

import tarfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def altered(path: Path, change: Callable[[bytearray], None]) -> Iterator[None]:
    original = path.read_bytes()
    content = bytearray(original)
    change(content)
    path.write_bytes(content)
    try:
        yield
    finally:
        path.write_bytes(original)


def flip(position: int, mask: int) -> Callable[[bytearray], None]:
    def change(content: bytearray) -> None:
        content[position] ^= mask

    return change


def members(tar: Path) -> list[tuple[str, int, int]]:
    """(name, first byte, end) of each member's header, data and padding, as tarfile sees them."""
    with tarfile.open(tar) as archive:
        found = [(info.name, info.offset) for info in archive]
        ends = [offset for _, offset in found[1:]] + [archive.offset]
    return [(name, start, end) for (name, start), end in zip(found, ends, strict=True)]
