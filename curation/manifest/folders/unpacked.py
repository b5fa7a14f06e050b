"""List a video only once if an archive lies beside its unpacked files.

A member's *namesake* is another source with the same key or file name, which may be a copy of it. The folders inside
archives come last in ``contents.files_by_folder``, and ``list_videos`` yields all sources of a folder.
"""

import zlib
from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import partial

from faceloom.curation.manifest.folders.archives import unpack_path
from faceloom.curation.manifest.folders.contents import FolderContents
from faceloom.curation.manifest.folders.names import normalise_nfc
from faceloom.curation.manifest.survey import ListingCache, hash_version
from faceloom.storage.archives.index import read_index
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.location import location
from faceloom.storage.whole_files import read_range
from faceloom.video.playlists.names import is_composite

_UNPACKED_REASON = "the same file also exists unpacked or in another archive, so it is listed only once"
_KEY_TAKEN_REASON = (
    "a different file has the same path in the folder that is named like the archive; remove that file, or rename "
    "the archive"
)
_CHUNK_BYTES = 8 << 20
"""How many bytes are read at a time to compute a checksum."""


def drop_unpacked(listing_cache: ListingCache, contents: FolderContents) -> None:
    """Remove and report the archive members that are copies of another source, or whose key another source already has.

    A member is a copy if the source with its key or file name has the same size and checksum. If an archive has no
    source left, its other files are also removed, without a report, where their names occur elsewhere.
    """
    namesakes = list(_find_namesakes(contents))
    copies = _find_copies(listing_cache, [(member, namesake) for member, namesake, _ in namesakes])
    dropped_names: defaultdict[str, set[str]] = defaultdict(set)
    for member, _, is_key_taken in namesakes:
        if is_key_taken or member in copies:
            contents.leave_out(member, _UNPACKED_REASON if member in copies else _KEY_TAKEN_REASON)
            folder, _, name = member.rpartition("/")
            dropped_names[folder].add(name)
            contents.files_by_folder[folder].sources.pop(name, None)
    for folder, names in dropped_names.items():
        contents.files_by_folder[folder].remove(names)
    if dropped_names:
        _drop_other_files(contents, dropped_names)


def _find_namesakes(contents: FolderContents) -> Iterator[tuple[str, str, bool]]:
    """Yield ``(member path, path of a possible copy, whether both have the same key)`` for the members that have one."""
    by_key: dict[str, tuple[str, str]] = {}
    by_name: dict[str, tuple[str, str] | None] = {}
    for folder, folder_files in contents.files_by_folder.items():
        archive_and_member = split_member_path(folder)
        for name, key in folder_files.list_videos():
            key_owner = by_key.setdefault(normalise_nfc(key), (folder, name))
            file_name = key.rpartition("/")[2]

            # Loose files come before archive members. None marks a name that several loose files share; a member is
            # then compared with the path that it would have if unpacked.
            if archive_and_member is None:
                by_name[file_name] = None if file_name in by_name else (folder, name)
            elif key_owner[0] != folder:
                yield f"{folder}/{name}", "/".join(key_owner), True
            elif file_name in by_name:
                yield f"{folder}/{name}", "/".join(by_name[file_name] or (unpack_path(folder), name)), False


def _find_copies(listing_cache: ListingCache, pairs: list[tuple[str, str]]) -> set[str]:
    """Return the members whose contents equal those of their partner in ``(member, other source)`` pairs.

    Checksums are computed only if the sizes are equal.
    """
    # Collect the sources that need a checksum, each with a version that says whether a cached checksum is still valid.
    # A file's stamp is ``(size, version)``, and a negative size means that it is missing or unknown.
    versions: dict[str, str | None] = {}
    for pair in pairs:
        file_lists = [_list_files(listing_cache, path) for path in pair]
        sizes, other_sizes = ([listing_cache.stamp(file)[0] for file in source_files] for source_files in file_lists)
        if sizes == other_sizes and min(sizes, default=-1) >= 0:
            for path, source_files in zip(pair, file_lists, strict=True):
                file_versions = [*map(listing_cache.version, source_files)]
                versions[path] = str(hash_version(file_versions)) if all(file_versions) else None
    answers = (
        listing_cache.answers.read_cached(partial(_checksum_source, listing_cache), versions, "checksum")
        if versions
        else ()
    )
    checksums = {path: answer for path, answer in answers if not isinstance(answer, OSError)}
    return {
        member for member, namesake in pairs if member in checksums and checksums[member] == checksums.get(namesake)
    }


def _list_files(listing_cache: ListingCache, path: str) -> list[str]:
    """Return the paths of the files that a source consists of. There are several for a playlist or a frame sequence."""
    if not is_composite(path):
        return [path]
    from faceloom.curation.manifest.folders.composites import list_composite_files  # loads FFmpeg

    return list_composite_files(listing_cache, path)


def _checksum_source(listing_cache: ListingCache, path: str) -> int:
    """Return a hash of the sizes and CRC-32 checksums of all files of a source."""
    return hash_version(
        [_checksum_file(file, listing_cache.stamp(file)[0]) for file in _list_files(listing_cache, path)]
    )


def _checksum_file(path: str, size: int) -> tuple[int, int]:
    """Return a file's ``(size, CRC-32)``. For a member of any archive but a plain tar, the CRC comes from the archive's
    index. Other files are read in full.
    """
    if (archive_and_member := split_member_path(path)) and (
        index := read_index(archive_and_member[0], fresh=False)
    ).kind != "tar":
        return size, index.require(archive_and_member[1]).crc
    crc = 0
    for start in range(0, size, _CHUNK_BYTES):
        crc = zlib.crc32(read_range(location(path), start, min(_CHUNK_BYTES, size - start)), crc)
    return size, crc


def _drop_other_files(contents: FolderContents, folders: Collection[str]) -> None:
    """Remove the remaining files, such as captions and audio, from archives with no source left, if their names occur
    elsewhere.

    Args:
        contents: The folders, which are modified in place.
        folders: The folders from which members were dropped. Only their archives are considered.
    """
    archive_by_folder = {
        folder: archive_and_member[0]
        for folder in contents.files_by_folder
        if (archive_and_member := split_member_path(folder))
    }
    emptied_archives = {archive_by_folder[folder] for folder in folders}
    emptied_archives -= {
        archive for folder, archive in archive_by_folder.items() if any(contents.files_by_folder[folder].list_videos())
    }
    names_elsewhere = {
        name
        for folder, folder_files in contents.files_by_folder.items()
        if archive_by_folder.get(folder) not in emptied_archives
        for name in folder_files.names
    }
    for folder, archive in archive_by_folder.items():
        if archive in emptied_archives:
            contents.files_by_folder[folder].remove(names_elsewhere)
