"""Search for overlays (text, graphics and strips) on two frames per second of a shot.

The frames are processed in batches. Each detection has a probability, which makes it sure or doubtful. A *probe* is an
optional DINOv2 classifier that gives a second opinion (``patches.py``). A *strip* is a border or band of one flat
colour.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.frames.timed_boxes import TimedBox, enclose_boxes, merge_boxes_during
from faceloom.curation.overlays.graphics import find_graphics
from faceloom.curation.overlays.laid_text import bound_line, find_overlaid_text
from faceloom.curation.overlays.lettering import MIN_SCORE, TEXT_SEARCH_PIXELS, is_facial_feature
from faceloom.curation.overlays.new_colours import find_new_colours
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.overlays.patches import PatchProbe
from faceloom.curation.overlays.strips import find_strips
from faceloom.curation.overlays.text_networks import Line, LineFinder
from faceloom.curation.overlays.views import (
    LIKELY_PROBABILITY,
    SURE_PROBABILITY,
    OverlayDetection,
    OverlaySearchFrames,
    scale_box,
    shrink_to,
)
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.mediapipe.litert import load
from faceloom.weights.own import WeightsConfig

_FRAME_INTERVAL_S = 0.5
"""The approximate time between the frames that are searched."""
_MAX_BATCH_FRAMES = 24
"""The largest number of frames that are in memory at once."""
_QUICK_PIXELS = 448 * 256
"""The number of pixels at which most frames are searched for text. It suffices because captions are large."""
_SHARP_EVERY = 6
"""One in this many frames is searched at a higher resolution. It suffices because small text stays for many frames."""
_MASK_PX = 256
"""The side of the person segmentation model's input."""
_SAME_PLACE_IOU = 0.7
"""The IoU from which two detections can be merged."""
_OUTLINE_MARGIN = 0.015
"""The margin for an overlay's shadow, as a fraction of the frame's shorter side."""
_HALO_MARGIN = 0.06
"""The wider margin for a background plate, an emoji or a second line, as a fraction of the frame's shorter side."""


def choose_search_frames(times_s: np.ndarray) -> list[int]:
    """Return the indices of the frames to search, evenly spaced over a shot with the frame times ``times_s[T]``.

    There are about two per second, and at least two.
    """
    num_frames = max(2, 1 + round((times_s[-1] - times_s[0]) / _FRAME_INTERVAL_S))
    return [round(position) for position in np.linspace(0, len(times_s) - 1, num_frames)]


