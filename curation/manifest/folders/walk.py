"""Walk a folder or an archive, and find the footage in it.

Besides files with a video's suffix, these are the contents of archives and of Parquet files of videos, HLS playlists,
and videos without a suffix. Numbered frames need ``listing.frames_fps``. Hidden files are left out.
"""

import os
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path

from faceloom.curation.manifest.folders.archives import find_archive_root, find_archives, find_parquets
from faceloom.curation.manifest.folders.contents import FolderContents, FolderFiles
from faceloom.curation.manifest.folders.names import UNLISTED_REASON, is_companion, is_hidden, is_system_folder
from faceloom.curation.manifest.folders.unpacked import drop_unpacked
from faceloom.curation.manifest.folders.unsuffixed import find_unsuffixed_videos
from faceloom.curation.manifest.listing_config import ListingConfig
from faceloom.curation.manifest.survey import ListingCache
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.names import get_archive_stem, is_archive, split_member_path
from faceloom.storage.file_kinds import is_video
from faceloom.storage.urls import is_url
from faceloom.video.playlists.names import is_playlist

Skip = Callable[[str], bool]
"""A predicate that gets a folder's name, and returns True if the folder should not be entered."""
_SYSTEM_FOLDER_REASON = "a folder in which a NAS, macOS or Windows keeps previews, deleted files or snapshots"

_HIDDEN_REASON = (
    "it is hidden, because its name or a folder's name begins with a dot; if it is footage, rename or move it"
)


def skip_none(_name: str) -> bool:
    """Return False for any folder name, so that a walk skips nothing."""
    return False


def walk_footage(
    listing_cache: ListingCache, root: str, listing: ListingConfig, skip: Skip = skip_none
) -> FolderContents:
    """Return the files and sources below ``root``. The result is cached, and shared between callers.

    Args:
        listing_cache: Provides the listings, and says whether photos are sources.
        root: An absolute path or a URL. It may be, or lie in, an archive.
        listing: Says whether numbered frames are read.
        skip: Says by name which folders not to enter. It is also applied to the stems of archives.

    Raises:
        OSError: If remote storage fails, or if a playlist cannot be read.
    """
    root = root.rstrip("/")
    if (cache_key := (root, listing.frames_fps, listing_cache.photos, skip)) in listing_cache.contents:
        return listing_cache.contents[cache_key]

    contents = FolderContents(root)
    # This is None outside an archive, and its member is empty if `root` is the root of an archive.
    archive_and_member = split_member_path(root)
    if archive_and_member and not archive_and_member[1]:
        _add_archive(listing_cache, contents, archive_and_member[0], "", skip)
    elif is_url(root):
        _add_listed_folders(listing_cache, contents, root, "", skip)
    else:
        contents.files_by_folder = dict(iter_with_progress(_walk_local(contents, skip), None, "folder"))

    # Replace the archives with their contents.
    archives = find_archives(contents)
    drop_hidden(contents, photos=listing_cache.photos)
    archives += find_parquets(listing_cache, contents)
    archives = [path for path in archives if not skip(get_archive_stem(path.rpartition("/")[2]))]
    listing_cache.open_archives(archives)
    opened_archives = set(archives)
    for folder, folder_files in contents.files_by_folder.items():
        folder_files.remove(
            {name for name in folder_files.names if is_archive(name) or f"{folder}/{name}" in opened_archives}
        )
    for archive in archives:
        folder, _, name = archive.rpartition("/")
        prefix = f"{contents.files_by_folder[folder].prefix}{get_archive_stem(name)}/"
        _add_archive(listing_cache, contents, archive, prefix, skip)

    # The archives may have brought hidden files of their own.
    if archives:
        drop_hidden(contents, photos=listing_cache.photos)

    # Find playlists, frame sequences and photos. Each step removes the files that it uses, so the order matters.
    if any(
        is_playlist(name) or is_photo(name)
        for folder_files in contents.files_by_folder.values()
        for name in folder_files.names
    ):
        from faceloom.curation.manifest.folders import composites, photos

        composites.add_playlists(listing_cache, contents)

        # Numbered images that do not form a video are reported only if they cannot become photos in the next step.
        if listing.frames_fps is not None:
            composites.add_frame_sequences(contents, listing.frames_fps, names_refused=not listing_cache.photos)
        photos.add_photos(listing_cache, contents)
        photos.drop_animated(listing_cache, contents)
        if listing.frames_fps is None:
            composites.report_unread_frames(contents)

    for folder, names in find_unsuffixed_videos(listing_cache, contents).items():
        folder_files = contents.files_by_folder[folder]
        folder_files.sources |= {name: folder_files.prefix + name for name in names}
        folder_files.remove(folder_files.sources)

    # List a video only once if it lies both in an archive and unpacked beside it.
    if archives:
        drop_unpacked(listing_cache, contents)
    listing_cache.contents[cache_key] = contents
    return contents


