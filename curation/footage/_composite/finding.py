"""Finds the composite sources among the files of a folder. A key is a path relative to that folder."""

import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from faceloom.curation.footage._composite.frames import group_frames, order_frames
from faceloom.curation.footage._composite.names import add_fps_suffix, is_playlist
from faceloom.curation.footage._composite.playlists import NotVideo, Playlist
from faceloom.curation.footage._composite.reading import Unusable, read_ahead
from faceloom.storage.location import location

_OF_CAMERA = re.compile(r"(IMG_E?|_MG_|_?DSC[_FN]?|DJI_|GOPR|PICT|IMGP|SAM_|P|PXL_)[0-9_]*\{n\}[0-9_]*\.(?i:jpe?g)")


@dataclass(frozen=True)
class CompositeSource:
    """The source ``key``, whose path is ``name`` below the folder. It is made of ``files``.

    ``unused`` are the files of its other variants, and ``note`` is a sentence about what it lacks.
    """

    key: str
    name: str
    files: tuple[str, ...]
    unused: tuple[str, ...] = ()
    note: str = ""


@dataclass(frozen=True)
class RefusedComposite:
    """What looks like a source, but is not read. ``reason`` goes on from the ``key``."""

    key: str
    reason: str


def find_playlists(
    root: Path, keys: Iterable[str], has: Callable[[str], bool] | None = None
) -> Iterator[CompositeSource | RefusedComposite]:
    """The sources among the playlists ``keys``. ``has`` says whether a key exists; by default the storage is asked.

    A playlist is left out if a larger one has all its segments, as a master playlist has.
    """
    read = list(read_ahead(root, partial(_read_playlist, root, has), sorted(keys)))
    taken: set[str] = set()
    sources = (each for each in read if isinstance(each, CompositeSource))
    for found in sorted(sources, key=lambda each: -len(each.files) - len(each.unused)):
        if not all(key in taken or is_playlist(key) for key in found.files):
            taken.update(found.files, found.unused)
            yield found
    yield from (each for each in read if isinstance(each, RefusedComposite) and each.key not in taken)


def _read_playlist(
    root: Path, has: Callable[[str], bool] | None, key: str
) -> CompositeSource | RefusedComposite | None:
    to_key = partial(posixpath.join, posixpath.dirname(key))
    playlist = Playlist(location(str(root / key)), None if has is None else lambda name: has(to_key(name)))
    try:
        stream = playlist.choose_stream()
    except NotVideo:
        return None
    except Unusable as error:
        return RefusedComposite(key, str(error))
    except PermissionError:
        return RefusedComposite(key, "is not readable by this user; fix its permissions")
    missing = [name for name in stream.names if not playlist.has(name)]
    note = f"{key} lacks {len(missing)} of its files, such as {missing[0]}; the rest is used" if missing else ""
    if playlist.lacks_audio:
        note = f"{key} names audio tracks, but none in its folder can be read; download one"
    files = filter(playlist.has, stream.names)
    unused = sorted(playlist.named.difference(stream.names))
    return CompositeSource(key, key, tuple(map(to_key, files)), tuple(map(to_key, unused)), note)


def has_numbered_frames(keys: Iterable[str]) -> bool:
    """Whether some of the pictures ``keys`` are named like the frames of a video."""
    return any(not _OF_CAMERA.fullmatch(pattern) for _, groups in _group(keys) for pattern in groups)


def find_frame_sequences(keys: Iterable[str], fps: float) -> Iterator[CompositeSource | RefusedComposite]:
    """The sources among the pictures ``keys``. Their keys do not depend on ``fps``."""
    for folder, groups in _group(keys):
        to_key = partial(posixpath.join, folder)
        for pattern, names in sorted(groups.items()):
            key = folder if folder and len(groups) == 1 else to_key(pattern)
            if _OF_CAMERA.fullmatch(pattern):
                yield RefusedComposite(
                    key, f"has a camera's photos, such as {min(names)}; if they are frames, rename them"
                )
                continue
            try:
                frames = order_frames(pattern, names)
            except Unusable as error:
                yield RefusedComposite(key, str(error))
                continue
            missing = max(frames) + 1 - len(frames)
            note = f"{key} lacks {missing} of its frames; the rest is used" if missing else ""
            yield CompositeSource(
                key, add_fps_suffix(to_key(pattern), fps), tuple(map(to_key, frames.values())), note=note
            )


def _group(keys: Iterable[str]) -> Iterator[tuple[str, dict[str, list[str]]]]:
    folders = defaultdict(list)
    for folder, name in map(posixpath.split, keys):
        folders[folder].append(name)
    return ((folder, group_frames(names)) for folder, names in sorted(folders.items()))
