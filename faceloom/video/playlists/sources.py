"""Measure and assemble composite sources: HLS playlists and numbered frames.

The path of numbered frames has the form ``folder/frame_{n}.png@25fps``, which ``split_fps_suffix`` splits into the
pattern and the frame rate. Any other path is taken for a playlist. ``list_frames`` maps frame indices from 0 to file
names, and lacks the indices of missing frames. ``choose_stream`` returns a playlist's segments or, for a master
playlist, those of its best available variant, and raises unless at least one of them exists.
"""

import tempfile
from itertools import dropwhile
from pathlib import Path

import av

from faceloom.errors import UserError
from faceloom.storage import transfers
from faceloom.storage.location import location
from faceloom.video.errors import UnreadableVideoError
from faceloom.video.playlists.concatenation import join_playlist
from faceloom.video.playlists.file_reader import Unusable, is_file, read_file
from faceloom.video.playlists.frames import join_frames, list_frames, to_exact_fps
from faceloom.video.playlists.names import split_fps_suffix
from faceloom.video.playlists.playlists import Playlist
from faceloom.video.playlists.segments import read_extent


def measure_length_s(path: str) -> float | None:
    """Return the seconds from a composite source's first existing segment or frame to the end of its last.

    The media files themselves are not read. Returns None if the source is unreadable or unusable.
    """
    try:
        if pattern_and_fps := split_fps_suffix(path):
            return float((max(list_frames(location(pattern_and_fps[0]))) + 1) / to_exact_fps(pattern_and_fps[1]))
        playlist = Playlist(location(path))
        segments = playlist.choose_stream().video
        while not playlist.has_segment_files(segments[-1]):
            segments.pop()
        return sum(
            segment.seconds for segment in dropwhile(lambda segment: not playlist.has_segment_files(segment), segments)
        )
    except OSError, Unusable, UserError:
        return None


def read_first_media(path: str) -> bytes:
    """Return the bytes of a composite source's first frame, or of its first existing segment with its header.

    Raises:
        ValueError: If the source is unusable.
        OSError: If its files cannot be read.
    """
    if pattern_and_fps := split_fps_suffix(path):
        pattern = location(pattern_and_fps[0])
        return read_file(pattern.parent / list_frames(pattern)[0])
    playlist = Playlist(location(path))
    first_segment = next(filter(playlist.has_segment_files, playlist.choose_stream().video))
    return read_extent(playlist.folder, first_segment.header) + read_extent(playlist.folder, first_segment.media)


def assemble_composite(path: str, target: Path, max_bytes: int) -> None:
    """Assemble a composite source into the local file ``target``, which is written in place.

    Meanwhile, temporary files in the scratch folder take about as much space again. Errors of the storage propagate.

    Raises:
        FileNotFoundError: If the source does not exist.
        TooLarge: If its files exceed ``max_bytes``.
        UnreadableVideoError: If they cannot be joined into a video.
    """
    try:
        with tempfile.TemporaryDirectory(dir=transfers.current().scratch.folder) as scratch:
            if pattern_and_fps := split_fps_suffix(path):
                join_frames(location(pattern_and_fps[0]), pattern_and_fps[1], target, Path(scratch), max_bytes)
            elif is_file(playlist := location(path)):
                join_playlist(playlist, target, Path(scratch), max_bytes)
            else:
                raise FileNotFoundError(path)
    except Unusable as error:
        raise UnreadableVideoError(f"{path} {error}") from None
    except OSError:
        raise  # includes FFmpeg's error for a full disk, which the next clause would otherwise catch
    except (av.FFmpegError, ValueError, OverflowError) as error:
        reason = getattr(error, "strerror", error)
        raise UnreadableVideoError(f"{path}: its files cannot be joined ({reason}); re-encode or remove it") from None
