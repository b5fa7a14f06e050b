"""What is asked of a composite source: its length, and one local file with all of it."""

import tempfile
from itertools import dropwhile
from pathlib import Path

import av

from faceloom.curation.footage._composite.frames import join_frames, list_frames, to_exact_fps
from faceloom.curation.footage._composite.joining import join_playlist
from faceloom.curation.footage._composite.names import split_fps_suffix
from faceloom.curation.footage._composite.playlists import Playlist
from faceloom.curation.footage._composite.reading import Unusable, is_file, read_file
from faceloom.curation.footage._composite.segments import read_extent
from faceloom.curation.footage.video import UnreadableVideoError
from faceloom.errors import UserError
from faceloom.storage.location import location


def measure_length_s(path: str) -> float | None:
    """Seconds from the first file that is there to the end of the last, without reading them. None for any fault."""
    try:
        if frames := split_fps_suffix(path):
            return float((max(list_frames(location(frames[0]))) + 1) / to_exact_fps(frames[1]))
        playlist = Playlist(location(path))
        segments = playlist.choose_stream().video
        while not playlist.has_segment_files(segments[-1]):
            segments.pop()
        return sum(each.seconds for each in dropwhile(lambda each: not playlist.has_segment_files(each), segments))
    except (OSError, Unusable, UserError):
        return None


def read_first_media(path: str) -> bytes:
    """The first frame, or the first segment with its header. Raises ``ValueError`` and ``OSError``."""
    if frames := split_fps_suffix(path):
        pattern = location(frames[0])
        return read_file(pattern.parent / list_frames(pattern)[0])
    playlist = Playlist(location(path))
    first = next(filter(playlist.has_segment_files, playlist.choose_stream().video))
    return read_extent(playlist.folder, first.header) + read_extent(playlist.folder, first.media)


def assemble_composite(path: str, target: Path, max_bytes: int) -> None:
    """Write the source into the local file ``target``, in place. Meanwhile, as much room again is taken beside it.

    Raises ``FileNotFoundError``, ``TooLarge`` above ``max_bytes``, :class:`UnreadableVideoError`, and the storage's errors.
    """
    try:
        with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
            if frames := split_fps_suffix(path):
                join_frames(location(frames[0]), frames[1], target, Path(scratch), max_bytes)
            elif is_file(playlist := location(path)):
                join_playlist(playlist, target, Path(scratch), max_bytes)
            else:
                raise FileNotFoundError(path)
    except Unusable as error:
        raise UnreadableVideoError(f"{path} {error}") from None
    except OSError:
        raise  # also FFmpeg's, if the disk is full
    except (av.FFmpegError, ValueError, OverflowError) as error:
        reason = getattr(error, "strerror", error)
        raise UnreadableVideoError(f"{path}: its files cannot be joined ({reason}); re-encode or remove it") from None
