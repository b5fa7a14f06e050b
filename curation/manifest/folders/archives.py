"""Find the archives in a folder, and map their members to the paths that they would have when unpacked.

An archive counts as the folder that has its name without the suffix. A Parquet file that holds videos is treated like
an archive.
"""

import re
from contextlib import suppress
from pathlib import Path

from faceloom.curation.manifest.folders.contents import FolderContents
from faceloom.curation.manifest.folders.names import is_hidden, is_system_folder, normalise_nfc
from faceloom.curation.manifest.survey import ListingCache
from faceloom.storage.archives.byte_ranges import ArchiveFiles
from faceloom.storage.archives.entries import FormatError
from faceloom.storage.archives.names import get_archive_stem, is_archive, is_later_part, is_parquet, split_member_path
from faceloom.storage.archives.parquets import find_video_columns
from faceloom.storage.file_kinds import HEAD_BYTES, explain_placeholder_file

_OUTPUT_MARKER_FOLDERS = ("ledger", "outcomes")
"""The subfolders by which Faceloom's own output is recognised: that of a dataset, and that of an export."""
_OWN_SHARD_PATTERN = re.compile(r"/(?:shards|next)/part-\d{5,}\.[^/]+\.tar$|/part-\d{5,}\.base\.tar$")
"""Matches the tars of Faceloom's own datasets. They are recognised by name, because a repack writes its record last."""


def find_archives(contents: FolderContents) -> list[str]:
    """Return the sorted paths of the archives, naming only the first part of a split one.

    Hidden archives and Faceloom's own shards are skipped, because they are not footage.
    """
    paths: list[str] = []
    for folder, folder_files in contents.files_by_folder.items():
        names = {name for name in folder_files.names if is_archive(name) and not is_hidden(folder_files.prefix + name)}
        paths += (f"{folder}/{name}" for name in names if not is_later_part(name, names))
    return sorted(path for path in paths if not _OWN_SHARD_PATTERN.search(path))


def find_parquets(listing_cache: ListingCache, contents: FolderContents) -> list[str]:
    """Return the paths of the Parquet files that hold videos, or that could not be read.

    Some are skipped without being opened: Faceloom's own, hidden ones, those inside an archive, and those that describe
    an archive with the same stem.
    """
    files_by_folder = contents.files_by_folder
    paths = list[str]()
    output_prefixes = tuple(
        f"{parent}/"
        for parent in files_by_folder
        if any(f"{parent}/{marker}" in files_by_folder for marker in _OUTPUT_MARKER_FOLDERS)
    )
    for folder, folder_files in files_by_folder.items():
        if (names := [*filter(is_parquet, folder_files.names)]) and not (
            f"{folder}/".startswith(output_prefixes) or split_member_path(folder)
        ):
            archive_stems = {get_archive_stem(name) for name in folder_files.names if is_archive(name)}
            paths += (
                f"{folder}/{name}"
                for name in names
                if get_archive_stem(name) not in archive_stems and not is_hidden(name)
            )

    # ``read_cached`` yields each path with the result of ``_holds_videos``, or with the ``OSError`` that it raised, and
    # reuses the results of an earlier build for unchanged files. "table" is the unit in the progress display.
    answers = listing_cache.answers.read_cached(
        _holds_videos, {path: listing_cache.version(path) for path in paths}, "table"
    )
    # Keep the unreadable files, because opening them as archives reports what is wrong.
    return [path for path, answer in answers if answer is not False]


def is_read_as_folder(file: Path) -> bool:
    """Return whether a file is read like a folder: an archive, or a Parquet file of videos."""
    with suppress(OSError):  # Reading the file as a list of videos will report the error.
        if is_parquet(file.name) and not split_member_path(str(file)):
            return bool(_holds_videos(str(file)))
    return is_archive(file.name)


def _holds_videos(path: str) -> bool | None:
    """Return whether a Parquet file has a column of videos, or None if the file is damaged.

    A placeholder that a download left in place of the file gives True, so that opening it later explains the problem.
    """
    # Only ranges of the file are read, so refuse a web server that would answer each read with the whole file.
    (archive_files := ArchiveFiles.find(path)).require_range_requests()
    try:
        return bool(find_video_columns(archive_files))
    except FormatError:
        return True if explain_placeholder_file(archive_files.read(0, HEAD_BYTES)) else None


def find_archive_root(listing_cache: ListingCache, archive: str) -> str:
    """Return the folder in an archive that stands for the archive itself.

    This is ``talks.zip!/talks`` if everything except hidden files and system folders lies in that folder, and
    ``talks.zip!`` otherwise.
    """
    top_level_names = set()
    if cached_root := listing_cache.tops.get(archive):
        return cached_root

    # Collect the top-level names. Folders that contain files get a trailing slash.
    for folder, names in listing_cache.walk(archive_root := f"{archive}!"):
        top_level_names.update(
            names if folder == archive_root else [folder[len(archive_root) :].split("/")[1] + "/"] * bool(names)
        )
    visible_names = [name for name in top_level_names if not is_hidden(name) and not is_system_folder(name.rstrip("/"))]
    has_single_namesake_folder = [*map(normalise_nfc, visible_names)] == [
        normalise_nfc(get_archive_stem(archive.rpartition("/")[2])) + "/"
    ]
    return listing_cache.tops.setdefault(
        archive,
        f"{archive_root}/{visible_names[0][:-1]}" if has_single_namesake_folder else archive_root,
    )


def unpack_path(path: str) -> str:
    """Return where a file or folder in an archive would lie if the archive were unpacked into its own parent folder.

    A path outside an archive is returned unchanged.
    """
    archive_and_member = split_member_path(path)
    return (
        f"{archive_and_member[0].rpartition('/')[0]}/{archive_and_member[1]}".rstrip("/")
        if archive_and_member
        else path
    )
