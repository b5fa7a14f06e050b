"""Decide what an editor has laid over a shot: subtitles, captions, logos with letters, banners and the text of slides.

Print on clothes moves with the person, and a sign moves with the room. An overlay instead does one of three things:

- It *pops*: it appears or vanishes from one frame to the next.
- It *flies* in or out while the camera stands still.
- It is *pinned*: it keeps its position in the frame to a fraction of a pixel.

Text is detected only in a few *sampled frames* (``lettering.py``). Between them, the evidence is :class:`FrameChanges`,
which holds two values for each cell of a coarse grid in every frame: the *change* from the previous frame, and the
*surprise*, the part of that change which smooth motion does not explain.

A tracked line of text is shown in the sampled frames ``first`` to ``last``, and has these further properties:

- ``certain``: The detector was confident that it is text, and not a pattern.
- ``level`` and ``flat``: It is horizontal; its background has one colour.
- ``ground``: The box of the banner behind it. This equals its own ``box`` if there is no banner.
- ``moved``: It was found at a nearby position in an adjacent sampled frame.
- ``pinned`` and ``behind``: For each pair of consecutive sampled frames, whether it kept its exact position, and
  whether the image above and below it changed.

A *sure* overlay can reject a training sample. A *doubtful* one may be a thing in the room, and only moves the crop.
"""

from collections.abc import Iterator, Sequence
from typing import ClassVar, NamedTuple

import cv2
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.lettering import TrackedTextLine
from faceloom.curation.shots.edits import iter_excess_surprise
from faceloom.landmarks.landmarker import Box


class OverlayConfig(Section):
    """What an editor has laid over the picture. Crops leave it out; nothing is painted over."""

    find: bool = False
    """Whether to search shots for overlays: on-screen captions, logos, banners, slides, insets and blurred padding.
    Crops then avoid them. Requires ``character.each`` or ``window.tile``."""
    thorough: ClassVar[bool] = True  # RETIRED
    """Whether to search two frames per second, also detect stickers and borders, and use a trained classifier to
    distinguish on-screen captions from text in the scene. Requires ``find``."""
    probe: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """Whether to run a final check of each crop for graphics and for the area surrounding an inset. Requires ``find``
    and the measure ``company``, whose model it shares."""
    watermarks: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """Whether to search faces for watermarks, meaning static translucent text. Requires ``find`` and ``thorough``."""
    max_share: float = Field(0.0, ge=0, le=1)
    """Maximum fraction of a crop that overlays may cover when no crop can avoid them. Signs and prints on clothing do
    not count."""


_MIN_INTERVAL_S = 1.0
"""The shortest time between two sampled frames. The last one may follow sooner."""
_MAX_INTERVAL_S = 3.0
"""The time after which a frame is sampled even if nothing has happened. This catches text that fades in."""
_SETTLING_S = 0.25
"""The time that a caption may take to grow into its place."""
_MIN_POP_EXCESS = 0.7
"""The logarithm of the ratio by which a cell's surprise must exceed that of the frames around it to be a pop."""
_POP_LEVELS = 6.0
"""The minimum surprise or change of a cell in which something appears, in grey levels."""
_CUT_FRACTION = 0.3
"""If this fraction of the cells of the frame or of a face pops, the whole image has changed, as at a jump cut."""
_MIN_PICTURE_CELLS = 6
"""The minimum number of cells of an overlay that is not known to be text."""
_MIN_PICTURE_LEVELS = 16.0
"""The minimum surprise or change in the cells of an overlay that is not known to be text, in grey levels."""
_RESTING_S = 0.4
"""How long the cells of a picture must be still just before or after it pops."""
_REST_LEVELS = 1.0
"""The largest change of cells that count as still, in grey levels."""
_CLOTHES_OFFSETS = np.array([-1.2, -0.6, 1.2, 1000.0])
"""The offsets of x0, y0, x1 and y1 from a face's box to the region of the person's clothes, in face widths and heights."""
_HANDS_OFFSETS = np.array([-2.5, 0.8, 2.5, 1000.0])
"""The offsets of x0, y0, x1 and y1 from a face's box to the region of the person's hands, in face widths and heights."""
_STILL_LEVELS = 1.0
"""The camera stands still if the median change of the cells is at most this, in grey levels."""
_MAX_SHOWN_S = 8.0
"""The longest time for which a picture that pops up usually stays."""
_SETTLED_IOU = 0.5
"""The IoU from which a line continues a line of the previous sampled frame that was still moving."""
_CENTRE_TOLERANCE = 0.02
"""How far a centred line may be from the middle, as a fraction of the frame's width."""
_CORNER_DISTANCE = (0.28, 0.35)
"""How far from the middle of the frame its corners begin, as fractions of its width and height."""
_OUTLINE_MARGIN = 0.3
"""The margin around a line for its outline and shadow, in line heights."""
_EMBLEM_MARGIN = 2.5
"""The margin beside a line for the emblem of a logo, in line heights."""


