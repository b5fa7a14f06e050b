"""Choose and track the person whose motion animates a portrait, and describe problems of the driving video.

A driving video may have cuts, covered faces and other people, so this module reuses curation's census. The chosen
person is the *driver*. A *scene* ends at a cut across which no face stays in place, and each scene has its own
:class:`Cast`.

``a.continues(b)`` says that two boxes are so alike in place and size that they can show the same face a few frames
apart. ``landmarker.follow`` searches for a face only around a box.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.analysis.shots import find_shots
from faceloom.curation.character.config import CensusConfig, ContinuityConfig
from faceloom.curation.character.continuity import at_breaks, leaps, shrink_thumbnail
from faceloom.curation.character.face_groups import group_faces_by_person
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import Cast, assign_roles
from faceloom.curation.quality.quality import picture_change, thumbnail
from faceloom.curation.shots.config import ShotConfig
from faceloom.landmarks.angles import geodesic_deg
from faceloom.landmarks.extract import faces_of
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.landmarks.landmarker import Box, Face, landmark_box, landmarker_file
from faceloom.landmarks.mediapipe.backend import measure_centred_faces
from faceloom.landmarks.record import LandmarkRecord

_CENSUS_CONFIG = CensusConfig(tiles=4)
"""The census settings. Searching the frame in tiles needs no further model."""
_MAX_CUT_GROUP_GAP_S = 1.0
"""Cuts that are at most this far apart count as one event."""
_MIN_CUT_GREY_LEVELS = 25
"""How much some part of the image must change at a cut. The hue of black clothes may flip without any visible change."""
_MAX_LISTED_CUTS = 5
"""The number of cuts whose times a note lists."""
_MIN_POSE_GAIN_DEG = 20
"""A later start is suggested if its head pose is at least this much closer to the portrait's."""


def open_face_finder() -> closing[FaceFinder]:
    """Create the face detector of curation's census, as a context manager that closes it."""
    return closing(FaceFinder(landmarker_file("finding faces"), _CENSUS_CONFIG))