class OverlaySearch:
    """The search for overlays, with the models that it needs.

    Args:
        detector: The file of the text detector.
        segmentation: The file of the person segmentation model.
        weights: Locates the fitted weights of the model that classifies text.
    """

    def __init__(self, detector: Path, segmentation: Path, *, weights: WeightsConfig) -> None:
        self._text_weights = json.loads(weights.locate("laid_text").read_bytes())
        self.finder = LineFinder(detector)
        self._people = load(segmentation.read_bytes())

    def find(
        self,
        frames: Iterable[np.ndarray],
        times_s: np.ndarray,
        faces: Sequence[Sequence[Box]],
        probe: PatchProbe | None = None,
        *,
        separates_scene: bool = True,
    ) -> ShotOverlays:
        """Find the overlays in the sampled frames of one shot.

        Args:
            frames: The frames from :func:`choose_search_frames`, uint8 RGB ``[H, W, 3]``.
            times_s: The time of each of these frames.
            faces: The faces in each frame, in source px.
            probe: If given, it may refute a graphic that seems sure. It also replaces the search for new colours.
            separates_scene: Keep things of the scene that only rest beside a graphic, such as a suit above a ticker,
                out of its box. They are told apart by staying for a shorter time, so the frames must cover some
                seconds.

        Returns:
            The overlays in source px. Among the doubtful ones, the more likely kinds come first.
        """
        # An overlay may appear just after the frame before its first detection, and stay until the frame after its
        # last. The times are padded at both ends, so ``bounds_s[i]`` belongs to the frame before frame i, and
        # ``bounds_s[i + 2]`` to the frame after it.
        bounds_s = np.concatenate([times_s[:1], times_s, times_s[-1:]]).tolist()
        sure, likely, halos, possible = (list[TimedBox]() for _ in range(4))
        for start, scale, batch in self.iter_frame_batches(frames, faces):
            short_side = min(batch.greys[0].shape)
            batch_t0_s = bounds_s[start]
            batch_t1_s = bounds_s[start + len(batch.greys) + 1]
            zones = []
            text_detections = [*find_overlaid_text(batch, self.find_lines(batch), self._text_weights)]
            graphics = [*find_graphics(batch, separates_scene=separates_scene)]
            if probe:
                graphics = [*_confirm_graphics(batch, graphics, text_detections, probe)]
            colours = () if probe else find_new_colours(batch)

            for detection in _merge_detections([*text_detections, *graphics, *colours]):
                t0_s = bounds_s[start + detection.first]
                t1_s = bounds_s[start + detection.last + 2]

                # The zone adds a margin for the overlay's shadow. The wider halo is for what may accompany it, and is
                # only doubtful.
                box, zone, halo = (
                    scale_box(_grow_box(detection.box, fraction * short_side), scale)
                    for fraction in (0, _OUTLINE_MARGIN, _HALO_MARGIN)
                )
                category = (
                    sure
                    if detection.probability >= SURE_PROBABILITY
                    else likely
                    if detection.probability >= LIKELY_PROBABILITY
                    else possible
                )
                category.append(TimedBox(box, t0_s, t1_s))
                if category is not possible:
                    halos.append(TimedBox(halo, t0_s, t1_s))
                    zones.append(TimedBox(zone, batch_t0_s, batch_t1_s))

            # A caption that falls between the sampled frames is probably where the others are, so mark those zones for
            # the whole batch.
            likely += [
                TimedBox(zone, batch_t0_s, batch_t1_s) for zone in merge_boxes_during(zones, batch_t0_s, batch_t1_s)
            ]
            strips = find_strips(batch.greys[0], batch.greys[-1], max(batch.faces, key=len))
            possible += [TimedBox(scale_box(strip, scale), batch_t0_s, batch_t1_s) for strip in strips]
        return ShotOverlays(sure, likely + halos + possible)

    def iter_frame_batches(
        self, frames: Iterable[np.ndarray], faces: Sequence[Sequence[Box]]
    ) -> Iterator[tuple[int, float, OverlaySearchFrames]]:
        """Downscale the frames, and split them into batches of nearly equal size.

        ``faces`` lists the faces in each frame, in source px.

        Yields:
            The index of a batch's first frame, the number of source px per px of the batch, and the batch.
        """
        downscaled = ((frame.shape[1], shrink_to(frame, TEXT_SEARCH_PIXELS)) for frame in frames)

        # There is one more boundary than batches. The double negation makes the division round up.
        for start, stop in pairwise(
            np.linspace(0, len(faces), 1 - (-len(faces) // _MAX_BATCH_FRAMES), dtype=int).tolist()
        ):
            widths, images = zip(*islice(downscaled, stop - start), strict=True)
            scale = widths[0] / images[0].shape[1]
            batch_faces = [[scale_box(face, 1 / scale) for face in frame_faces] for frame_faces in faces[start:stop]]
            yield start, scale, OverlaySearchFrames(images, batch_faces, [*map(self._mask_people, images)])

    def find_lines(self, batch: OverlaySearchFrames) -> list[list[Line]]:
        """Return the text lines in each frame of a batch.

        The first frame and those with odd indices are always searched. Any other is skipped if its neighbours have no
        text.
        """
        lines = [self._search(batch, index) if index % 2 else [] for index in range(len(batch.frames))]
        for index in range(0, len(lines), 2):
            if index == 0 or any(lines[index - 1 : index + 2]):
                lines[index] = self._search(batch, index)
        return lines

    def _search(self, batch: OverlaySearchFrames, index: int) -> list[Line]:
        """Return the text lines in one frame of a batch, in its px, without those that are really parts of a face."""
        full_image = batch.frames[index]
        image = full_image if index % _SHARP_EVERY == 1 else shrink_to(full_image, _QUICK_PIXELS)
        scale = full_image.shape[1] / image.shape[1]
        lines = (Line(line.corners * scale, line.score) for line in self.finder(image, MIN_SCORE))
        return [
            line for line in lines if not any(is_facial_feature(face, bound_line(line)) for face in batch.faces[index])
        ]

    def _mask_people(self, image: np.ndarray) -> np.ndarray:
        """Return the probability of a person at each position of ``image``, at the segmentation model's resolution."""
        return np.array(self._people(cv2.resize(image, (_MASK_PX, _MASK_PX)) / np.float32(255))[0][0, :, :, 0])


def _confirm_graphics(
    batch: OverlaySearchFrames,
    graphics: Sequence[OverlayDetection],
    text_detections: Sequence[OverlayDetection],
    probe: PatchProbe,
) -> Iterator[OverlayDetection]:
    """Yield the graphics in a batch, except for the sure ones that ``probe`` refutes.

    The probe is run once for each position, and not at all where sure text was found.
    """
    is_confirmed = {detection.box: True for detection in text_detections if detection.probability >= SURE_PROBABILITY}
    yield from (graphic for graphic in graphics if graphic.probability < SURE_PROBABILITY)
    for detection in _merge_detections(graphic for graphic in graphics if graphic.probability >= SURE_PROBABILITY):
        place = next((box for box in is_confirmed if box.holds(detection.box.centre)), detection.box)
        if place not in is_confirmed:
            is_confirmed[place] = not probe.refutes(batch.frames[(detection.first + detection.last) // 2], place)
        if is_confirmed[place]:
            yield detection


def _merge_detections(detections: Iterable[OverlayDetection]) -> list[OverlayDetection]:
    """Merge detections that have the same probability and about the same position, with at most one frame between them.

    The most likely detections come first in the result.
    """
    merged: list[OverlayDetection] = []
    for detection in sorted(detections, key=lambda detection: (-detection.probability, detection.first)):
        for index, earlier in enumerate(merged):
            if (
                earlier.probability == detection.probability
                and detection.first <= earlier.last + 2
                and earlier.box.iou(detection.box) >= _SAME_PLACE_IOU
            ):
                merged[index] = earlier._replace(
                    box=enclose_boxes([earlier.box, detection.box]), last=max(earlier.last, detection.last)
                )
                break
        else:
            merged.append(detection)
    return merged


def _grow_box(box: Box, margin_px: float) -> Box:
    """Return ``box`` extended by ``margin_px`` on every side."""
    return Box(box.x0 - margin_px, box.y0 - margin_px, box.x1 + margin_px, box.y1 + margin_px)
