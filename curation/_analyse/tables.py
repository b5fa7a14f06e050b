"""The tables of the stored analysis that come from frames. docs/reference/analysis.md describes their columns."""

import math
from dataclasses import astuple, replace

import numpy as np
import pyarrow as pa

from faceloom.curation._analyse.embeddings import LaneEmbedding
from faceloom.curation._analyse.looks import CensusFrames
from faceloom.curation._analyse.packing import round_to
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.store import AnalysisTable, Row
from faceloom.curation._analyse.track import Sightings
from faceloom.curation._frames.changes import FrameChanges
from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.curation._quality.mishaps import CONVERSION_ERROR_NAMES
from faceloom.curation._shots.steps import FLOW, NUM_MAP_CHANNELS, FrameStepMaps
from faceloom.curation.character._continuity import VIEW_SHAPE
from faceloom.curation.footage.video import Probe
from faceloom.landmarks.face_networks import Detection
from faceloom.landmarks.landmarker import Box, Face, Region, _FittedDetection
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.shards._side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE

_FLAGS = pa.list_(pa.bool_())
_BYTES = pa.list_(pa.uint8())
_INTS = pa.list_(pa.int64())
_FLOATS = pa.list_(pa.float32())
_DOUBLES = pa.list_(pa.float64())
_SIZE = {"width": pa.int32(), "height": pa.int32()}
_STEPS_IN_FACE = 1024  # at least; the mesh is fitted to a picture of 256 px
_BLENDSHAPE_STEP = 2.0**-12
_RIGID_STEP_CM = 2.0**-10
_FLOW_STEP = 2.0**-10
_LEVEL_STEP = 2.0**-5


def _encode_part(of_source: tuple[str, SourceSegment]) -> Row:
    source, part = of_source
    probed = part.probed
    return {
        "source": source,
        "width": probed.width,
        "height": probed.height,
        "has_audio": probed.has_audio,
        "zero_s": float(probed.pts_s[0]),
        "statistics": sorted(part.statistics.items()),
        **vars(part.sampling),
    }


def _decode_part(row: Row) -> tuple[str, SourceSegment]:
    """The probe knows no file, and of the source's frames only when the first is shown."""
    probed = Probe("", row["width"], row["height"], 0, np.array([row["zero_s"]]), "", "gray", row["has_audio"], True)
    sampling = Sampling(row["indices"], row["times_s"], row["fps"], row["duration_s"])
    return row["source"], SourceSegment(probed, sampling, dict(row["statistics"]))


PARTS: AnalysisTable[tuple[str, SourceSegment]] = AnalysisTable(
    "parts",
    1,
    {
        "source": pa.string(),
        **_SIZE,
        "has_audio": pa.bool_(),
        "zero_s": pa.float64(),
        "indices": _INTS,
        "times_s": _DOUBLES,
        "fps": pa.float64(),
        "duration_s": pa.float64(),
        "statistics": pa.map_(pa.string(), pa.float64()),
    },
    _encode_part,
    _decode_part,
)
"""Each part, with what identifies its source."""

SHOTS_TABLE: AnalysisTable[list[tuple[int, int]]] = AnalysisTable(
    "shots",
    1,
    {"spans": _INTS},
    lambda spans: {"spans": np.array(spans)},
    lambda row: [(start, stop) for start, stop in row["spans"].reshape(-1, 2).tolist()],
)

DAMAGE_TABLE: AnalysisTable[list[tuple[float, float]]] = AnalysisTable(
    "damage",
    1,
    {"spans_s": _DOUBLES},
    lambda spans: {"spans_s": np.array(spans, np.float64)},
    lambda row: [(start_s, stop_s) for start_s, stop_s in row["spans_s"].reshape(-1, 2).tolist()],
)


def _encode_changes(changes: FrameChanges) -> Row:
    (width, height), (_, rows, columns) = changes.size, changes.change.shape
    return {**vars(changes), "width": width, "height": height, "rows": rows, "columns": columns}


def _decode_changes(row: Row) -> FrameChanges:
    cells = (row[name].reshape(-1, row["rows"], row["columns"]) for name in ("change", "surprise"))
    return FrameChanges(row["times_s"], (row["width"], row["height"]), *cells)


CHANGES_TABLE: AnalysisTable[FrameChanges] = AnalysisTable(
    "changes",
    1,
    {"times_s": _DOUBLES, **_SIZE, "rows": pa.int32(), "columns": pa.int32(), "change": _BYTES, "surprise": _BYTES},
    _encode_changes,
    _decode_changes,
    {"change": (), "surprise": ()},
)


def _encode_steps(steps: FrameStepMaps) -> Row:
    rows, columns = steps.maps.shape[2:]
    return {**vars(steps), "rows": rows, "columns": columns, "maps": steps.maps.astype(np.float32)}