class DrivingFaceSelector:
    """Chooses the driver of a video when it is created, and extracts their landmarks in a second pass (:meth:`read`).

    In each scene, the driver is the person who first appears at ``place``, or else the face that is largest for longest.

    Args:
        frames: Returns the video's frames from the start, as uint8 RGB. It is called once per pass.
        fps: The rate of these frames.
        reader: Fits the landmarks.
        place: The box in which the wanted face is expected, if that is known.
    """

    def __init__(
        self, frames: Callable[[], Iterable[np.ndarray]], fps: float, reader: FaceReader, place: Box | None = None
    ) -> None:
        self._frames = frames
        self._fps = fps
        self._reader = reader
        self._place = place
        self._thumbnails: list[np.ndarray] = []
        self._changes: list[float] = []
        self.faces_by_frame: dict[int, list[Face]] = {}
        """All faces in each census frame, by frame index."""
        # This is the first pass. :meth:`_watch` fills the three collections above while the cut detector reads from it.
        self._cuts = [start for start, _ in find_shots(self._watch(), ShotConfig())[1:]]
        self._scene_starts = [0, *_iter_scene_cuts(self.faces_by_frame, self._keep_lasting_cuts(self._cuts))]
        self._casts = [
            _choose_driver(
                {
                    frame_index: faces
                    for frame_index, faces in self.faces_by_frame.items()
                    if start <= frame_index < stop
                },
                fps,
                place,
            )
            for start, stop in pairwise([*self._scene_starts, len(self._thumbnails)])
        ]

    def read(self, max_gap: int = 3, in_place: bool = False) -> LandmarkRecord:
        """Return the driver's landmarks in every frame.

        Args:
            max_gap: The longest run of frames without the face that is filled by interpolation.
            in_place: Start from the previous frame's landmarks instead of running the detector, where that is possible.

        Raises:
            UserError: If no frame shows a face.
        """
        return self._reader.moving(self._frames, self._pick_driver_face, max_gap, in_place, self._fps)

    def _pick_driver_face(self, frame_index: int, frame: np.ndarray, tracked_face: Face | None) -> Face | None:
        """Return the driver's face in a frame, or None if it is not found.

        Args:
            tracked_face: The face that was tracked from the previous frames. It may have slipped to another person.
        """
        cast = self._casts[bisect_right(self._scene_starts, frame_index) - 1]
        landmarker = self._reader.landmarker

        # The expected box is interpolated between the census frames that show the driver.
        expected = cast.expected(time_s := frame_index / self._fps)

        # If the census found no driver or nobody else in this scene, any face will do.
        if expected is None or not cast.tracks:
            face = tracked_face or next(iter(faces_of(frame, landmarker)), None)
            return face or (landmarker.follow(frame, expected) if expected else None)

        # Collect the other people's boxes in the census frames on either side of this frame.
        census_index = int(np.searchsorted(cast.times_s, time_s))
        other_boxes = [face.box for faces in cast.others[max(0, census_index - 1) : census_index + 1] for face in faces]

        def admit(face: Face | None) -> Face | None:
            """Return ``face``, unless it fits another person better or contradicts the census in this very frame."""
            if face is None or any(
                face.box.continues(box) and face.box.iou(box) > face.box.iou(expected) for box in other_boxes
            ):
                return None
            return face if cast.at(time_s) is None or face.box.continues(expected) else None

        return admit(tracked_face) or admit(landmarker.follow(frame, expected))

    def describe(self, path: Path, motion: LandmarkRecord, portrait: LandmarkRecord) -> list[str]:
        """Return the notes for the user about the video at ``path``: on other people, on cuts, and on the starting pose.

        Args:
            motion: The driver's landmarks, from :meth:`read`.
            portrait: The landmarks of the portrait.
        """
        start_notes = describe_start_pose(path, motion, portrait, self._fps, self._reader)
        return [*self.describe_people(path), *self.describe_cuts(path, motion), *start_notes]

    def describe_people(self, path: Path, role: str = "the portrait moves like") -> list[str]:
        """Return a list with one note on who was chosen if a scene shows several people, and an empty list otherwise.

        Args:
            role: The words that precede the person's position. With the default, a note may end in "the portrait moves
                like the one on the left".
        """
        for start, cast in zip(self._scene_starts, self._casts, strict=True):
            shared_frames = [
                (main, others) for main, others in zip(cast.main, cast.others, strict=True) if main and others
            ]
            # Require two census frames, because a single one may mistake a hand for a face.
            if len(shared_frames) >= min(2, len(cast.main)) > 0:
                # Describe the frame with the median number of other people.
                main, others = sorted(shared_frames, key=lambda frame_faces: len(frame_faces[1]))[
                    len(shared_frames) // 2
                ]
                num_left = sum(other.box.centre < main.box.centre for other in others)
                place = (
                    "on the left" if not num_left else "on the right" if num_left == len(others) else "in the middle"
                )
                since = f" from {start / self._fps:.1f} s" if start else ""
                return [f"{path} shows {len(others) + 1} people{since}; {role} the one {place}"]
        return []

    def describe_cuts(self, path: Path, record: LandmarkRecord) -> list[str]:
        """Return a list with one note on where the video is cut or the face in ``record`` jumps, or an empty list."""
        canonical = self._reader.canonical
        config = ContinuityConfig()

        # Besides the detected cuts, two things count. The first is a *leap*: a change of pose, expression or head shape
        # that is too large for one frame, while the image also changes unusually much. The shape is measured on
        # ``canonical.basis``, the points that no expression moves.
        pose, rigid = fit_as_seen(record.points, record.width, record.height, canonical, only=canonical.basis)
        is_leap = leaps(replace(record, pose=pose), rigid, np.arange(rigid.shape[1]), config)
        breaks = np.flatnonzero(
            at_breaks(is_leap, np.array(self._changes), np.stack(self._thumbnails), self._cuts, config)
        )

        # The second is a face box that does not continue the previous one.
        face_frames = np.flatnonzero(record.found).tolist()
        boxes = {
            frame_index: landmark_box(record.points[frame_index], record.width, record.height)
            for frame_index in face_frames
        }
        box_jumps = [after for before, after in pairwise(face_frames) if not boxes[after].continues(boxes[before])]
        cuts = [
            frame_index
            for frame_index in self._keep_lasting_cuts([*self._cuts, *breaks.tolist(), *box_jumps])
            if face_frames[0] < frame_index <= face_frames[-1]
        ]
        if not cuts:
            return []
        times = ", ".join(f"{frame_index / self._fps:.1f} s" for frame_index in cuts[:_MAX_LISTED_CUTS])
        more = f" and {len(cuts) - _MAX_LISTED_CUTS} more" if len(cuts) > _MAX_LISTED_CUTS else ""
        return [
            f"{path} has a cut or jump at {times}{more}; the portrait may jump or change shape there, so use a single "
            "continuous shot"
        ]

    def _watch(self) -> Iterator[np.ndarray]:
        """Yield a thumbnail of each frame for the cut detector, while taking the census and recording the image changes."""
        previous_grey = None
        with open_face_finder() as finder:
            for frame_index, frame in enumerate(self._frames()):
                if frame_index % max(1, round(self._fps / _CENSUS_CONFIG.fps)) == 0:
                    faces = self.faces_by_frame[frame_index] = finder.census(frame)
                    # The census misses a distant face, so also search where the face is expected.
                    placed_face = finder.follow(frame, self._place) if self._place else None
                    if placed_face and not any(placed_face.box.continues(face.box) for face in faces):
                        faces.append(placed_face)
                small_frame = thumbnail(frame)
                grey = cv2.cvtColor(small_frame, cv2.COLOR_RGB2GRAY).astype(np.float32)
                self._changes.append(0.0 if previous_grey is None else picture_change(previous_grey, grey))
                self._thumbnails.append(shrink_thumbnail(previous_grey := grey))
                yield small_frame

    def _keep_lasting_cuts(self, cuts: Sequence[int]) -> list[int]:
        """Return the first cut of each group of close cuts.

        A group is dropped if the image hardly changes across it, or returns to what it was, as after a flash or an
        occlusion.
        """
        sorted_cuts = np.unique(cuts)
        lasting_cuts = []
        for group in (
            np.split(sorted_cuts, np.flatnonzero(np.diff(sorted_cuts) > _MAX_CUT_GROUP_GAP_S * self._fps) + 1)
            if cuts
            else ()
        ):
            # Compare the frame before the group with the frame at each of its cuts. The image has returned if at most
            # half of the largest difference is left at the last cut.
            changes = [cv2.norm(self._thumbnails[group[0] - 1], self._thumbnails[cut], cv2.NORM_L1) for cut in group]
            peak_change = cv2.norm(self._thumbnails[group[0] - 1], self._thumbnails[group[-1]], cv2.NORM_INF)
            if changes[-1] > max(changes) / 2 and peak_change >= _MIN_CUT_GREY_LEVELS:
                lasting_cuts.append(int(group[0]))
        return lasting_cuts


