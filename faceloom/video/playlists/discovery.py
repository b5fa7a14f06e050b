"""Find the composite sources among the files of a folder: HLS playlists, and sequences of numbered frames.

A *key* is a path relative to that folder. A master playlist lists several *variants*, which are encodings of the same video.
"""

import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from faceloom.storage.location import location
from faceloom.video.playlists.file_reader import Unusable, read_ahead
from faceloom.video.playlists.frames import group_frames, order_frames
from faceloom.video.playlists.names import add_fps_suffix, is_playlist
from faceloom.video.playlists.playlists import NotVideo, Playlist

_CAMERA_PHOTO_PATTERN = re.compile(
    r"(IMG_E?|_MG_|_?DSC[_FN]?|DJI_|GOPR|PICT|IMGP|SAM_|P|PXL_)[0-9_]*\{n\}[0-9_]*\.(?i:jpe?g)"
)
"""Matches the patterns of the names that cameras give to photos. These are numbered, but are not frames of a video."""


@dataclass(frozen=True)
class CompositeSource:
    """A video that is made of several files.

    Attributes:
        key: The key that identifies the source.
        name: Its path relative to the folder. For numbered frames, this is their pattern with the frame rate appended.
        files: The keys of the files that it is made of.
        unused: The keys of the files of its other variants and audio tracks.
        note: A sentence for the user about what the source lacks, or an empty string.
    """

    key: str
    name: str
    files: tuple[str, ...]
    unused: tuple[str, ...] = ()
    note: str = ""


@dataclass(frozen=True)
class RefusedComposite:
    """Files that look like a composite source, but cannot be used.

    Attributes:
        key: The key that the source would have.
        reason: The rest of a sentence that begins with the key.
    """

    key: str
    reason: str


def find_playlists(
    root: Path, keys: Iterable[str], has_file: Callable[[str], bool] | None = None
) -> Iterator[CompositeSource | RefusedComposite]:
    """Yield the usable playlists as sources, and then those that are refused.

    A playlist is left out if larger ones already cover all its segments, as a master playlist does for its variants.
    So is a refused playlist that belongs to a usable one. Playlists that are not videos are left out too.

    Args:
        root: The folder to which the keys are relative.
        keys: The playlist files.
        has_file: Returns whether a key exists. By default, the storage is queried.
    """
    results = list(read_ahead(root, partial(_read_playlist, root, has_file), sorted(keys)))
    claimed_keys: set[str] = set()
    sources = (result for result in results if isinstance(result, CompositeSource))

    # Go from the most files to the fewest, so that a master playlist claims the segments before its variants do.
    for source in sorted(sources, key=lambda result: -len(result.files) - len(result.unused)):
        if not all(key in claimed_keys or is_playlist(key) for key in source.files):
            claimed_keys.update(source.files, source.unused)
            yield source
    yield from (result for result in results if isinstance(result, RefusedComposite) and result.key not in claimed_keys)


def _read_playlist(
    root: Path, has_file: Callable[[str], bool] | None, key: str
) -> CompositeSource | RefusedComposite | None:
    """Parse the playlist ``key``, and return it as a source or a refusal. Return None if it is not a video."""
    to_key = partial(posixpath.join, posixpath.dirname(key))
    playlist = Playlist(location(str(root / key)), None if has_file is None else lambda name: has_file(to_key(name)))
    try:
        stream = playlist.choose_stream()
    except NotVideo:
        return None
    except Unusable as error:
        return RefusedComposite(key, str(error))
    except PermissionError:
        return RefusedComposite(key, "is not readable by this user; fix its permissions")

    # `stream.names` are the playlists, headers and segments of the chosen variant and its audio, whether or not they
    # exist. `playlist.named` also has those of the other variants and audio tracks.
    missing_names = [name for name in stream.names if not playlist.has(name)]
    note = (
        f"{key} is missing {len(missing_names)} of its files, such as {missing_names[0]}; the rest is used"
        if missing_names
        else ""
    )
    if playlist.lacks_audio:
        note = f"{key} refers to audio tracks, but none of them can be read from its folder; download one"
    files = filter(playlist.has, stream.names)
    unused_names = sorted(playlist.named.difference(stream.names))
    return CompositeSource(key, key, tuple(map(to_key, files)), tuple(map(to_key, unused_names)), note)


def has_numbered_frames(keys: Iterable[str]) -> bool:
    """Return whether some of these image files are named like the frames of a video, and not like a camera's photos."""
    return any(
        not _CAMERA_PHOTO_PATTERN.fullmatch(pattern) for _, groups in _group_by_folder(keys) for pattern in groups
    )


def find_frame_sequences(keys: Iterable[str], fps: float) -> Iterator[CompositeSource | RefusedComposite]:
    """Yield a source or a refusal for each sequence of numbered images among ``keys``.

    The frame rate ``fps`` becomes part of a source's name, but not of its key.
    """
    for folder, groups in _group_by_folder(keys):
        to_key = partial(posixpath.join, folder)
        for pattern, names in sorted(groups.items()):
            # A subfolder with a single sequence is identified by its own path, and any other sequence by its pattern.
            key = folder if folder and len(groups) == 1 else to_key(pattern)
            if _CAMERA_PHOTO_PATTERN.fullmatch(pattern):
                yield RefusedComposite(
                    key,
                    f"contains files named like a camera's photos, such as {min(names)}; if they are video "
                    "frames, rename them",
                )
                continue
            try:
                frames = order_frames(pattern, names)
            except Unusable as error:
                yield RefusedComposite(key, str(error))
                continue

            # `frames` maps frame indices from 0 to file names, and lacks the indices at which the numbering skips.
            num_missing = max(frames) + 1 - len(frames)
            note = f"{key} is missing {num_missing} of its frames; the rest is used" if num_missing else ""
            yield CompositeSource(
                key, add_fps_suffix(to_key(pattern), fps), tuple(map(to_key, frames.values())), note=note
            )


def _group_by_folder(keys: Iterable[str]) -> Iterator[tuple[str, dict[str, list[str]]]]:
    """Return each folder, in sorted order, with the names of its numbered images grouped by pattern."""
    names_by_folder = defaultdict(list)
    for folder, name in map(posixpath.split, keys):
        names_by_folder[folder].append(name)
    return ((folder, group_frames(names)) for folder, names in sorted(names_by_folder.items()))
