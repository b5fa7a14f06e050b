"""The census frames of some lanes as candidates for stills, from the stored analysis alone."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation._analyse.embeddings import normalise_box
from faceloom.curation._analyse.footage import SegmentReader
from faceloom.curation._analyse.looks import CensusFrames
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.people import find_people_to_track
from faceloom.curation._analyse.store import AnalysisStore, NotAnalysed, iter_stored_results
from faceloom.curation._analyse.tables import (
    CENSUS_TABLE,
    CHANGES_TABLE,
    EMBLEMS_TABLE,
    LANE_EMBEDDINGS_TABLE,
    MISHAPS_TABLE,
    OVERLAYS_TABLE,
    PANELS_TABLE,
    PARTS,
    SILHOUETTES_TABLE,
    WATERMARKS_TABLE,
)
from faceloom.curation._clock import StepClock
from faceloom.curation._frames.regions import is_inside
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation.character._character import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.managing._stills.stored_rows import read_clip_analyses
from faceloom.shards._format.inventory import has_file
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._side_tables.analysis import ClipTables, read_record, record_path

PeopleTableRow = Mapping[str, Any]
"""A row of ``people.parquet``."""
_BLINKS, _SMILES = [9, 10], [44, 45]  # among the blendshapes
_LIPS = 13, 14
_MOST_OF_LANE = 40
_TABLES = {
    each.name
    for each in (
        PARTS,
        CENSUS_TABLE,
        LANE_EMBEDDINGS_TABLE,
        PANELS_TABLE,
        CHANGES_TABLE,
        OVERLAYS_TABLE,
        EMBLEMS_TABLE,
        WATERMARKS_TABLE,
        MISHAPS_TABLE,
        SILHOUETTES_TABLE,
    )
}
"""All that is asked of the store here."""


@dataclass(frozen=True, eq=False)
class StillCandidate:
    """The ``face`` of a ``lane`` at ``time_s``, which is None in a photo. Boxes are in px of the source's ``size``.

    ``others`` are faces, and ``bodies`` silhouettes. ``overlays`` are those of this moment; None if nobody has looked.
    ``near_s`` are the times of this census frame and its neighbours. Nothing outside a ``panel`` counts.
    """

    lane: PeopleTableRow
    time_s: float | None
    face: Face
    size: tuple[int, int]
    content: Region
    others: Sequence[Box]
    bodies: Sequence[Box]
    statistics: Mapping[str, float]
    overlays: ShotOverlays | None = None
    near_s: Sequence[float] = (0.0,)
    is_combed: bool = False
    panel: Region | None = None


@dataclass(frozen=True)
class StillCandidateFinder:
    """Reads the analysis of the dataset ``root``. The sha256 of a block's fragment in ``ledgers`` spares reading it."""

    root: Path
    config: CurationConfig
    canonical: CanonicalFace
    ledgers: Mapping[int, str] = field(default_factory=dict)

    def find(self, lanes: Sequence[PeopleTableRow]) -> Iterator[StillCandidate]:
        """A lane whose analysis a takedown has removed has none. Raises :class:`UserError` if that is damaged."""
        for part, of_part in groupby(sorted(lanes, key=itemgetter("part", "clip_id", "lane_id")), itemgetter("part")):
            if has_file(self.root, record_path(Path(), part).as_posix()):
                clips = {clip: list(own) for clip, own in groupby(of_part, itemgetter("clip_id"))}
                record = read_record(self.root, part, self.ledgers.get(part))
                for clip, tables in read_clip_analyses(self.root, part, record, _TABLES, clips).items():
                    yield from self._in_clip(clip, tables, clips[clip])

    def _in_clip(self, clip: str, tables: ClipTables, lanes: Sequence[PeopleTableRow]) -> Iterator[StillCandidate]:
        shots = list(iter_stored_results(tables, CENSUS_TABLE))
        # After a missed cut, some frames of a lane show somebody else.
        mixed = [
            (each.t0_s, [*each.face])
            for each in iter_stored_results(tables, LANE_EMBEDDINGS_TABLE)
            if each.stranger is not None
        ]
        lanes = [lane for lane in lanes if (lane["t0_s"], lane["face"]) not in mixed]
        for source, part in iter_stored_results(tables, PARTS):
            store = AnalysisStore(clip, source, tables, footage=False)
            zero_s = float(part.probed.pts_s[0])
            for looks in (each for each in shots if each.times_s[0] in part.sampling.times_s):
                times_s = (looks.times_s - zero_s).round(6)
                for lane in (each for each in lanes if each["t0_s"] <= times_s[-1] and times_s[0] < each["t1_s"]):
                    if lane["t1_s"] == PHOTO_DURATION_S:
                        face = next(each for each in looks.faces[0] if _is_at(lane, each.box, looks))
                        yield self._describe(lane, looks, 0, face)
                    else:
                        with suppress(NotAnalysed):  # another version has stored it
                            yield from self._in_shot(lane, part, store, looks)

    def _in_shot(
        self, lane: PeopleTableRow, part: SourceSegment, store: AnalysisStore, looks: CensusFrames
    ) -> Iterator[StillCandidate]:
        footage = SegmentReader(part, store, None, self.config, StepClock())
        whole = part.sampling
        within = (looks.times_s[0] <= whole.times_s) & (whole.times_s <= looks.times_s[-1])
        shot = replace(whole, indices=whole.indices[within], times_s=whole.times_s[within])
        looks, borders = footage.run_census(shot, of_everybody=True)
        try:
            people = find_people_to_track(looks, borders, self.canonical, self.config, None)
        except NotAnalysed:  # the list of clips has a box for this person
            people = []
        people = [each for each in people if _is_at(lane, each.face, looks)]
        people = people or find_people_to_track(looks, borders, self.canonical, self.config, lane["face"])
        if (
            not people
            or people[0].aside
            or any(footage.detect_conversion_errors(looks, people[0].census._panel).values())
        ):
            return
        census, overlays, alone = people[0].census, None, footage.separate_bodies(people[0], looks)
        in_panel = {} if alone is people[0] else alone.silhouettes or {}
        with suppress(NotAnalysed):
            overlays = footage.detect_overlays(shot, looks, census._panel)
        times_s = (looks.times_s - part.probed.pts_s[0]).round(6).tolist()
        # The ends of a shot may be part of a transition.
        seen = [(at, face) for at, face in enumerate(census.cast.main) if face and 0 < at < len(times_s) - 1]
        for at, face in seen[:: 1 + len(seen) // _MOST_OF_LANE]:
            frame = self._describe(lane, looks, at, face)
            near = slice(at - 1, at + 2)
            now = ([each for each in kind if each.t0_s <= looks.times_s[at] <= each.t1_s] for kind in overlays or ())
            # Somebody who looks away for a moment is still there.
            others = (each.box for present in census.cast.others[near] for each in present)
            yield replace(
                frame,
                time_s=times_s[at],
                content=census.content,
                others=[box for box in others if is_inside(box, census._panel)],
                bodies=[box for box in in_panel.get(at, frame.bodies) if is_inside(box, census._panel)],
                panel=census._panel,
                statistics={**frame.statistics, "inset": census.inset},
                overlays=None if overlays is None else ShotOverlays(*now),
                near_s=times_s[near],
                is_combed=bool(part.statistics.get("combed_share")),
            )

    def _describe(self, lane: PeopleTableRow, looks: CensusFrames, at: int, face: Face) -> StillCandidate:
        pose = metric_landmarks(face.points[None], *looks.size, self.canonical, only=[0]).pose
        height_px = float(face_height_px(face.points, *looks.size))
        lips = face.points[_LIPS, :2] * looks.size
        statistics = {
            **dict(zip(("yaw_deg", "pitch_deg", "roll_deg"), head_pose_deg(pose)[0].tolist(), strict=True)),
            "face_height_px": height_px,
            "blink": float(face.blendshapes[_BLINKS].mean()),
            "smile": float(face.blendshapes[_SMILES].mean()),
            "lip_gap": float(np.linalg.norm(lips[0] - lips[1])) / height_px,
        }
        others = [each.box for each in looks.faces[at] if each is not face]
        bodies = (looks.beside or {}).get(id(face), ())
        return StillCandidate(lane, None, face, looks.size, looks.content, others, bodies, statistics)


def _is_at(lane: PeopleTableRow, face: Box, looks: CensusFrames) -> bool:
    return bool(np.allclose(normalise_box(face, looks.size), lane["face"], atol=0.002))