class ShotOverlays(NamedTuple):
    """The overlays of one shot, each with its box in source px and its time span.

    Attributes:
        sure: Those that are confidently overlays.
        doubtful: Those that may also be things in the room.
    """

    sure: list[TimedBox]
    doubtful: list[TimedBox]


def choose_text_search_frames(times_s: np.ndarray, changes: FrameChanges, faces: Sequence[Box]) -> list[int]:
    """Return the indices of the frames in which to search a shot for text.

    Frames are sampled near both ends of the shot, soon after something has popped up or flown in beside the faces, and
    otherwise every few seconds.

    Args:
        times_s: The times of the shot's frames, ``[T]``.
        changes: The changes of the source's frames, which must cover the shot.
        faces: The boxes of the faces in the shot.
    """
    changes = changes.between(times_s[0], times_s[-1])
    has_popped = _find_popped_cells(changes) & _find_free_cells(changes, faces)
    is_background = _find_free_cells(
        changes, [_offset_face_box(face, offsets) for face in faces for offsets in (_CLOTHES_OFFSETS, _HANDS_OFFSETS)]
    )
    is_flying = (to_grey_levels(changes.change[:, is_background]) >= _MIN_PICTURE_LEVELS).sum(
        axis=1
    ) >= _MIN_PICTURE_CELLS

    # Something has landed in the first frame in which the background no longer changes strongly, if the camera is
    # still.
    has_landed = np.append(False, is_flying[:-1] & ~is_flying[1:]) & _find_still_frames(changes)

    # A pop counts only if two cells side by side have it. Each event is sampled after it has had time to settle.
    event_times_s = (
        changes.times_s[(has_popped[:, :, 1:] & has_popped[:, :, :-1]).any(axis=(1, 2)) | has_landed] + _SETTLING_S
    )

    first, last = np.minimum(
        times_s.searchsorted([times_s[0] + _SETTLING_S, times_s[-1] - _SETTLING_S]), len(times_s) - 1
    )

    # Step to the next event, but by no less than the shortest interval and no more than the longest.
    frame_indices = [int(first)]
    while True:
        previous_s = times_s[frame_indices[-1]]
        next_s = np.clip(
            event_times_s[event_times_s > previous_s].min(initial=np.inf),
            previous_s + _MIN_INTERVAL_S,
            previous_s + _MAX_INTERVAL_S,
        )
        if next_s > times_s[last] - _MIN_INTERVAL_S / 2:
            return [*frame_indices, int(last)] if last > first else frame_indices
        frame_indices.append(int(times_s.searchsorted(next_s)))


