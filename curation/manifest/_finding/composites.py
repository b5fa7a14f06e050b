"""Lists a playlist, or numbered frames, as one source in place of its files."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from faceloom.curation.footage._composite.finding import (
    CompositeSource,
    RefusedComposite,
    find_frame_sequences,
    find_playlists,
    has_numbered_frames,
)
from faceloom.curation.footage._composite.frames import order_frames
from faceloom.curation.footage._composite.names import has_image_suffix, is_playlist, split_fps_suffix
from faceloom.curation.footage._composite.reading import Unusable
from faceloom.curation.manifest._finding.contents import FolderContents, FolderFiles
from faceloom.curation.manifest._finding.names import escape_non_utf8, is_hidden
from faceloom.curation.manifest._listing import FRAMES_FPS_ADVICE
from faceloom.curation.manifest._survey import MISSING_SIZE, UNKNOWN, FolderListing, ListingCache, Stamp, hash_version
from faceloom.curation.manifest.adapters.entries import LeftOut
from faceloom.host._plural import pluralize
from faceloom.storage._archives.entries import ArchiveError
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.location import location


def count_playlists(contents: FolderContents) -> int:
    """By their names alone."""
    return sum(len(_name_playlists(place)) for place in contents.places.values())


def add_playlists(survey: ListingCache, contents: FolderContents) -> None:
    """Make each HLS playlist a source."""
    below = _group_below_playlists(contents)
    keys = {
        top: [f"{folder}/{name}"[len(top) + 1 :] for folder, place in places for name in _name_playlists(place)]
        for top, places in below.items()
    }

    def version(top: str) -> str | None:
        own = [survey.version(f"{top}/{key}") for key in keys[top]]
        return str(hash_version(own, [(folder, place.names) for folder, place in below[top]])) if all(own) else None

    def read(top: str) -> list[dict[str, Any]]:
        return [asdict(each) for each in _read_playlists(survey, top, keys[top])]

    used: defaultdict[str, set[str]] = defaultdict(set)
    notes: list[str] = []
    for top, answers in survey.answers.read_cached(read, {top: version(top) for top in below}, "playlist"):
        if isinstance(answers, ArchiveError):
            contents.leave_out(f"{top}/{keys[top][0]}", str(answers))
            continue
        if isinstance(answers, OSError):  # going on would list its segments as videos
            raise answers
        for answer in answers:
            path = f"{top}/{answer['key']}"
            folder, _, name = path.rpartition("/")
            used[folder].add(name)
            if "reason" in answer:
                contents.leave_out(path, answer["reason"])
                continue
            found = CompositeSource(**answer)
            place = contents.places[folder]
            place.sources[name] = place.prefix + name
            survey.playlists[path] = _stamp_files(survey, top, found.files)
            notes += [contents.places[top].prefix + found.note] if found.note else []
            for file in (*found.files, *found.unused):
                folder, _, name = f"{top}/{file}".rpartition("/")
                used[folder].add(name)
    for folder in used.keys() & contents.places.keys():
        contents.places[folder].remove(used[folder])
    _note_gaps(contents, notes)


def add_frame_sequences(contents: FolderContents, fps: float, *, names_refused: bool) -> None:
    """Make each run of numbered pictures a source. ``names_refused`` reports the runs that are no video."""
    notes: list[str] = []
    for place in contents.places.values():
        used: set[str] = set()
        for found in find_frame_sequences(_list_pictures(place), fps):
            if isinstance(found, RefusedComposite):
                contents.left_out += [LeftOut(escape_non_utf8(found.key), found.reason)] if names_refused else []
                continue
            place.sources[found.name.removeprefix(place.prefix)] = found.key
            used.update(key.removeprefix(place.prefix) for key in found.files)
            notes += [found.note] if found.note else []
        place.remove(used)
    _note_gaps(contents, notes)


def report_unread_frames(contents: FolderContents) -> None:
    """Say how to give numbered pictures a rate."""
    if unread := [
        place.prefix or "./" for place in contents.places.values() if has_numbered_frames(_list_pictures(place))
    ]:
        folders = pluralize(len(unread), "folder")
        contents.notes.append(
            f"not read: numbered images in {folders}, such as {escape_non_utf8(min(unread))}; {FRAMES_FPS_ADVICE}"
        )


def stamp_composite(survey: ListingCache, path: str) -> Stamp:
    """A stamp that changes with any file of the source, and with its rate."""
    if path in survey.playlists:
        return survey.playlists[path]
    above, _, name = (path if "/" in path else f"./{path}").rpartition("/")
    with suppress(OSError, Unusable):
        if frames := split_fps_suffix(name):
            if folder := survey.list_folder(above):
                names = order_frames(frames[0], folder.names)
                return _stamp_files(survey, above, names.values(), frames[1], [*names]) if names else (MISSING_SIZE, 0)
        elif (stamp := survey.stamp(path))[0] < 0:
            return stamp
        elif isinstance(found := next(_read_playlists(survey, above, [name]), None), CompositeSource):
            return _stamp_files(survey, above, found.files)
    return UNKNOWN, 0


def list_composite_files(survey: ListingCache, path: str) -> list[str]:
    """The paths of the files that the source is made of, in order; none if it cannot be read."""
    above, _, name = path.rpartition("/")
    names: Iterable[str] = ()
    with suppress(OSError, Unusable):
        if frames := split_fps_suffix(name):
            names = order_frames(frames[0], (survey.list_folder(above) or FolderListing()).names).values()
        elif isinstance(found := next(_read_playlists(survey, above, [name]), None), CompositeSource):
            names = found.files
    return [f"{above}/{each}" for each in names]


def _stamp_files(survey: ListingCache, folder: str, names: Iterable[str], *more: object) -> Stamp:
    versions = [survey.stamp(f"{folder}/{name}")[1] for name in names]
    return UNKNOWN, hash_version(versions, more) if all(versions) else 0


def _read_playlists(survey: ListingCache, folder: str, keys: list[str]) -> Iterator[CompositeSource | RefusedComposite]:
    return find_playlists(location(f"{folder}/"), keys, lambda key: survey.stamp(f"{folder}/{key}")[0] != MISSING_SIZE)


def _list_pictures(place: FolderFiles) -> list[str]:
    return [] if place.is_hidden else [place.prefix + name for name in place.names if has_image_suffix(name)]


def _name_playlists(place: FolderFiles) -> list[str]:
    return [] if place.is_hidden else [name for name in place.names if is_playlist(name) and not is_hidden(name)]


def _group_below_playlists(contents: FolderContents) -> dict[str, list[tuple[str, FolderFiles]]]:
    """The folders by the topmost one above them that has a playlist, which may be the master of those below."""
    tops = {folder for folder, place in contents.places.items() if _name_playlists(place)}
    groups = defaultdict(list)
    for folder, place in contents.places.items() if tops else ():
        first = len(inside[0]) if (inside := split_member_path(folder)) else 0  # no playlist leads into an archive
        above = (folder[:at] for at in range(first, len(folder) + 1) if folder[at : at + 1] in ("/", ""))
        if (top := next(filter(tops.__contains__, above), None)) is not None:
            groups[top].append((folder, place))
    return groups


def _note_gaps(contents: FolderContents, notes: list[str]) -> None:
    if notes:
        contents.notes.append(
            escape_non_utf8(notes[0]) + (f" ({len(notes):,} sources have gaps)" if len(notes) > 1 else "")
        )
