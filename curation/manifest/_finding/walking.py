"""Walks a folder or an archive, and finds the shapes of footage that the settings ask for."""

import os
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path

from faceloom.curation.footage._composite.names import is_playlist
from faceloom.curation.manifest._finding.archives import find_archive_root, find_archives, find_parquets
from faceloom.curation.manifest._finding.contents import FolderContents, FolderFiles
from faceloom.curation.manifest._finding.hidden import drop_hidden
from faceloom.curation.manifest._finding.names import (
    UNLISTED_REASON,
    is_companion,
    is_hidden,
    is_system_folder,
    is_video,
)
from faceloom.curation.manifest._finding.unpacked import drop_unpacked
from faceloom.curation.manifest._finding.unsuffixed import find_unsuffixed_videos
from faceloom.curation.manifest._listing import ALL_SHAPES_ADVICE, ListingConfig
from faceloom.curation.manifest._survey import ListingCache
from faceloom.host._counting import iter_with_progress
from faceloom.host._plural import pluralize
from faceloom.shards._format.photos import is_photo
from faceloom.storage._archives.names import get_archive_stem, is_archive, split_member_path
from faceloom.storage.location import _is_url

Skip = Callable[[str], bool]
_SYSTEM_FOLDER = "a folder in which a NAS, macOS or Windows keeps previews, deleted files or snapshots"


def skip_none(_name: str) -> bool:
    """Enter every folder."""
    return False


def walk_footage(survey: ListingCache, root: str, listing: ListingConfig, skip: Skip = skip_none) -> FolderContents:
    """What lies below the absolute ``root``, which may be ``ARCHIVE!``. Raises ``OSError`` if remote storage fails."""
    root = root.rstrip("/")
    if (
        known := (root, listing.all_shapes, listing.frames_fps, listing.as_shown, survey.photos, skip)
    ) in survey.contents:
        return survey.contents[known]
    contents = FolderContents(root)
    inside = split_member_path(root)
    if inside and not inside[1]:
        _add_archive(survey, contents, inside[0], "", skip, listing)
    elif _is_url(root):
        _add_listed(survey, contents, root, "", skip, listing)
    else:
        contents.places = dict(iter_with_progress(_walk_local(contents, skip, listing), None, "folder"))
    archives = find_archives(contents)
    if listing.as_shown:
        drop_hidden(contents, photos=survey.photos)
        archives += find_parquets(survey, contents)
    if all_shapes := listing.all_shapes or inside is not None:
        archives = [path for path in archives if not skip(get_archive_stem(path.rpartition("/")[2]))]
        survey.open_archives(archives)
        opened = set(archives)
        for folder, place in contents.places.items():
            place.remove({name for name in place.names if is_archive(name) or f"{folder}/{name}" in opened})
        for archive in archives:
            folder, _, name = archive.rpartition("/")
            _add_archive(
                survey, contents, archive, f"{contents.places[folder].prefix}{get_archive_stem(name)}/", skip, listing
            )
        if archives and listing.as_shown:
            drop_hidden(contents, photos=survey.photos)
    playlists = 0
    if any(is_playlist(name) or is_photo(name) for place in contents.places.values() for name in place.names):
        from faceloom.curation.manifest._finding import composites, photos  # loads FFmpeg

        playlists = composites.count_playlists(contents)
        if all_shapes:
            composites.add_playlists(survey, contents)
        if listing.frames_fps is not None:
            composites.add_frame_sequences(contents, listing.frames_fps, names_refused=not survey.photos)
        photos.add_photos(survey, contents)
        if listing.as_shown:
            photos.drop_animated(survey, contents)
        if listing.frames_fps is None:
            composites.report_unread_frames(contents)
    unsuffixed = find_unsuffixed_videos(survey, contents, listing)
    if all_shapes:
        for folder, names in unsuffixed.items():
            place = contents.places[folder]
            place.sources |= {name: place.prefix + name for name in names}
            place.remove(place.sources)
        if archives:
            drop_unpacked(survey, contents)
    elif archives or playlists or unsuffixed:
        survey.may_hold_more = True
        counts = (
            (len(archives), "archive", "archives"),
            (playlists, "playlist", "playlists"),
            (sum(map(len, unsuffixed.values())), "video without a suffix", "videos without a suffix"),
        )
        contents.notes.append(
            f"not read: {', '.join(pluralize(*each) for each in counts if each[0])}; {ALL_SHAPES_ADVICE}"
        )
    survey.contents[known] = contents
    return contents


def _add_archive(
    survey: ListingCache, contents: FolderContents, archive: str, prefix: str, skip: Skip, listing: ListingConfig
) -> None:
    top = find_archive_root(survey, archive, listing)
    _add_listed(survey, contents, top, prefix, skip, listing)
    for folder, names in survey.walk(f"{archive}!", listing) if listing.as_shown and top != f"{archive}!" else ():
        inside = f"{folder}/".removeprefix(f"{archive}!/")
        if names and (not inside or inside.startswith(".")):  # hidden beside the top, and to be named
            contents.places[folder] = FolderFiles(prefix + inside, names)
    for name, problem in survey.problems[archive].items():
        if not any(is_system_folder(part) or is_companion(part) for part in name.split("/")):
            contents.leave_out(f"{archive}!/{name}" if name else archive, problem)


def _add_listed(
    survey: ListingCache, contents: FolderContents, top: str, prefix: str, skip: Skip, listing: ListingConfig
) -> None:
    for folder, names in survey.walk(top, listing):
        parts = folder[len(top) :].split("/")[1:]
        if any(map(is_system_folder, parts[:-1])) or any(map(skip, parts)):
            continue
        if parts and is_system_folder(parts[-1]):
            contents.leave_out(f"{folder}/", _SYSTEM_FOLDER)
        elif names:
            contents.places[folder] = FolderFiles(prefix + "/".join([*parts, ""]), names)


def _walk_local(contents: FolderContents, skip: Skip, listing: ListingConfig) -> Iterator[tuple[str, FolderFiles]]:
    """Linked folders come last, and with ``as_shown`` hidden ones after them, since a link may show one."""
    walked: set[tuple[int, int]] = set()
    prefixes = [""]
    links = deque[str]()
    hidden = deque[str]()
    while prefixes or links or hidden:
        place = FolderFiles(prefixes.pop() if prefixes else (links or hidden).popleft(), [])
        folder = f"{contents.root}/{place.prefix}"
        try:
            status = Path(folder).stat()
            if (status.st_dev, status.st_ino) in walked:
                continue
            walked.add((status.st_dev, status.st_ino))
            with os.scandir(Path(folder)) as listed:
                entries = sorted(listed, key=lambda entry: entry.name)
            for entry in entries:
                if not _is_folder(entry, listing):
                    place.names.append(entry.name)
                elif is_system_folder(entry.name):
                    contents.leave_out(f"{folder}{entry.name}/", _SYSTEM_FOLDER)
                elif listing.as_shown and is_hidden(entry.name):
                    hidden.append(f"{place.prefix}{entry.name}/")
                elif not skip(entry.name):
                    (links if entry.is_symlink() else prefixes).append(f"{place.prefix}{entry.name}/")
        except OSError as error:
            contents.leave_out(folder[:-1], f"{UNLISTED_REASON} ({error.strerror})")
        if place.names:
            yield folder[:-1], place


def _is_folder(entry: os.DirEntry[str], listing: ListingConfig) -> bool:
    if not is_video(entry.name):
        return entry.is_dir()
    # A bad link fails later, under its own name.
    return listing.as_shown and (os.path.isdir(entry) if entry.is_symlink() else entry.is_dir())  # noqa: PTH112