def classify_overlays(
    lines: Sequence[TrackedTextLine], sample_times_s: np.ndarray, changes: FrameChanges, faces: Sequence[Sequence[Box]]
) -> ShotOverlays:
    """Decide which of a shot's text lines are overlays, and add the pictures that pop up.

    Args:
        lines: The text lines that were tracked through the sampled frames.
        sample_times_s: The times of the sampled frames.
        changes: The changes of all frames of the shot.
        faces: The faces in each sampled frame.
    """
    events = _OverlayEvents(changes, sample_times_s, faces)

    # Each span is a start time, an end time, and whether the line pops.
    spans = {line: events.span(line) for line in lines}
    flying_lines = {line for line in lines if events.is_flying(line)}
    # A title that was still slowing down in one sampled frame is tracked as a new line in the next.
    flying_lines |= {
        line
        for other in flying_lines
        for line in lines
        if line.first == other.last + 1 and line.box.iou(other.box) >= _SETTLED_IOU
    }

    # Captions are the lines that pop or look like subtitles, and those that fly in and settle, with the lines next to
    # them.
    caption_lines = {line for line in lines if spans[line][2] or _is_subtitle(line, changes.size)}
    landed_lines = [line for line in flying_lines if line.certain and (_is_pinned(line) or line.ground != line.box)]
    caption_lines |= {line for line in flying_lines if any(_is_shown_with(line, other) for other in landed_lines)}

    # A horizontal line in the same row as a caption is a caption too.
    boxes = np.array([(line.box.x0, line.box.y0, line.box.x1, line.box.y1) for line in lines]).reshape(-1, 4)
    background_extents = np.array([(line.ground.x0, line.ground.x1) for line in lines]).reshape(-1, 2)
    is_caption = np.array([line in caption_lines for line in lines], bool)
    caption_lines |= {line for line in lines if line.level and _find_same_row(line.box, boxes[is_caption]).any()}
    is_caption = np.array([line in caption_lines for line in lines], bool)

    overlays = events.pictures()
    for line in lines:
        t0_s, t1_s, _ = spans[line]
        if line in caption_lines:
            # The words between two sampled frames may be longer than those that were seen, so take the width of the
            # whole row.
            row_extents = background_extents[is_caption & _find_same_row(line.box, boxes)]
            box = Box(float(row_extents.min()), line.ground.y0, float(row_extents.max()), line.ground.y1)
            overlays.sure.append(TimedBox(_add_margin(box, line), t0_s, t1_s))
            overlays.doubtful.append(TimedBox(_add_margin(box, line, 1, 1), t0_s, t1_s))  # For a plate or an emoji.
        elif line in flying_lines:
            # It may also be a sign on a dark stage, where nothing else shows that the camera moves.
            overlays.doubtful.append(TimedBox(_add_margin(line.ground, line), t0_s, t1_s))
        elif _is_pinned(line):
            # A sign filmed from a tripod is pinned too. The line is sure only if it is styled or placed like a graphic,
            # or if it stays while the image around it changes.
            looks_drawn = line.level and (
                line.flat or _is_centred(line.box, changes.size) or _is_in_corner(line.box, changes.size)
            )
            is_sure = line.certain and (looks_drawn or np.mean(np.logical_and(line.pinned, line.behind)) >= 0.5)
            (overlays.sure if is_sure else overlays.doubtful).append(
                TimedBox(_add_margin(line.ground, line), t0_s, t1_s)
            )
            if _is_in_corner(line.box, changes.size):  # A logo often has an emblem beside its letters.
                overlays.doubtful.append(TimedBox(_add_margin(line.ground, line, _EMBLEM_MARGIN), t0_s, t1_s))
    return overlays


def find_pop_ups(sample_times_s: np.ndarray, changes: FrameChanges, faces: Sequence[Sequence[Box]]) -> ShotOverlays:
    """Return the pictures that pop up in a shot. This needs no text detection.

    Args:
        sample_times_s: The times of the sampled frames.
        changes: The changes of all frames of the shot.
        faces: The faces in each sampled frame.
    """
    return _OverlayEvents(changes, sample_times_s, faces).pictures()


