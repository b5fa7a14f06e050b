"""Lists a video once if an archive lies beside its unpacked files."""

import zlib
from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import partial

from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.manifest._finding.archives import unpack_path
from faceloom.curation.manifest._finding.contents import FolderContents
from faceloom.curation.manifest._finding.names import normalise_nfc
from faceloom.curation.manifest._survey import ListingCache, hash_version
from faceloom.storage._archives.index import read_index
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._whole_files import read_range
from faceloom.storage.location import location

_UNPACKED = "it is also there unpacked, or in another archive, and is listed once"
_TAKEN = "a different file has its place in the folder of the archive's name; remove that, or rename the archive"
_STEP_BYTES = 8 << 20


def drop_unpacked(survey: ListingCache, contents: FolderContents) -> None:
    """Leave out the members whose namesake has the same size and checksum, and name those whose key is taken."""
    namesakes = list(_find_namesakes(contents))
    copies = _find_copies(survey, [(member, other) for member, other, _ in namesakes])
    dropped: defaultdict[str, set[str]] = defaultdict(set)
    for member, _, is_taken in namesakes:
        if is_taken or member in copies:
            contents.leave_out(member, _UNPACKED if member in copies else _TAKEN)
            folder, _, name = member.rpartition("/")
            dropped[folder].add(name)
            contents.places[folder].sources.pop(name, None)
    for folder, names in dropped.items():
        contents.places[folder].remove(names)
    if dropped:
        _drop_other_files(contents, dropped)


def _find_namesakes(contents: FolderContents) -> Iterator[tuple[str, str, bool]]:
    """A member, the source that may be its copy, and whether that has its key."""
    by_key: dict[str, tuple[str, str]] = {}
    by_name: dict[str, tuple[str, str] | None] = {}
    for folder, place in contents.places.items():
        inside = split_member_path(folder)
        for name, key in place.list_videos():
            first = by_key.setdefault(normalise_nfc(key), (folder, name))
            short = key.rpartition("/")[2]
            if inside is None:
                by_name[short] = None if short in by_name else (folder, name)
            elif first[0] != folder:
                yield f"{folder}/{name}", "/".join(first), True
            elif short in by_name:
                yield f"{folder}/{name}", "/".join(by_name[short] or (unpack_path(folder), name)), False


def _find_copies(survey: ListingCache, pairs: list[tuple[str, str]]) -> set[str]:
    """The members that equal the other source of their pair. Only sources of equal size are read."""
    versions: dict[str, str | None] = {}
    for pair in pairs:
        files = [_list_files(survey, path) for path in pair]
        sizes, other_sizes = ([survey.stamp(file)[0] for file in each] for each in files)
        if sizes == other_sizes and min(sizes, default=-1) >= 0:
            for path, each in zip(pair, files, strict=True):
                own = [*map(survey.version, each)]
                versions[path] = str(hash_version(own)) if all(own) else None
    answers = survey.answers.read_cached(partial(_checksum_source, survey), versions, "checksum") if versions else ()
    sums = {path: answer for path, answer in answers if not isinstance(answer, OSError)}
    return {member for member, other in pairs if member in sums and sums[member] == sums.get(other)}


def _list_files(survey: ListingCache, path: str) -> list[str]:
    if not is_composite(path):
        return [path]
    from faceloom.curation.manifest._finding.composites import list_composite_files  # loads FFmpeg

    return list_composite_files(survey, path)


def _checksum_source(survey: ListingCache, path: str) -> int:
    return hash_version([_checksum_file(file, survey.stamp(file)[0]) for file in _list_files(survey, path)])


def _checksum_file(path: str, size: int) -> tuple[int, int]:
    """The size and the CRC-32, which the index of a zip or a .tgz has already."""
    if (inside := split_member_path(path)) and (index := read_index(inside[0], fresh=False)).kind != "tar":
        return size, index.require(inside[1]).crc
    crc = 0
    for start in range(0, size, _STEP_BYTES):
        crc = zlib.crc32(read_range(location(path), start, min(_STEP_BYTES, size - start)), crc)
    return size, crc


def _drop_other_files(contents: FolderContents, folders: Collection[str]) -> None:
    """If the archives of ``folders`` have no video left, forget those of their captions and audio that are unpacked too."""
    archives = {folder: inside[0] for folder in contents.places if (inside := split_member_path(folder))}
    spent = {archives[folder] for folder in folders}
    spent -= {archive for folder, archive in archives.items() if any(contents.places[folder].list_videos())}
    elsewhere = {
        name for folder, place in contents.places.items() if archives.get(folder) not in spent for name in place.names
    }
    for folder, archive in archives.items():
        if archive in spent:
            contents.places[folder].remove(elsewhere)
