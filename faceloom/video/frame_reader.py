"""Read the pixels of selected frames of a video."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from itertools import groupby

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.video.colours import RgbConverter
from faceloom.video.config import KEPT_MIB
from faceloom.video.containers import find_video_stream, frames_of
from faceloom.video.errors import UnreadableVideoError
from faceloom.video.fields import deinterlaced
from faceloom.video.files.sizes import resize_and_letterbox
from faceloom.video.frame_skipping import SPARING_CODEC, decode_chosen
from faceloom.video.probe import Probe, compute_display_size, find_size_span
from faceloom.video.seeking import SAME_INSTANT_S, SEEK_LEADS_S, frames_from
from faceloom.video.stored_crop import StoredCropFilter


class FrameReader:
    """Reads selected frames of a video, cropped, upright and at the size of its probe, without distorting them.

    Frames are decoded one after the other. Apart from those that are cached on request, only a few are in memory,
    however long the video is.

    Args:
        probed: The properties and frame times of the video.
        taken_mib: The part of the memory budget that is already used for something else.
        kept_mib: The memory budget for cached frames. The default is :data:`KEPT_MIB`.
    """

    decoder = "pyav"
    """The name of the decoding library, which is recorded with each video's results."""

    def __init__(self, probed: Probe, taken_mib: float = 0.0, kept_mib: float | None = None) -> None:
        self.probe = probed
        self._taken_mib = taken_mib
        self._kept_mib = kept_mib
        self._half_frame_s = 0.5 / probed.fps if probed.fps else 0.5
        self.kept: dict[int, av.VideoFrame] = {}
        self.watches_key = False
        """Whether the frame that is currently being watched is a key frame."""
        self.has_missed_seek = False
        """Whether a seek has found no key frame, as with intra refresh, so that decoding began at the file's start."""
        self._to_rgb = RgbConverter()
        self._crop = StoredCropFilter(probed.crop)
        # Frames are cached in their decoded pixel format: 1.5 bytes per pixel for 8-bit 4:2:0, and twice that for 10
        # bits.
        self.bytes_per_px = av.VideoFormat(probed.pixel_format).padded_bits_per_pixel / 8

    @property
    def transparent(self) -> bool:
        """Whether any frame read so far had transparent parts. Those are shown as white."""
        return self._to_rgb.transparent

    def frames(
        self, indices: Sequence[int] | np.ndarray, keep: Sequence[int] | np.ndarray = ()
    ) -> Iterator[np.ndarray]:
        """Yield the frames at the given indices, as uint8 RGB ``[H, W, 3]``.

        Args:
            indices: Ascending indices into the probe's ``pts_s``. They may repeat.
            keep: Frames that will be requested later. If they fit into the memory budget together with the frames that
                are cached already, they are cached on the way, so that nothing is decoded twice.

        Raises:
            UnreadableVideoError: If a requested frame cannot be decoded.
        """
        wanted_indices = [int(i) for i in indices]
        if self.probe.photo is not None:
            yield from [self.probe.photo((self.probe.width, self.probe.height))] * len(wanted_indices)
            return
        previous_index = None
        for index, frame in self.iter_raw_frames(wanted_indices, keep):
            if index != previous_index:
                previous_index = index
                pixels = self.to_display_rgb(frame, index)
            yield pixels

    def iter_frame_runs(self, runs: Sequence[np.ndarray]) -> Iterator[np.ndarray]:
        """Yield the RGB frames of ascending runs of indices, seeking to each run for as long as seeks succeed."""
        for position, run in enumerate(runs):
            if self.has_missed_seek:
                yield from self.frames(np.concatenate(runs[position:]))
                return
            yield from self.frames(run)

    def iter_raw_frames(
        self, indices: Sequence[int] | np.ndarray, keep: Sequence[int] | np.ndarray = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for the given indices, without converting, rotating or resizing the frames.

        Args:
            indices: Ascending frame indices, which may repeat.
            keep: Frames to cache on the way, if they fit into the memory budget.
        """
        wanted_indices = [int(i) for i in indices]
        if not self.has_cached(wanted_indices):
            keep_indices = {int(i) for i in keep}
            if not self._can_keep(len(keep_indices | self.kept.keys())):
                keep_indices = set()
            yield from self._decode_and_cache(wanted_indices, keep_indices)
            return
        for index in wanted_indices:
            yield index, self.kept[index]

    def iter_watched_frames(
        self, indices: np.ndarray, size: tuple[int, int], watch: Callable[[float, np.ndarray], None]
    ) -> Iterator[np.ndarray]:
        """Yield the RGB frames at ``indices``, and pass every frame from the first to the last of them to a callback.

        Args:
            indices: Ascending frame indices, which may repeat.
            size: The width and height of the images for the callback.
            watch: Receives each frame's time in seconds, and its upright luma as uint8 ``[h, w]``. Undecodable frames
                between the requested ones are left out.
        """
        repeats = Counter(indices.tolist())
        shrinker = VideoReformatter()
        all_indices = [*range(int(indices[0]), int(indices[-1]) + 1)]
        width, height = size[::-1] if self.probe.rotation_deg % 180 else size
        optional_indices = {*all_indices} - repeats.keys()

        for index, frame in self._borrow_frames(indices) or self.decode_frames(all_indices, optional_indices):
            if self.probe.on_watched_frame is not None:
                self.probe.on_watched_frame(index, frame)
            small_frame = shrinker.reformat(frame, width, height, "gray", interpolation="AREA", threads=1)
            self.watches_key = bool(frame.key_frame)
            watch(float(self.probe.pts_s[index]), self.orient_upright(small_frame.to_ndarray()))
            self.note_watched(index, frame)
            if index in repeats:
                yield from [self.to_display_rgb(frame, index)] * repeats[index]

    def iter_sampled_frames(self, indices: np.ndarray) -> Iterator[np.ndarray]:
        """Yield the RGB frames at ``indices`` like :meth:`frames`, but borrow them from the search for damage if possible.

        The search for damage (``damage/decoding.py``) decodes every frame of a segment anyway, and offers them through
        the probe's ``supply_frames``. It can do so only once, so use this method for the first pass over a whole
        segment.
        """
        if (borrowed_frames := self._borrow_frames(indices)) is None:
            yield from self.frames(indices)
            return
        repeats = Counter(indices.tolist())
        for index, frame in borrowed_frames:
            self.note_watched(index, frame)
            if index in repeats:
                yield from [self.to_display_rgb(frame, index)] * repeats[index]

    def _borrow_frames(self, indices: np.ndarray) -> Iterator[tuple[int, av.VideoFrame]] | None:
        """Return the frames from the first to the last of ``indices``, as the search for damage decodes them anyway.

        Returns None if the probe does not offer them, or if the video is known to be interlaced. Undecodable frames
        between the requested ones are left out.
        """
        lend = self.probe.supply_frames
        if lend is None or self.probe.combing or self.probe.interlaced or (lent_frames := lend()) is None:
            return None
        all_indices = [*range(int(indices[0]), int(indices[-1]) + 1)]
        return self.select_wanted_frames(deinterlaced(lent_frames), all_indices, {*all_indices} - {*indices.tolist()})

    def has_cached(self, indices: Sequence[int] | np.ndarray) -> bool:
        """Return whether all of these frames are in the cache."""
        return all(index in self.kept for index in indices)

    def note_watched(self, index: int, frame: av.VideoFrame) -> None:
        """Do nothing. This is called for each watched frame, so that a subclass can cache it."""

    def _can_keep(self, num_frames: int) -> bool:
        """Return whether this many decoded frames fit into the memory budget."""
        budget_mib = (KEPT_MIB if self._kept_mib is None else self._kept_mib) - self._taken_mib
        return num_frames * self.probe.width * self.probe.height * self.bytes_per_px <= budget_mib * 2**20

    def _decode_and_cache(self, indices: list[int], keep_indices: set[int]) -> Iterator[tuple[int, av.VideoFrame]]:
        """Decode and yield ``(index, frame)`` for ascending ``indices``, which may repeat, and cache those at
        ``keep_indices``.
        """
        repeats = Counter(indices)
        for index, frame in self.decode_frames(sorted(repeats.keys() | keep_indices), keep_indices - repeats.keys()):
            if index in keep_indices:
                self.kept[index] = frame
            yield from [(index, frame)] * repeats[index]

    def to_display_rgb(self, frame: av.VideoFrame, index: int) -> np.ndarray:
        """Convert the decoded frame with this index to upright RGB at the probe's size, letterboxing it if necessary."""
        pixels = self.orient_upright(self._to_rgb(frame))
        display_size = size = self.probe.width, self.probe.height
        if self.probe.parts:
            display_size = compute_display_size(
                frame.width, frame.height, find_size_span(self.probe, index).aspect, self.probe.rotation_deg
            )
        return resize_and_letterbox(pixels, display_size, size)

    def orient_upright(self, pixels: np.ndarray) -> np.ndarray:
        """Apply the video's mirroring and rotation to a stored image."""
        if self.probe.mirrored:
            pixels = pixels[::-1]
        if self.probe.mirrored or self.probe.rotation_deg:
            pixels = np.ascontiguousarray(np.rot90(pixels, self.probe.rotation_deg // 90))
        return pixels

    def decode_frames(
        self, wanted_indices: list[int], optional_indices: set[int], skippable_indices: Container[int] = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Decode and deinterlace frames, and yield them as ``(index, frame)``.

        Args:
            wanted_indices: The frames to decode, ascending and without repeats.
            optional_indices: The frames that are left out, instead of raising an error, if they cannot be decoded.
            skippable_indices: The frames that may be left out if that saves time. The caller may change them during
                iteration.
        """
        decomb_plan = self.probe.combing
        if decomb_plan is None:
            yield from self._decode_trusting_flags(wanted_indices, optional_indices, skippable_indices)
            return

        # A repaired frame is built from neighbouring frames as they are stored. Such an input may be missing only if
        # all frames that need it are optional. Outside the plan, the file's flags apply.
        for is_in_plan, group in groupby(wanted_indices, decomb_plan.span.__contains__):
            indices = [*group]
            if is_in_plan:
                input_indices = {
                    input_index for index in indices for input_index in decomb_plan.list_needed_frames(index)
                }
                required_inputs = {
                    input_index
                    for index in indices
                    if index not in optional_indices
                    for input_index in decomb_plan.list_needed_frames(index)
                }
                yield from decomb_plan.repair(
                    self.decode_sequentially(sorted(input_indices), input_indices - required_inputs, as_stored=True),
                    indices,
                )
            else:
                yield from self._decode_trusting_flags(indices, optional_indices)

    def _decode_trusting_flags(
        self, indices: list[int], optional_indices: set[int], skippable_indices: Container[int] = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for ascending, distinct ``indices``, deinterlacing the frames that the file flags as
        interlaced.

        The fast path that skips unneeded frames is tried first where possible, and sequential decoding takes over if it
        stops. Optional frames are left out if they cannot be decoded, and skippable ones if that saves time.
        """
        num_done = 0
        if self.probe.codec == SPARING_CODEC and self.probe.timed and not (self.probe.joined or self.probe.interlaced):
            for index, frame in self._decode_with_skipping(indices, skippable_indices):
                yield index, frame
                num_done = bisect_right(indices, index)
        if num_done < len(indices):
            yield from self.decode_sequentially(indices[num_done:], optional_indices)

    def _decode_with_skipping(
        self, indices: list[int], skippable_indices: Container[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for H.264 frames, skipping the non-reference frames that are not requested or are
        skippable.

        Iteration ends early at a frame that is missing, undecodable or interlaced, or if the seek fails.
        """
        with self.probe.open() as container:
            stream = find_video_stream(container)
            assert stream is not None
            assert stream.time_base
            ticks = np.rint(self.probe.pts_s[indices] / float(stream.time_base)).astype(int).tolist()
            for index, frame in decode_chosen(
                container, stream, dict(zip(indices, ticks, strict=True)), skippable_indices, seek=indices[0] > 0
            ):
                yield index, self._crop(frame)

    def decode_sequentially(
        self, indices: list[int], optional_indices: set[int], *, as_stored: bool = False
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Decode every frame from a key frame or from the file's start on, and yield ``(index, frame)`` for the
        requested ones.

        If a frame is missing, the next one may take its place.

        Args:
            indices: The frames to yield, ascending and without repeats.
            optional_indices: The frames that are left out, instead of raising an error, if they cannot be decoded.
            as_stored: Do not deinterlace the frames.
        """
        # Start one frame earlier in an interlaced video, because deinterlacing uses the neighbouring frames.
        start_index = indices[0] - self.probe.interlaced

        # Seek if the file allows it. Otherwise, or if no key frame is found, decode from the start.
        if self.probe.timed and start_index > 0 and not self.probe.joined:
            with self.probe.open() as container:
                stream = find_video_stream(container)
                assert stream is not None
                decoded_frames = frames_from(container, stream, self.probe.pts_s, start_index, as_stored=as_stored)
                if decoded_frames is not None:
                    yield from self.select_wanted_frames(decoded_frames, indices, optional_indices)
                    return

            # A seek that fails within the longest lead of the file's start does not count as missed. `frames_from`
            # tries no position before the first frame, so such a seek can fail in any file.
            self.has_missed_seek |= bool(self.probe.pts_s[start_index] - self.probe.pts_s[0] > SEEK_LEADS_S[-1])
        with self.probe.open() as container:
            stream = find_video_stream(container)
            assert stream is not None
            yield from self.select_wanted_frames(
                frames_of(container, stream, as_stored=as_stored), indices, optional_indices
            )

    def select_wanted_frames(
        self, decoded_frames: Iterator[av.VideoFrame], indices: list[int], optional_indices: set[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Match decoded frames to the requested indices by their times, crop them, and yield ``(index, frame)``.

        A missing frame is replaced by the next one if that is at most one frame interval late.

        Args:
            decoded_frames: The uncropped frames in presentation order.
            indices: The frames to yield, ascending and without repeats.
            optional_indices: The frames that are left out if they are missing.

        Raises:
            UnreadableVideoError: If any other requested frame is missing.
        """
        times_s = self.probe.pts_s[indices]
        next_position = 0
        reason = ""
        try:
            for ordinal, frame in enumerate(decoded_frames):
                # A frame without a timestamp is identified by counting, which assumes that decoding began at the file's
                # start.
                has_timestamp = self.probe.timed and frame.time is not None
                frame_time_s = (
                    frame.time if has_timestamp else float(self.probe.pts_s[min(ordinal, len(self.probe.pts_s) - 1)])
                )

                # Settle each requested frame whose time has been reached. A required one that was missed stays pending,
                # and raises the error below.
                while next_position < len(indices) and frame_time_s > times_s[next_position] - SAME_INSTANT_S:
                    if frame_time_s <= times_s[next_position] + 2 * self._half_frame_s:
                        yield indices[next_position], self._crop(frame)
                    elif indices[next_position] not in optional_indices:
                        break
                    next_position += 1
                if next_position == len(indices):
                    return
        except av.FFmpegError as error:
            reason = error.strerror or type(error).__name__

        # The frames have ended early. That is an error unless all remaining ones are optional.
        missing_position = next(
            (position for position in range(next_position, len(indices)) if indices[position] not in optional_indices),
            None,
        )
        if missing_position is None:
            return
        path = self.probe.path
        time_s = times_s[missing_position]
        if reason:
            raise UnreadableVideoError(f"{path}: decoding stops at {time_s:.2f} s ({reason}); re-encode or remove it")
        raise UnreadableVideoError(f"{path}: no frame at {time_s:.2f} s can be decoded; re-encode or remove it")
