"""List composite sources in place of the files that they consist of.

A composite source is an HLS playlist with its segments, or a sequence of numbered frames. The path of a sequence is a
pattern with a frame rate, such as ``talk/{n}.png@25fps``. In a stamp, a negative size is ``MISSING_SIZE`` or
``UNKNOWN``, and a version of 0 is unknown.

A ``top`` is the topmost folder of a group whose playlists are read together.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from faceloom.curation.manifest.entries import LeftOut
from faceloom.curation.manifest.folders.contents import FolderContents, FolderFiles
from faceloom.curation.manifest.folders.names import escape_non_utf8, is_hidden
from faceloom.curation.manifest.listing_config import FRAMES_FPS_ADVICE
from faceloom.curation.manifest.survey import MISSING_SIZE, UNKNOWN, FolderListing, ListingCache, Stamp, hash_version
from faceloom.host.messages.plural import pluralize
from faceloom.storage.archives.entries import ArchiveError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.location import location
from faceloom.video.playlists.discovery import (
    CompositeSource,
    RefusedComposite,
    find_frame_sequences,
    find_playlists,
    has_numbered_frames,
)
from faceloom.video.playlists.file_reader import Unusable
from faceloom.video.playlists.frames import order_frames
from faceloom.video.playlists.names import has_image_suffix, is_playlist, split_fps_suffix


def add_playlists(listing_cache: ListingCache, contents: FolderContents) -> None:
    """Add each HLS playlist to ``contents`` as a source, and remove its files from the folders' remaining names.

    A playlist that cannot be used is reported as left out.

    Raises:
        OSError: If a playlist cannot be read for any reason other than a faulty archive.
    """
    folders_by_top = _group_below_playlists(contents)
    playlists_by_top = {
        top: [
            f"{folder}/{name}"[len(top) + 1 :]
            for folder, folder_files in folders
            for name in _list_playlist_names(folder_files)
        ]
        for top, folders in folders_by_top.items()
    }

    def get_group_version(top: str) -> str | None:
        """Return a version that covers the playlists and all file names below ``top``, or None if it is unknown."""
        playlist_versions = [listing_cache.version(f"{top}/{key}") for key in playlists_by_top[top]]
        return (
            str(
                hash_version(
                    playlist_versions, [(folder, folder_files.names) for folder, folder_files in folders_by_top[top]]
                )
            )
            if all(playlist_versions)
            else None
        )

    def read_group(top: str) -> list[dict[str, Any]]:
        return [asdict(result) for result in _read_playlists(listing_cache, top, playlists_by_top[top])]

    # The parsed playlists are cached between builds as JSON. Each answer holds the fields of a ``CompositeSource``, or
    # of a ``RefusedComposite`` if it has a ``reason``. Its paths are relative to ``top``.
    used_names: defaultdict[str, set[str]] = defaultdict(set)
    gap_notes: list[str] = []
    for top, answers in listing_cache.answers.read_cached(
        read_group, {top: get_group_version(top) for top in folders_by_top}, "playlist"
    ):
        if isinstance(answers, ArchiveError):
            contents.leave_out(f"{top}/{playlists_by_top[top][0]}", str(answers))
            continue
        if isinstance(answers, OSError):  # Continuing would list the playlist's segments as videos.
            raise answers
        for answer in answers:
            path = f"{top}/{answer['key']}"
            folder, _, name = path.rpartition("/")
            used_names[folder].add(name)
            if "reason" in answer:
                contents.leave_out(path, answer["reason"])
                continue
            source = CompositeSource(**answer)
            folder_files = contents.files_by_folder[folder]
            folder_files.sources[name] = folder_files.prefix + name
            listing_cache.playlists[path] = _stamp_files(listing_cache, top, source.files)
            gap_notes += [contents.files_by_folder[top].prefix + source.note] if source.note else []

            # ``unused`` are the files of the playlist's other variants and audio tracks, which must not be listed as
            # videos either.
            for file in (*source.files, *source.unused):
                folder, _, name = f"{top}/{file}".rpartition("/")
                used_names[folder].add(name)

    for folder in used_names.keys() & contents.files_by_folder.keys():
        contents.files_by_folder[folder].remove(used_names[folder])
    _note_gaps(contents, gap_notes)


def add_frame_sequences(contents: FolderContents, fps: float, *, names_refused: bool) -> None:
    """Add each sequence of numbered images to ``contents`` as a source, in place of its files.

    Args:
        contents: The folders to search. They are modified in place.
        fps: The frame rate of the sequences.
        names_refused: Whether numbered images that do not form a video are reported as left out.
    """
    gap_notes: list[str] = []
    for folder_files in contents.files_by_folder.values():
        used_names: set[str] = set()
        for sequence in find_frame_sequences(_list_image_keys(folder_files), fps):
            if isinstance(sequence, RefusedComposite):
                contents.left_out += [LeftOut(escape_non_utf8(sequence.key), sequence.reason)] if names_refused else []
                continue
            folder_files.sources[sequence.name.removeprefix(folder_files.prefix)] = sequence.key
            used_names.update(key.removeprefix(folder_files.prefix) for key in sequence.files)
            gap_notes += [sequence.note] if sequence.note else []
        folder_files.remove(used_names)
    _note_gaps(contents, gap_notes)


def report_unread_frames(contents: FolderContents) -> None:
    """Add a note that says how to pass a frame rate, if some folders hold numbered images."""
    if unread_folders := [
        folder_files.prefix or "./"
        for folder_files in contents.files_by_folder.values()
        if has_numbered_frames(_list_image_keys(folder_files))
    ]:
        count_text = pluralize(len(unread_folders), "folder")
        contents.notes.append(
            f"not read: numbered images in {count_text}, such as {escape_non_utf8(min(unread_folders))}; {FRAMES_FPS_ADVICE}"
        )


def stamp_composite(listing_cache: ListingCache, path: str) -> Stamp:
    """Return a stamp whose version changes with any file of a composite source, and with a sequence's frame rate.

    The size is :data:`MISSING_SIZE` if the playlist or all frames are missing, and :data:`UNKNOWN` otherwise.
    """
    if path in listing_cache.playlists:
        return listing_cache.playlists[path]
    parent, _, name = (path if "/" in path else f"./{path}").rpartition("/")

    # A name with a frame rate is a sequence. ``order_frames`` maps frame indices to file names, and the indices are
    # hashed too, because they show the gaps. Any other name is a playlist, which is parsed unless its own file is
    # missing or of unknown size.
    with suppress(OSError, Unusable):
        if pattern_and_fps := split_fps_suffix(name):
            if folder := listing_cache.list_folder(parent):
                frame_names = order_frames(pattern_and_fps[0], folder.names)
                return (
                    _stamp_files(listing_cache, parent, frame_names.values(), pattern_and_fps[1], [*frame_names])
                    if frame_names
                    else (MISSING_SIZE, 0)
                )
        elif (stamp := listing_cache.stamp(path))[0] < 0:
            return stamp
        elif isinstance(source := next(_read_playlists(listing_cache, parent, [name]), None), CompositeSource):
            return _stamp_files(listing_cache, parent, source.files)
    return UNKNOWN, 0


def list_composite_files(listing_cache: ListingCache, path: str) -> list[str]:
    """Return the paths of the files that a composite source consists of, in order, or [] if it cannot be read."""
    parent, _, name = path.rpartition("/")
    names: Iterable[str] = ()
    with suppress(OSError, Unusable):
        if pattern_and_fps := split_fps_suffix(name):
            names = order_frames(
                pattern_and_fps[0], (listing_cache.list_folder(parent) or FolderListing()).names
            ).values()
        elif isinstance(source := next(_read_playlists(listing_cache, parent, [name]), None), CompositeSource):
            names = source.files
    return [f"{parent}/{file_name}" for file_name in names]


def _stamp_files(listing_cache: ListingCache, folder: str, names: Iterable[str], *extra_values: object) -> Stamp:
    """Return a stamp of unknown size that hashes the versions of the named files together with ``extra_values``.

    Its version is 0 if that of any file is unknown.
    """
    versions = [listing_cache.stamp(f"{folder}/{name}")[1] for name in names]
    return UNKNOWN, hash_version(versions, extra_values) if all(versions) else 0


def _read_playlists(
    listing_cache: ListingCache, folder: str, keys: list[str]
) -> Iterator[CompositeSource | RefusedComposite]:
    """Parse the playlists at the paths ``keys`` below ``folder`` into sources, or into the reasons why they are refused."""
    return find_playlists(
        location(f"{folder}/"), keys, lambda key: listing_cache.stamp(f"{folder}/{key}")[0] != MISSING_SIZE
    )


def _list_image_keys(folder_files: FolderFiles) -> list[str]:
    """Return the keys (paths relative to the footage's root) of a folder's images, or [] if the folder is hidden."""
    return (
        []
        if folder_files.is_hidden
        else [folder_files.prefix + name for name in folder_files.names if has_image_suffix(name)]
    )


def _list_playlist_names(folder_files: FolderFiles) -> list[str]:
    """Return the names of a folder's playlists that are not hidden, or [] if the folder is hidden."""
    return (
        []
        if folder_files.is_hidden
        else [name for name in folder_files.names if is_playlist(name) and not is_hidden(name)]
    )


def _group_below_playlists(contents: FolderContents) -> dict[str, list[tuple[str, FolderFiles]]]:
    """Group folders by the topmost folder at or above them that has a playlist, and omit those without one.

    That playlist may be the master of those below it, so a group has to be read together.
    """
    playlist_folders = {
        folder for folder, folder_files in contents.files_by_folder.items() if _list_playlist_names(folder_files)
    }
    groups = defaultdict(list)
    for folder, folder_files in contents.files_by_folder.items() if playlist_folders else ():
        # No playlist refers into an archive, so ignore the folders that contain the archive.
        min_length = len(archive_and_member[0]) if (archive_and_member := split_member_path(folder)) else 0
        ancestors = (
            folder[:length] for length in range(min_length, len(folder) + 1) if folder[length : length + 1] in ("/", "")
        )
        if (top := next(filter(playlist_folders.__contains__, ancestors), None)) is not None:
            groups[top].append((folder, folder_files))
    return groups


def _note_gaps(contents: FolderContents, notes: list[str]) -> None:
    """Add one note about the sources with missing files. It quotes the first of ``notes``, and counts them if there are
    more.
    """
    if notes:
        contents.notes.append(
            escape_non_utf8(notes[0]) + (f" ({len(notes):,} videos have gaps)" if len(notes) > 1 else "")
        )
