"""An archive counts as the folder that has its name without the suffix."""

import re
from collections import Counter

from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.manifest._finding.contents import Contents
from faceloom.curation.manifest._finding.names import compose, is_system_folder
from faceloom.curation.manifest._survey import Folder, Survey
from faceloom.storage._archives.names import is_archive, is_later_part, name_stem, split_member

_OWN_SHARD = re.compile(r"/(?:shards|next)/part-\d{5,}\.[^/]+\.tar$|/part-\d{5,}\.base\.tar$")
"""By name, since a repack writes its record last."""
_UNPACKED = "it is also there unpacked, or in another archive, and is listed once"
_TAKEN = "a file of another size has its place in the folder of the archive's name; remove that, or rename the archive"


def find_archives(contents: Contents) -> list[str]:
    """The paths of the archives, or of their first parts. Hidden ones and Faceloom's own shards are no footage."""
    found: list[str] = []
    for folder, place in contents.places.items():
        names = {name for name in place.names if is_archive(name) and not name.startswith(".") and not place.is_hidden}
        found += (f"{folder}/{name}" for name in names if not is_later_part(name, names))
    return sorted(path for path in found if not _OWN_SHARD.search(path))


def find_top(survey: Survey, archive: str) -> str:
    """The folder that was packed: ``talks.zip!/talks`` if everything lies in that, or else ``talks.zip!``."""
    top = survey.list_folder(f"{archive}!") or Folder()
    inside = [name for name in (*top.names, *top.folders) if not name.startswith(".") and not is_system_folder(name)]
    is_wrapped = [*map(compose, inside)] == [compose(name_stem(archive.rpartition("/")[2]))] and inside[
        0
    ] in top.folders
    return f"{archive}!/{inside[0]}" if is_wrapped else f"{archive}!"


def unpack_path(path: str) -> str:
    """Where a member, or a folder of members, would lie if it were unpacked into the folder of its archive."""
    inside = split_member(path)
    return f"{inside[0].rpartition('/')[0]}/{inside[1]}".rstrip("/") if inside else path


def drop_unpacked(survey: Survey, contents: Contents) -> None:
    """Leave out the members that are also there as files, or whose key an earlier archive has.

    A file is a member's copy if it has its size, and either its place beside the archive or a name that no other file has.
    """
    by_key: dict[str, tuple[str, str]] = {}
    by_name: dict[str, tuple[str, str] | None] = {}
    left: Counter[str] = Counter()
    for folder, place in contents.places.items():
        inside, dropped = split_member(folder), set[str]()
        for name, key in place.list_videos():
            first = by_key.setdefault(compose(key), (folder, name))
            short = key.rpartition("/")[2]
            if inside is None:
                by_name[short] = None if short in by_name else (folder, name)
                continue
            is_taken = first[0] != folder
            copy = first if is_taken else (by_name[short] or (unpack_path(folder), name)) if short in by_name else None
            is_copy = copy is not None and _weigh(survey, *copy) == _weigh(survey, folder, name)
            left[inside[0]] += not (is_taken or is_copy)
            if is_taken or is_copy:
                contents.leave_out(f"{folder}/{name}", _UNPACKED if is_copy else _TAKEN)
                dropped.add(name)
        place.remove(dropped)
        for name in dropped:
            place.sources.pop(name, None)
    for folder in list(contents.places):  # its captions and audio are unpacked too
        if (inside := split_member(folder)) and left.get(inside[0]) == 0:
            del contents.places[folder]


def _weigh(survey: Survey, folder: str, name: str) -> int:
    """The bytes of a file; for a playlist or frames, of all files in the folder."""
    names = (survey.list_folder(folder) or Folder()).names if is_composite(name) else [name]
    return sum(survey.stamp(f"{folder}/{each}")[0] for each in names if each == name or not each.startswith("."))