class _OverlayEvents:
    """Finds the moments of a shot at which something appears or vanishes while the people and the room stay the same."""

    def __init__(self, changes: FrameChanges, sample_times_s: np.ndarray, faces: Sequence[Sequence[Box]]) -> None:
        self._changes = changes
        self._sample_times_s = sample_times_s
        self._faces = faces
        self._has_popped = _find_popped_cells(changes)
        self._is_camera_still = _find_still_frames(changes)

    def span(self, line: TrackedTextLine) -> tuple[float, float, bool]:
        """Return the start and end of the time in which ``line`` may be shown, and whether it pops.

        It pops if it appears or vanishes within one frame, and has not merely moved.
        """
        times_s = self._changes.times_s
        sample_times_s = self._sample_times_s
        t0_s = sample_times_s[line.first - 1] if line.first else times_s[0]
        t1_s = sample_times_s[line.last + 1] if line.last + 1 < len(sample_times_s) else times_s[-1]
        appear_times_s = [*self._iter_pop_times(line, t0_s, sample_times_s[line.first])] if line.first else []
        vanish_times_s = (
            [*self._iter_pop_times(line, sample_times_s[line.last], t1_s)]
            if line.last + 1 < len(sample_times_s)
            else []
        )
        # It may slide in or out, and change its words on the way.
        t0_s = max(t0_s, appear_times_s[0] - _SETTLING_S) if appear_times_s else t0_s
        t1_s = min(t1_s, vanish_times_s[-1] + _SETTLING_S) if vanish_times_s else t1_s
        return float(t0_s), float(t1_s), bool(appear_times_s or vanish_times_s) and not line.moved

    def is_flying(self, line: TrackedTextLine) -> bool:
        """Return whether ``line`` comes or goes between two sampled frames while the camera stands still.

        A line on a person, who may wear it or hide it, counts only if it is pinned or stands on a banner.
        """
        previous_index = max(line.first - 1, 0)
        next_index = min(line.last + 1, len(self._sample_times_s) - 1)
        faces = [face for frame_faces in self._faces[previous_index : next_index + 1] for face in frame_faces]
        is_fixed = line.level and (_is_pinned(line) or (line.certain and line.ground != line.box and not line.moved))
        if not is_fixed and (
            not line.certain or any(_offset_face_box(face, _CLOTHES_OFFSETS).holds(line.box.centre) for face in faces)
        ):
            return False

        # Check the interval before the line's first sampled frame, and the one after its last. In either, 80 % of the
        # line's columns must change at some point, while the camera stands still in 90 % of the frames.
        for sample_pair in ([previous_index, line.first], [line.last, next_index]):
            frame_range = slice(*self._changes.times_s.searchsorted(self._sample_times_s[sample_pair], "right"))
            line_changes = to_grey_levels(self._changes.change[(frame_range, *self._changes.box_to_cells(line.box))])
            if (line_changes >= _POP_LEVELS).any(axis=(0, 1)).mean() >= 0.8 and self._is_camera_still[
                frame_range
            ].mean() >= 0.9:
                return True
        return False

    def pictures(self) -> ShotOverlays:
        """Return the pictures that pop up, with or without letters.

        A picture is sure around its pop, and until the same place pops again soon after. One pop does not tell whether
        the picture came or went, so it is also doubtful for several seconds on both sides.
        """
        times_s = self._changes.times_s
        pops = []
        for frame_index in filter(
            self._is_local_change, np.flatnonzero(self._has_popped.sum(axis=(1, 2)) >= _MIN_PICTURE_CELLS).tolist()
        ):
            is_strong = self._has_popped[frame_index] & (
                to_grey_levels(self._changes.surprise[frame_index]) >= _MIN_PICTURE_LEVELS
            )
            num_labels, labels = cv2.connectedComponents(is_strong.astype(np.uint8))
            components = (labels == label for label in range(1, num_labels))
            pictures = (
                cells
                for cells in components
                if cells.sum() >= _MIN_PICTURE_CELLS and self._is_still_around(cells, frame_index)
            )
            pops += [(self._changes.cells_to_box(cells), float(times_s[frame_index])) for cells in pictures]

        overlays = ShotOverlays([], [])
        for pop_index, (box, time_s) in enumerate(pops):
            later_times_s = (
                other_time_s
                for other_box, other_time_s in pops[pop_index + 1 :]
                if other_box.iou(box) >= 0.5 and other_time_s < time_s + _MAX_SHOWN_S
            )
            overlays.sure.append(TimedBox(box, time_s - _SETTLING_S, next(later_times_s, time_s) + _SETTLING_S))
            overlays.doubtful.append(TimedBox(box, time_s - _MAX_SHOWN_S, time_s + _MAX_SHOWN_S))
        return overlays

    def _iter_pop_times(self, line: TrackedTextLine, start_s: float, stop_s: float) -> Iterator[float]:
        """Yield the times in ``(start_s, stop_s]`` at which at least half of the line's width pops, except at jump cuts."""
        changes = self._changes
        for frame_index in range(*changes.times_s.searchsorted([start_s, stop_s], "right")):
            if self._has_popped[frame_index][changes.box_to_cells(line.box)].any(
                axis=0
            ).mean() >= 0.5 and self._is_local_change(frame_index):
                yield float(changes.times_s[frame_index])

    def _is_still_around(self, cells: np.ndarray, frame_index: int) -> bool:
        """Return whether the cells in the mask ``cells`` are still just before or just after a frame.

        A hand that jerks in choppy video is not.
        """
        change = self._changes.change
        num_frames = max(1, round(_RESTING_S * self._changes.fps))
        sides = (
            change[max(0, frame_index - num_frames) : frame_index],
            change[frame_index + 1 : frame_index + 1 + num_frames],
        )
        return any(
            len(side) == num_frames and np.median(to_grey_levels(side[:, cells].max(axis=0))) <= _REST_LEVELS
            for side in sides
        )

    def _is_local_change(self, frame_index: int) -> bool:
        """Return whether a frame leaves most of the room and of each face as they were, which a jump cut does not."""
        changes = self._changes
        faces = self._faces[int(np.abs(self._sample_times_s - changes.times_s[frame_index]).argmin())]
        return all(
            cells.mean() < _CUT_FRACTION
            for cells in (
                self._has_popped[frame_index],
                *(self._has_popped[frame_index][changes.box_to_cells(face)] for face in faces),
            )
        )


