"""Recognise archives, their parts and their members by name.

A large archive may be split into consecutively numbered *parts*, such as ``a.tar.aa`` and ``a.tar.ab``, or
``a.zip.001`` and ``a.zip.002``. A member has the path ``ARCHIVE!/name``.
"""

import os
import re
import string
from collections.abc import Callable, Container, Iterator

_ARCHIVE_SUFFIX = r"\.(?:zip|tar|tgz|tbz2?|txz|tzst|tar\.(?:gz|bz2|xz|zstd?|lz4|lzma)|rar|7z)"
_ARCHIVE_PATTERN = re.compile(rf"(?:{_ARCHIVE_SUFFIX}|\.z\d\d)\Z", re.IGNORECASE)
"""Matches an archive's suffix at the end of a name, or that of a spanned zip's file, such as ``.z01``."""
# `split` counts aa, ab, … or 00, 01, …, and 7-Zip counts 001, 002, … Letters late in the alphabet are more often an
# ordinary suffix, as in "a.tar.md".
_PART_PATTERN = re.compile(
    rf"(?i:{_ARCHIVE_SUFFIX}[._-]?(?:part|split|chunk)[._-]?)(a?[a-z]{{2,3}}|[0-9]{{1,5}})\Z"
    rf"|(?i:{_ARCHIVE_SUFFIX}[._-]?)(a{{0,2}}[a-f][a-z]|[0-9]{{2,5}})\Z"
    r"|(?i:[._-]part[._-]?)(a?[a-f][a-z])\Z"
)
"""Matches the end of a part's name. The group that matched is the part's counter."""
_MAX_PARTS = 10_000
_MEMBER_SEPARATOR = re.compile(r"!(?:/|\Z)")


def is_archive(name: str) -> bool:
    """Return whether a name or path is that of an archive or of any of its parts.

    Unsupported formats such as RAR count too, so that they get an error message. Parquet files do not count.
    """
    # Search only the end of the name, where the patterns are anchored.
    return bool(_ARCHIVE_PATTERN.search(name_end := name[-32:]) or _PART_PATTERN.search(name_end))


def is_parquet(name: str) -> bool:
    """Return whether a name is that of a Parquet file, which is treated as an archive if it holds videos."""
    return name[-8:].lower() == ".parquet"


def is_later_part(name: str, siblings: Container[str]) -> bool:
    """Return whether a file continues an archive among ``siblings``, and so is not opened by itself.

    Both arguments may hold names or paths.
    """
    # The files ``a.z01``, ``a.z02``, … of a spanned zip belong to ``a.zip``.
    if re.search(r"\.z\d\d\Z", name):
        return f"{name[:-2]}ip" in siblings

    # ``split -d`` counts 88, 89, 9000, 9001, …
    if name.endswith("9000") and f"{name[:-4]}89" in siblings:
        return True
    return (previous_part := get_part_name(name, -1)) is not None and previous_part in siblings


def iter_later_parts[T](first: str, describe: Callable[[str], T | None]) -> Iterator[T]:
    """Yield a description of each part that follows the first one, until a part is missing.

    Args:
        first: The name or path of the first part.
        describe: Returns the description for a part's name or path, or None if that part does not exist.
    """
    for step in range(1, _MAX_PARTS):
        if (name := get_part_name(first, step)) is None:
            return
        if (description := describe(name)) is None:
            if name.endswith("90") and (description := describe(f"{name}00")):  # `split -d` counts 89, 9000, 9001, …
                yield description
                yield from iter_later_parts(f"{name}00", describe)
            return
        yield description


def get_part_name(name: str, step: int) -> str | None:
    """Return the name of the part that comes ``step`` places after ``name``, or before it if ``step`` is negative.

    Returns None if the name is not that of a part, or if its counter would go out of range.
    """
    if (part_match := _PART_PATTERN.search(name[-32:])) is None:
        return None
    counter = part_match[part_match.lastindex or 0]
    stem = name.removesuffix(counter)
    letters = string.ascii_lowercase
    if counter.isdigit():
        return f"{stem}{int(counter) + step:0{len(counter)}}" if int(counter) + step >= 0 else None

    # Treat the letters as a number in base 26.
    place_values = [len(letters) ** power for power in reversed(range(len(counter)))]
    number = step + sum(
        place_value * letters.index(letter) for place_value, letter in zip(place_values, counter, strict=True)
    )
    if not 0 <= number < place_values[0] * len(letters):
        return None
    return stem + "".join(letters[number // place_value % len(letters)] for place_value in place_values)


def get_archive_stem(name: str) -> str:
    """Return the name of an archive without its suffix and its part counter."""
    return name[:-8] if is_parquet(name) else _ARCHIVE_PATTERN.sub("", _PART_PATTERN.sub("", name))


def split_member_path(path: str) -> tuple[str, str] | None:
    """Split ``ARCHIVE!/name`` into the archive and the member's name, which is empty for ``ARCHIVE!``.

    Returns None for any other path, including one in a real local folder whose name ends in ``!``.
    """
    for separator in _MEMBER_SEPARATOR.finditer(path) if "!" in path else ():
        archive = path[: separator.start()]
        local_folder = f"{archive.removeprefix('file://')}!"
        if (is_archive(archive) or is_parquet(archive)) and ("://" in local_folder or not os.path.isdir(local_folder)):  # noqa: PTH112 - never raises
            return archive, path[separator.end() :]
    return None


def clean_name(name: str) -> str:
    """Normalise a member's name to single forward slashes, without ``./`` or a leading or trailing slash."""
    return "/".join(part for part in name.replace("\\", "/").split("/") if part not in ("", "."))


def decode_name(raw: bytes, fallback: str) -> str:
    """Decode and normalise a stored name, with the encoding ``fallback`` if it is not valid UTF-8.

    UTF-8 is tried first, because many programs write it without saying so.
    """
    raw = raw.partition(b"\0")[0]
    try:
        return clean_name(raw.decode())
    except UnicodeDecodeError:
        return clean_name(raw.decode(fallback))