def describe_start_pose(
    path: Path, motion: LandmarkRecord, portrait: LandmarkRecord, fps: float, reader: FaceReader
) -> list[str]:
    """Return a list with one note if a later frame's head pose is much closer to the portrait's, or an empty list.

    This matters because all head turns are measured from the first frame.

    Args:
        motion: The landmarks of the driving video at ``path``.
        portrait: The landmarks of the portrait.
    """
    # Fit the poses as if each face were in the centre of its frame, so that its position does not count as a turn.
    poses, portrait_pose = (measure_centred_faces(record, reader.canonical)[0].pose for record in (motion, portrait))
    face_frames = np.flatnonzero(motion.found)
    gaps_deg = geodesic_deg(poses[face_frames], np.repeat(portrait_pose, len(face_frames), axis=0))
    if gaps_deg[0] - gaps_deg.min() < _MIN_POSE_GAIN_DEG:
        return []

    # Suggest the earliest frame that is nearly as close as the best one.
    better_start = face_frames[np.argmax(gaps_deg < gaps_deg.min() + _MIN_POSE_GAIN_DEG / 4)]
    return [
        f"{path} begins with the head turned {gaps_deg[0]:.0f}° from the portrait's pose, so every head pose will be "
        f"off by that much; start it at {better_start / fps:.1f} s"
    ]


def _iter_scene_cuts(faces_by_frame: dict[int, list[Face]], cuts: Sequence[int]) -> Iterator[int]:
    """Yield the cuts across which no face stays in place. At the others, something may merely have covered one person."""
    census_frames = list(faces_by_frame)
    for cut in cuts:
        position = bisect_right(census_frames, cut - 1)
        if position < len(census_frames):
            before = faces_by_frame[census_frames[position - 1]]
            after = faces_by_frame[census_frames[position]]
            if not any(face_before.box.iou(face_after.box) > 0.5 for face_before in before for face_after in after):
                yield cut


def _choose_driver(faces_by_frame: dict[int, list[Face]], fps: float, place: Box | None) -> Cast:
    """Return the cast of one scene, with the driver as its main character.

    The driver is the person who first appears at ``place``, or else the one with the largest total face area. Another
    person also drives only if they appear wholly before or after the driver.
    """

    def rank(person: dict[int, Face]) -> tuple[bool, float]:
        starts_at_place = place is not None and person[min(person)].box.continues(place)
        return not starts_at_place, -sum(face.box.area for face in person.values())

    faces = [*faces_by_frame.values()]
    ranked_people = sorted(group_faces_by_person(faces), key=rank)

    # The last argument says when a person must not be merged into the driver: if the ranges of their frames overlap.
    return assign_roles(
        np.array([*faces_by_frame]) / fps, faces, ranked_people, lambda a, b: min(a) <= max(b) and min(b) <= max(a)
    )