def _decode_steps(row: Row) -> FrameStepMaps:
    maps = row["maps"].reshape(-1, NUM_MAP_CHANNELS, row["rows"], row["columns"]).astype(np.float16)
    return FrameStepMaps(row["times_s"], maps, row["suspects"].reshape(-1, 3), row["keys"])


def _round_steps(steps: FrameStepMaps) -> FrameStepMaps:
    maps = round_to(steps.maps, _LEVEL_STEP)
    maps[:, FLOW] = round_to(steps.maps[:, FLOW], _FLOW_STEP)
    return replace(steps, maps=maps)


STEPS: AnalysisTable[FrameStepMaps] = AnalysisTable(
    "steps",
    1,
    {
        "times_s": _DOUBLES,
        "rows": pa.int32(),
        "columns": pa.int32(),
        "maps": _FLOATS,
        "suspects": _INTS,
        "keys": _FLAGS,
    },
    _encode_steps,
    _decode_steps,
    {"maps": (2,)},
    _round_steps,
)

_FACE = pa.struct(
    {
        "box": _DOUBLES,
        "score": pa.float64(),
        "enlarged": pa.bool_(),
        "region": _INTS,
        "detection": _DOUBLES,
        "beside": pa.list_(_DOUBLES),
    }
)


def _encode_looks(looks: CensusFrames) -> Row:
    def about(face: Face) -> Row:
        seen = face._sighting
        beside = (looks.beside or {}).get(id(face))
        found = seen and seen.detection
        return {
            "box": astuple(face.box),
            "score": face.score,
            "enlarged": face.enlarged,
            "region": seen and seen.region,
            "detection": found and [found.score, *found.corners.ravel(), *found.eyes.ravel()],
            "beside": None if beside is None else [*map(astuple, beside)],
        }

    faces = [face for present in looks.faces for face in present]
    return {
        "times_s": looks.times_s,
        "width": looks.size[0],
        "height": looks.size[1],
        "content": np.array(looks.content),
        "silhouettes": looks.beside is not None,
        "counts": np.array([*map(len, looks.faces)]),
        "faces": [*map(about, faces)],
        "points": np.array([face.points for face in faces], np.float32),
        "blendshapes": np.array([face.blendshapes for face in faces], np.float32),
    }


def _decode_looks(row: Row) -> CensusFrames:
    faces = []
    beside = {}
    meshes = row["points"].reshape(-1, POINTS, 3), row["blendshapes"].reshape(-1, BLENDSHAPES)
    for about, points, blendshapes in zip(row["faces"], *meshes, strict=True):
        box = Box(*about["box"])
        seen = None
        if about["region"] is not None:
            score, *places = about["detection"]
            seen = _FittedDetection(tuple(about["region"]), Detection(score, *np.reshape(places, (2, 2, 2))), box)
        faces.append(Face(points, blendshapes, box, about["score"], about["enlarged"], seen))
        if about["beside"] is not None:
            beside[id(faces[-1])] = [Box(*each) for each in about["beside"]]
    remaining = iter(faces)
    by_look = [[next(remaining) for _ in range(count)] for count in row["counts"]]
    size = (row["width"], row["height"])
    content = tuple(row["content"].tolist())
    return CensusFrames(row["times_s"], by_look, size, content, beside if row["silhouettes"] else None)


CENSUS_TABLE: AnalysisTable[CensusFrames] = AnalysisTable(
    "census",
    1,
    {
        "times_s": _DOUBLES,
        **_SIZE,
        "content": _INTS,
        "silhouettes": pa.bool_(),
        "counts": _INTS,
        "faces": pa.list_(_FACE),
        "points": _FLOATS,
        "blendshapes": _FLOATS,
    },
    _encode_looks,
    _decode_looks,
    {"points": (0, 1)},
)
"""It is never rounded: tracks and embeddings begin at its points, and those of an exact analysis could not be used again."""

PANELS_TABLE: AnalysisTable[tuple[Region, float]] = AnalysisTable(
    "panels",
    1,
    {"panel": _INTS, "inset": pa.float64()},
    lambda found: {"panel": np.array(found[0]), "inset": found[1]},
    lambda row: (tuple(row["panel"].tolist()), row["inset"]),
)

LANE_EMBEDDINGS_TABLE: AnalysisTable[LaneEmbedding] = AnalysisTable(
    EMBEDDINGS_TABLE,
    1,
    EMBEDDING_COLUMNS,
    vars,
    lambda row: LaneEmbedding(**{name: row[name] for name in EMBEDDING_COLUMNS}),
)

MISHAPS_TABLE: AnalysisTable[dict[str, float]] = AnalysisTable(
    "mishaps",
    1,
    dict.fromkeys(CONVERSION_ERROR_NAMES, pa.float64()),
    dict,
    lambda row: {name: row[name] for name in CONVERSION_ERROR_NAMES},
)

