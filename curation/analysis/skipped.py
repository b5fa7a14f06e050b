"""Give rejection reasons to a segment of a video whose analysis was skipped."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

import numpy as np

from faceloom.curation.analysis.embeddings import normalise_box, select_among_faces
from faceloom.curation.analysis.face_tracks import (
    NOT_ANALYSED,
    AnalysedFaceTrack,
    create_face_track,
    create_faceless_face_tracks,
    list_observations,
)
from faceloom.curation.analysis.faceless_spans import compute_usable_height_px, measure_largest_face_px
from faceloom.curation.analysis.segment_reader import SegmentReader
from faceloom.curation.analysis.shot_analysis import ShotAnalysis
from faceloom.curation.analysis.small_faces import LookGroup, group_looks
from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.geometry import CanonicalFace

_SKIPPED_OBSERVATIONS = 2
"""The number of frames that are embedded for a small face in a skipped segment. Each must be decoded again."""


def describe_skipped_segment(
    footage: SegmentReader,
    statistics: Mapping[str, float],
    box: tuple[float, ...] | None,
    canonical: CanonicalFace,
    config: CurationConfig,
    clock: StepClock,
) -> Iterator[ShotAnalysis]:
    """Yield ended face tracks that cover a skipped segment, with the reasons that its looks give.

    Without the footage, the settings may differ from those for which the segment was skipped. If they look for faces
    in another way, or accept smaller ones, the outcome is unknown, and the face tracks end with :data:`NOT_ANALYSED`.

    Args:
        box: The manifest's box that selects one person, if it has one.
    """
    sampling = footage.segment.sampling
    if (looks := footage.get_looks()) is None:
        yield ShotAnalysis([create_face_track(footage.segment, (0, len(sampling.indices)), statistics, NOT_ANALYSED)])
        return
    for group in group_looks(looks, sampling, config.character, box):
        if group.people:
            yield ShotAnalysis(
                _create_small_face_tracks(footage, group, statistics, looks.size, canonical, config, clock)
            )
        else:
            is_empty = np.ones(group.span[1] - group.span[0], bool)
            yield ShotAnalysis(
                create_faceless_face_tracks(footage.segment, group.span, is_empty, statistics, {}, config)
            )


def _create_small_face_tracks(
    footage: SegmentReader,
    group: LookGroup,
    statistics: Mapping[str, float],
    frame_size: tuple[int, int],
    canonical: CanonicalFace,
    config: CurationConfig,
    clock: StepClock,
) -> list[AnalysedFaceTrack]:
    """Create an ended face track for each face of a group of looks in a skipped segment, or a single one for a crowd.

    The faces are embedded, because a request to remove a person must find them.
    """
    face_tracks = []
    for number, timed_faces in enumerate(group.people):
        faces = [face for _, face in timed_faces]
        cause = {"face_height_px": measure_largest_face_px(faces, frame_size)}
        failure = first_failure(cause, config) if cause["face_height_px"] < compute_usable_height_px(config) else None
        face_track = create_face_track(footage.segment, group.span, statistics, failure or NOT_ANALYSED, cause)
        face_box = normalise_box(faces[len(faces) // 2].box, frame_size)
        # A face counts as a real person (``is_person``) only if several looks show it, because a single detection may
        # be false.
        detections = [(time_s, normalise_box(face.box, frame_size)) for time_s, face in timed_faces]
        face_tracks.append(
            replace(face_track, number=number, face=face_box, is_person=len(faces) > 1, detections=detections)
        )
    if len(face_tracks) > config.character.max_people:
        largest = max(face_tracks, key=lambda face_track: face_track.cause["face_height_px"])
        return [replace(largest, number=None, face=None, is_person=False)]

    if footage.computes_embeddings:
        with clock.step("embeddings"):
            footage.compute_embeddings(
                [
                    list_observations(
                        face_track, select_among_faces(faces, frame_size, canonical, _SKIPPED_OBSERVATIONS)
                    )
                    for face_track, faces in zip(face_tracks, group.people, strict=True)
                ]
            )
    return face_tracks