def _find_popped_cells(changes: FrameChanges) -> np.ndarray:
    """Return a mask of the cells in which something suddenly appears or vanishes, ``[frames, rows, columns]``."""
    chunks = [
        (excess >= _MIN_POP_EXCESS) & (to_grey_levels(changes.surprise[frame_range]) >= _POP_LEVELS)
        for frame_range, excess in iter_excess_surprise(changes)
    ]
    return np.concatenate(chunks)


def _find_still_frames(changes: FrameChanges) -> np.ndarray:
    """Return a mask ``[N]`` of the frames in which the camera stands still."""
    return np.asarray(to_grey_levels(np.median(changes.change, axis=(1, 2))) <= _STILL_LEVELS)


def _find_free_cells(changes: FrameChanges, boxes: Sequence[Box]) -> np.ndarray:
    """Return a mask ``[rows, columns]`` of the cells that none of the boxes touches."""
    is_free = np.ones(changes.change.shape[1:], bool)
    for box in boxes:
        is_free[changes.box_to_cells(box)] = False
    return is_free


def _offset_face_box(face: Box, offsets: np.ndarray) -> Box:
    """Return a face's box with ``offsets`` added to its x0, y0, x1 and y1, in units of its width and height."""
    return Box(*((face.x0, face.y0, face.x1, face.y1) + offsets * np.tile((face.width, face.height), 2)).tolist())


def _is_pinned(line: TrackedTextLine) -> bool:
    """Return whether a line kept its exact position in at least half of its pairs of frames, and never moved."""
    return bool(line.pinned and np.mean(line.pinned) >= 0.5 and not line.moved)


def _is_shown_with(line: TrackedTextLine, other: TrackedTextLine) -> bool:
    """Return whether ``line`` is ``other``, or is shown just above or below it in the same sampled frames."""
    return (line.first, line.last) == (other.first, other.last) and _add_margin(other.box, other, 0, 1).iou(
        line.box
    ) > 0


def _is_subtitle(line: TrackedTextLine, size: tuple[int, int]) -> bool:
    """Return whether a line is certain, horizontal, centred and unmoved text that shows in only one sampled frame.

    This catches subtitles that fade or grow in, and so cause no sudden change.
    """
    return line.first == line.last and line.certain and line.level and not line.moved and _is_centred(line.box, size)


def _is_centred(box: Box, size: tuple[int, int]) -> bool:
    """Return whether ``box`` is horizontally centred in a frame of ``size`` (width, height)."""
    return abs(box.centre[0] / size[0] - 0.5) <= _CENTRE_TOLERANCE


def _is_in_corner(box: Box, size: tuple[int, int]) -> bool:
    """Return whether the centre of ``box`` lies in a corner of a frame of ``size`` (width, height)."""
    return bool((np.abs(np.divide(box.centre, size) - 0.5) >= _CORNER_DISTANCE).all())


def _find_same_row(box: Box, other_boxes: np.ndarray) -> np.ndarray:
    """Return a mask ``[K]`` of the boxes ``other_boxes[K, 4]`` that are at the height of ``box`` and overlap it.

    They can be the words of the same caption at another time.
    """
    x0, y0, x1, y1 = other_boxes.T
    vertical_overlap = np.minimum(box.y1, y1) - np.maximum(box.y0, y0)
    return np.asarray((vertical_overlap >= 0.6 * np.maximum(box.height, y1 - y0)) & (box.x0 < x1) & (x0 < box.x1))


def _add_margin(
    box: Box, line: TrackedTextLine, horizontal: float = _OUTLINE_MARGIN, vertical: float = _OUTLINE_MARGIN
) -> Box:
    """Return ``box`` extended by a horizontal and a vertical margin, both in units of the shorter side of ``line``."""
    margin_x, margin_y = np.multiply((horizontal, vertical), min(line.box.height, line.box.width)).tolist()
    return Box(box.x0 - margin_x, box.y0 - margin_y, box.x1 + margin_x, box.y1 + margin_y)