def _add_archive(listing_cache: ListingCache, contents: FolderContents, archive: str, prefix: str, skip: Skip) -> None:
    """Add an archive's folders to ``contents`` under the key prefix ``prefix``, and report its unreadable members."""
    # ``top`` is ``talks.zip!/talks`` if that folder holds everything visible, and otherwise ``talks.zip!``.
    top = find_archive_root(listing_cache, archive)
    _add_listed_folders(listing_cache, contents, top, prefix, skip)
    for folder, names in listing_cache.walk(f"{archive}!") if top != f"{archive}!" else ():
        relative_folder = f"{folder}/".removeprefix(f"{archive}!/")
        # Hidden files may lie beside the archive's top folder. Add them, so that they are reported as left out.
        if names and (not relative_folder or relative_folder.startswith(".")):
            contents.files_by_folder[folder] = FolderFiles(prefix + relative_folder, names)

    # ``problems`` maps each unreadable member to the reason. The empty name stands for the archive itself.
    for name, problem in listing_cache.problems[archive].items():
        if not any(is_system_folder(part) or is_companion(part) for part in name.split("/")):
            contents.leave_out(f"{archive}!/{name}" if name else archive, problem)


def _add_listed_folders(
    listing_cache: ListingCache, contents: FolderContents, top: str, prefix: str, skip: Skip
) -> None:
    """Add the remote or archived folder ``top`` and its subfolders to ``contents``, under the key prefix ``prefix``.

    System folders are reported as left out, and skipped folders are omitted silently.
    """
    for folder, names in listing_cache.walk(top):
        parts = folder[len(top) :].split("/")[1:]
        if any(map(is_system_folder, parts[:-1])) or any(map(skip, parts)):
            continue
        if parts and is_system_folder(parts[-1]):
            contents.leave_out(f"{folder}/", _SYSTEM_FOLDER_REASON)
        elif names:
            contents.files_by_folder[folder] = FolderFiles(prefix + "/".join([*parts, ""]), names)


def _walk_local(contents: FolderContents, skip: Skip) -> Iterator[tuple[str, FolderFiles]]:
    """Yield ``(path, files)`` for each local folder at or below ``contents.root`` that has files, visiting each folder
    once.

    Linked folders come last, so that a folder is listed under its own path if possible. Hidden folders come after those,
    because a link may make one visible. System folders and unreadable folders are reported in ``contents``.
    """
    visited_inodes: set[tuple[int, int]] = set()
    pending_prefixes = [""]
    linked_prefixes = deque[str]()
    hidden_prefixes = deque[str]()
    while pending_prefixes or linked_prefixes or hidden_prefixes:
        folder_files = FolderFiles(
            pending_prefixes.pop() if pending_prefixes else (linked_prefixes or hidden_prefixes).popleft(), []
        )
        folder = f"{contents.root}/{folder_files.prefix}"
        try:
            status = Path(folder).stat()
            if (status.st_dev, status.st_ino) in visited_inodes:
                continue
            visited_inodes.add((status.st_dev, status.st_ino))
            with os.scandir(Path(folder)) as scanned_entries:
                entries = sorted(scanned_entries, key=lambda entry: entry.name)
            for entry in entries:
                if not _is_folder(entry):
                    folder_files.names.append(entry.name)
                elif is_system_folder(entry.name):
                    contents.leave_out(f"{folder}{entry.name}/", _SYSTEM_FOLDER_REASON)
                elif is_hidden(entry.name):
                    hidden_prefixes.append(f"{folder_files.prefix}{entry.name}/")
                elif not skip(entry.name):
                    (linked_prefixes if entry.is_symlink() else pending_prefixes).append(
                        f"{folder_files.prefix}{entry.name}/"
                    )
        except OSError as error:
            contents.leave_out(folder[:-1], f"{UNLISTED_REASON} ({error.strerror})")
        if folder_files.names:
            yield folder[:-1], folder_files


def _is_folder(entry: os.DirEntry[str]) -> bool:
    """Return whether a directory entry is a folder to enter. It may have a video's name."""
    if not is_video(entry.name):
        return entry.is_dir()
    # A broken link counts as a file here, and fails later under its own name.
    return os.path.isdir(entry) if entry.is_symlink() else entry.is_dir()  # noqa: PTH112


def drop_hidden(contents: FolderContents, *, photos: bool) -> None:
    """Remove the hidden files from ``contents``, and report those that would otherwise be footage.

    macOS's ``._NAME`` files stay, because those with a video's suffix are reported later with a reason of their own.

    Hidden files include the deleted videos of phones, and the backups that editors and sync tools keep.

    Args:
        contents: The folders, which are modified in place.
        photos: Whether photos count as footage.
    """
    # In a hidden folder, every file counts as hidden.
    for folder, folder_files in contents.files_by_folder.items():
        names = folder_files.names if folder_files.is_hidden else filter(is_hidden, folder_files.names)
        hidden_names = {name for name in names if not is_companion(name)}
        for name in sorted(hidden_names):
            if is_video(name) or is_archive(name) or is_playlist(name) or (photos and is_photo(name)):
                contents.leave_out(f"{folder}/{name}", _HIDDEN_REASON)
        folder_files.remove(hidden_names)