PHOTO_DISTANCES_TABLE: AnalysisTable[float] = AnalysisTable(
    "photo_distances",
    1,
    {"distance": pa.float64()},
    lambda distance: {"distance": distance},
    lambda row: row["distance"],
)


def _encode_overlays(overlays: ShotOverlays) -> Row:
    return {
        name: np.array([(*astuple(each.box), each.t0_s, each.t1_s) for each in found], np.float64)
        for name, found in overlays._asdict().items()
    }


def _decode_overlays(row: Row) -> ShotOverlays:
    kinds = (row[name].reshape(-1, 6).tolist() for name in ShotOverlays._fields)
    return ShotOverlays(*([TimedBox(Box(*each[:4]), *each[4:]) for each in found] for found in kinds))


OVERLAYS_TABLE: AnalysisTable[ShotOverlays] = AnalysisTable(
    "overlays", 3, dict.fromkeys(ShotOverlays._fields, _DOUBLES), _encode_overlays, _decode_overlays
)
EMBLEMS_TABLE = replace(OVERLAYS_TABLE, name="emblems", revision=1)
WATERMARKS_TABLE = replace(OVERLAYS_TABLE, name="watermarks", revision=1)
SILHOUETTES_TABLE = replace(OVERLAYS_TABLE, name="silhouettes", revision=1)
PATCHES_TABLE = replace(OVERLAYS_TABLE, name="patches", revision=1)


def _encode_sightings(seen: Sightings) -> Row:
    record = seen.record
    return {
        **vars(seen),
        **{name: getattr(record, name) for name in ("points", "blendshapes", "pose", "width", "height")},
        "colours": np.nan_to_num(seen.colours).astype(np.uint8),
        "cuts": np.array(seen.cuts, np.int64),
        "hash_looks": np.array([*seen.hashes], np.int64),
        "hashes": np.array([*seen.hashes.values()], np.uint64),
        "embedded": np.array([*seen.embeddings], np.int64),
        "embeddings": np.array([*seen.embeddings.values()], np.float32),
    }


def _decode_sightings(row: Row) -> Sightings:
    count = len(row["times_s"])
    points = row["points"].reshape(count, POINTS, 3)
    pose = row["pose"].reshape(count, 4, 4)
    found = np.asarray(np.isfinite(pose).all(axis=(1, 2)))
    record = LandmarkRecord(points, row["blendshapes"].reshape(count, -1), pose, found, row["width"], row["height"])
    colours = row["colours"].reshape(count, -1, 3).astype(np.float16)
    colours[np.isnan(points[:, 0, 0])] = np.nan
    embedded = row["embedded"].tolist()
    return Sightings(
        **{name: row[name] for name in ("times_s", "jumped", "change", "face_change", "sharpness", "mixed")},
        record=record,
        rigid=row["rigid"].reshape(count, -1, 3),
        views=row["views"].reshape(count, *VIEW_SHAPE),
        colours=colours,
        cuts=row["cuts"].tolist(),
        hashes=dict(zip(row["hash_looks"].tolist(), row["hashes"].tolist(), strict=True)),
        embeddings=dict(zip(embedded, row["embeddings"].reshape(len(embedded), -1), strict=True)) if embedded else {},
    )


def _round_sightings(seen: Sightings) -> Sightings:
    record, points = seen.record, seen.record.points
    if record.found.any():
        side = min(np.ptp(points[..., axis], axis=1)[record.found].min() for axis in (0, 1))
        points = round_to(points, 2.0 ** (math.frexp(side / _STEPS_IN_FACE)[1] - 1))
    record = replace(record, points=points, blendshapes=round_to(record.blendshapes, _BLENDSHAPE_STEP))
    return replace(seen, record=record, rigid=round_to(seen.rigid, _RIGID_STEP_CM))


TRACKS_TABLE: AnalysisTable[Sightings] = AnalysisTable(
    "tracks",
    1,
    {
        "times_s": _DOUBLES,
        **_SIZE,
        **dict.fromkeys(("points", "blendshapes", "pose", "rigid"), _FLOATS),
        **dict.fromkeys(("change", "face_change", "sharpness"), _DOUBLES),
        **dict.fromkeys(("views", "colours"), _BYTES),
        **dict.fromkeys(("jumped", "mixed"), _FLAGS),
        "cuts": _INTS,
        "hash_looks": _INTS,
        "hashes": pa.list_(pa.uint64()),
        "embedded": _INTS,
        "embeddings": _FLOATS,
    },
    _encode_sightings,
    _decode_sightings,
    {"points": (0, 1), "colours": (0, 2), **dict.fromkeys(("blendshapes", "rigid", "views"), (0,))},
    _round_sightings,
)
