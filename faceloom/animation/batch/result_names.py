"""Give each result of a batch a unique file name.

A pair that the input table does not name is named after its two files, so that the user can tell which result is which.
"""

import hashlib
import os
import re
import unicodedata
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.tables.tables import Row

_MAX_NAME_BYTES = 200
"""The length limit of a name. File systems allow 255 bytes, but a file has a longer name while it is being written."""
_SAFE_ASCII_NAME = re.compile(rf"[A-Za-z0-9_][A-Za-z0-9_.-]{{0,{_MAX_NAME_BYTES - 1}}}")
"""Matches an ASCII name that can be used as a file name without changes."""


@dataclass(frozen=True)
class RequestedPair:
    """A pair as the input table requests it, before it has its final name.

    Attributes:
        row: The table's row, for error messages.
        name: The name in the table, or an empty string if there is none.
    """

    row: Row
    name: str
    portrait: Path
    driving: Path
    seed: int


def name_all(pairs: Sequence[RequestedPair]) -> list[str]:
    """Return a file name without a suffix for each pair.

    Names differ in more than letter case, as some file systems require. A generated name joins the names of the two
    input files in ASCII. If several would be equal, they keep the letters of any script instead. If necessary, they
    also get the folders, suffixes and seeds that distinguish them, or a number.

    Raises:
        UserError: If a name in the table is invalid or repeated, or if an unnamed pair occurs twice with the same seed.
    """
    names = [unicodedata.normalize("NFC", pair.name) for pair in pairs]

    # Validate and reserve the names that the table gives.
    line_by_name: dict[str, int] = {}
    for pair, name in zip(pairs, names, strict=True):
        if not name:
            continue
        if _sanitise_name(name.replace(" ", "_")) != name.replace(" ", "_") or len(name.encode()) > _MAX_NAME_BYTES:
            raise pair.row.bad("name", "cannot be used as a file name; use only letters, digits, spaces, _, - and dots")
        if line_by_name.setdefault(name.casefold(), pair.row.line) != pair.row.line:
            raise pair.row.bad(
                "name", f"is already used in line {line_by_name[name.casefold()]}; give each row its own name"
            )

    # Accept the generated ASCII names that are unique, and group the others.
    ascii_names = [name or _make_ascii_name(pair) for pair, name in zip(pairs, names, strict=True)]
    name_counts = Counter(name.casefold() for name in ascii_names)
    collision_groups: defaultdict[str, list[int]] = defaultdict(list)
    for i, name in enumerate(ascii_names):
        if names[i]:
            continue
        if name_counts[name.casefold()] == 1 and _SAFE_ASCII_NAME.fullmatch(name):
            names[i] = name
            line_by_name[name.casefold()] = pairs[i].row.line
        else:
            collision_groups[name.casefold()].append(i)

    # Distinguish the names within each group, and append a number to any that still collide.
    suffix_counts: Counter[str] = Counter()
    for indices in collision_groups.values():
        for i, name in zip(indices, _disambiguate_names([pairs[i] for i in indices]), strict=True):
            names[i] = base_name = _shorten_name(name)
            while names[i].casefold() in line_by_name:
                suffix_counts[base_name] += 1
                names[i] = f"{base_name}-{suffix_counts[base_name] + 1}"
            line_by_name[names[i].casefold()] = pairs[i].row.line
    return names


def _make_ascii_name(pair: RequestedPair) -> str:
    """Join the stems of a pair's two files into a name, replacing anything but ASCII letters, digits and ``_.-`` with
    ``-``.
    """
    name = re.sub(r"[^A-Za-z0-9_.-]+", "-", f"{pair.portrait.stem}_{pair.driving.stem}").lstrip("-.")
    return name or "animation"


def _disambiguate_names(pairs: Sequence[RequestedPair]) -> list[str]:
    """Return more specific names for pairs whose ASCII names are equal.

    Only unusual files, such as ``a b`` and ``a+b``, still share a name afterwards.

    Raises:
        UserError: If two pairs have the same files and the same seed.
    """
    first_lines: dict[tuple[Path, Path, int], int] = {}
    for pair in pairs:
        first_line = first_lines.setdefault((pair.portrait, pair.driving, pair.seed), pair.row.line)
        if first_line != pair.row.line:
            raise UserError(
                f"{pair.row.table.path}, line {pair.row.line}: the same pair with the same seed is already in line "
                f"{first_line}; remove one of the two lines"
            )
    portrait_labels = _label_files({pair.portrait for pair in pairs})
    driving_labels = _label_files({pair.driving for pair in pairs})
    num_seeds = Counter((pair.portrait, pair.driving) for pair in pairs)
    return [
        f"{portrait_labels[pair.portrait]}_{driving_labels[pair.driving]}"
        + (f"_seed{pair.seed}" if num_seeds[pair.portrait, pair.driving] > 1 else "")
        for pair in pairs
    ]


def _label_files(files: Collection[Path]) -> dict[Path, str]:
    """Return a label for each file: its stem, extended by its folders and then its suffix where labels would be equal."""
    labels = {path: _sanitise_name(path.stem) for path in files}
    for extend_labels in (_prepend_folders, _append_suffixes):
        groups: defaultdict[str, list[Path]] = defaultdict(list)
        for path, label in labels.items():
            groups[label.casefold()].append(path)
        for group in groups.values():
            if len(group) > 1:
                labels |= extend_labels(group, labels)
    return labels


def _prepend_folders(files: Sequence[Path], labels: dict[Path, str]) -> dict[Path, str]:
    """Return the files' labels, each preceded by the file's folders below the folder that all of them share."""
    common_folder = os.path.commonpath([path.parent for path in files])
    return {
        path: _sanitise_name("-".join([*path.parent.relative_to(common_folder).parts, labels[path]])) for path in files
    }


def _append_suffixes(files: Sequence[Path], labels: dict[Path, str]) -> dict[Path, str]:
    """Return the files' labels, each followed by the file's suffix."""
    return {path: _sanitise_name(f"{labels[path]}-{path.suffix[1:]}") for path in files}


def _sanitise_name(text: str) -> str:
    """Keep letters of any script, digits and ``_.-``, and replace each run of other characters between them with ``-``.

    Leading dashes and dots are removed.
    """
    characters = (
        character if character in "_.-" or unicodedata.category(character)[0] in "LMN" else " "
        for character in unicodedata.normalize("NFC", text)
    )
    return re.sub(" +", "-", "".join(characters).strip()).lstrip("-.")


def _shorten_name(name: str) -> str:
    """Truncate a name that exceeds the length limit, and append a hash so that different names stay different."""
    if len(name.encode()) <= _MAX_NAME_BYTES:
        return name

    # The dash and the eight hexadecimal digits take 9 bytes of the limit.
    digest = hashlib.blake2b(name.encode(), digest_size=4).hexdigest()
    return f"{name.encode()[: _MAX_NAME_BYTES - 9].decode(errors='ignore')}-{digest}"
