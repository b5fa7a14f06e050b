"""What a name says: whether it means an archive, a part of one, or a member."""

import os
import re
import string
from collections.abc import Callable, Container, Iterator
from typing import TypeVar

T = TypeVar("T")

_SUFFIX = r"\.(?:zip|tar|tgz|tbz2?|txz|tzst|tar\.(?:gz|bz2|xz|zstd?|lz4|lzma)|rar|7z)"
_WHOLE = re.compile(rf"(?:{_SUFFIX}|\.z\d\d)\Z", re.IGNORECASE)
# `split` counts aa, ab, … or 00, 01, …, and 7-Zip 001, 002, … Later letters are more often a suffix, as in "a.tar.md".
_PART = re.compile(
    rf"(?i:{_SUFFIX}[._-]?(?:part|split|chunk)[._-]?)(a?[a-z]{{2,3}}|[0-9]{{1,5}})\Z"
    rf"|(?i:{_SUFFIX}[._-]?)(a{{0,2}}[a-f][a-z]|[0-9]{{2,5}})\Z"
    r"|(?i:[._-]part[._-]?)(a?[a-f][a-z])\Z"
)
_MOST_PARTS = 10_000
_MARK = re.compile(r"!(?:/|\Z)")


def is_archive(name: str) -> bool:
    """Whether a file's name or path means an archive, or any part of one. Kinds that only get a message count too."""
    return bool(_WHOLE.search(end := name[-32:]) or _PART.search(end))


def is_parquet(name: str) -> bool:
    """Whether the name is that of a Parquet file, which is an archive if it holds videos."""
    return name[-8:].lower() == ".parquet"


def is_later_part(name: str, siblings: Container[str]) -> bool:
    """Whether the file continues one of its ``siblings``, and is read through the first part. Takes names or paths."""
    if re.search(r"\.z\d\d\Z", name):
        return f"{name[:-2]}ip" in siblings
    if name.endswith("9000") and f"{name[:-4]}89" in siblings:
        return True
    return (before := get_part_name(name, -1)) is not None and before in siblings


def iter_later_parts(first: str, describe: Callable[[str], T | None]) -> Iterator[T]:
    """``describe`` of each part after the ``first``, until it gives None."""
    for step in range(1, _MOST_PARTS):
        if (name := get_part_name(first, step)) is None:
            return
        if (found := describe(name)) is None:
            if name.endswith("90") and (found := describe(f"{name}00")):  # `split -d` counts 89, 9000, 9001, …
                yield found
                yield from iter_later_parts(f"{name}00", describe)
            return
        yield found


def get_part_name(name: str, step: int) -> str | None:
    """The name of the part that comes ``step`` after this one; None if there can be none."""
    if (found := _PART.search(name[-32:])) is None:
        return None
    count = found[found.lastindex or 0]
    stem = name.removesuffix(count)
    letters = string.ascii_lowercase
    if count.isdigit():
        return f"{stem}{int(count) + step:0{len(count)}}" if int(count) + step >= 0 else None
    units = [len(letters) ** power for power in reversed(range(len(count)))]
    number = step + sum(unit * letters.index(letter) for unit, letter in zip(units, count, strict=True))
    if not 0 <= number < units[0] * len(letters):
        return None
    return stem + "".join(letters[number // unit % len(letters)] for unit in units)


def get_archive_stem(name: str) -> str:
    """The name of an archive without its suffix and its part."""
    return name[:-8] if is_parquet(name) else _WHOLE.sub("", _PART.sub("", name))


def split_member_path(path: str) -> tuple[str, str] | None:
    """The archive and the name in it, which is empty for ``ARCHIVE!``. None for any other path."""
    for mark in _MARK.finditer(path) if "!" in path else ():
        archive = path[: mark.start()]
        local = f"{archive.removeprefix('file://')}!"
        if (is_archive(archive) or is_parquet(archive)) and ("://" in local or not os.path.isdir(local)):  # noqa: PTH112 - never raises
            return archive, path[mark.end() :]
    return None


def clean_name(name: str) -> str:
    """A member's name with single forward slashes, and without ``./`` or a leading slash."""
    return "/".join(part for part in name.replace("\\", "/").split("/") if part not in ("", "."))


def decode_name(raw: bytes, fallback: str) -> str:
    """A stored name, cleaned. Many programs write UTF-8 without saying so."""
    raw = raw.partition(b"\0")[0]
    try:
        return clean_name(raw.decode())
    except UnicodeDecodeError:
        return clean_name(raw.decode(fallback))
