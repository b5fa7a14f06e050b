"""Define how the analysis results that come from frames are stored as Arrow tables.

Each table has functions that convert a result to a row and back. A *compact* store also rounds some results and
compresses their arrays. docs/reference/analysis.md describes the columns.

The arguments of :class:`AnalysisTable` are the table's name, its revision, its columns, the encoder and the decoder.
Two more may follow for a compact store: the columns to compress, each with the axes along which its values are similar,
and a function that rounds the result. Arrays are stored flat, so the decoders restore their shapes.
"""

import math
from dataclasses import astuple, replace

import numpy as np
import pyarrow as pa

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.embeddings import FaceTrackEmbedding
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisTable
from faceloom.curation.analysis.store.packing import round_to
from faceloom.curation.analysis.track import Sightings
from faceloom.curation.character.continuity import VIEW_SHAPE
from faceloom.curation.frames.changes import FrameChanges
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.overlays import ShotOverlays
from faceloom.curation.quality.mishaps import CONVERSION_ERROR_NAMES
from faceloom.curation.shots.steps import FLOW, NUM_MAP_CHANNELS, FrameStepMaps
from faceloom.landmarks.landmarker import Box, Face, FittedDetection, Region
from faceloom.landmarks.mediapipe.face_networks import Detection
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.record_types import Row
from faceloom.shards.side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE
from faceloom.video.probe import Probe

_FLAGS = pa.list_(pa.bool_())
_BYTES = pa.list_(pa.uint8())
_INTS = pa.list_(pa.int64())
_FLOATS = pa.list_(pa.float32())
_DOUBLES = pa.list_(pa.float64())
_SIZE = {"width": pa.int32(), "height": pa.int32()}
_MIN_STEPS_PER_FACE = 1024
"""Rounded landmarks keep at least this many steps across the face. The mesh is fitted to an image of only 256 px."""
_BLENDSHAPE_STEP = 2.0**-12
"""The rounding step of blendshape scores."""
_RIGID_STEP_CM = 2.0**-10
"""The rounding step of the face points that no expression moves."""
_FLOW_STEP = 2.0**-10
"""The rounding step of optical flow, in grid cells."""
_LEVEL_STEP = 2.0**-5
"""The rounding step of the maps that are measured in grey levels."""


def _encode_segment(source_and_segment: tuple[str, SourceSegment]) -> Row:
    """Convert a segment, and the checksum of its source, to a row."""
    source, segment = source_and_segment
    probed = segment.probed
    return {
        "source": source,
        "width": probed.width,
        "height": probed.height,
        "has_audio": probed.has_audio,
        "zero_s": float(probed.pts_s[0]),
        "statistics": sorted(segment.statistics.items()),
        **vars(segment.sampling),
    }


def _decode_segment(row: Row) -> tuple[str, SourceSegment]:
    """Restore a source's checksum and a segment, whose probe has no path and only the time of the file's first frame."""
    # The rotation, codec, pixel format and ``timed`` flag are not stored, and get placeholders.
    probed = Probe("", row["width"], row["height"], 0, np.array([row["zero_s"]]), "", "gray", row["has_audio"], True)
    sampling = Sampling(row["indices"], row["times_s"], row["fps"], row["duration_s"])
    return row["source"], SourceSegment(probed, sampling, dict(row["statistics"]))


SEGMENTS: AnalysisTable[tuple[str, SourceSegment]] = AnalysisTable(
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
    _encode_segment,
    _decode_segment,
)
"""Each segment of a video, with the checksum that identifies its source. The stored table is named ``parts``."""

SHOTS_TABLE: AnalysisTable[list[tuple[int, int]]] = AnalysisTable(
    "shots",
    1,
    {"spans": _INTS},
    lambda spans: {"spans": np.array(spans)},
    lambda row: [(start, stop) for start, stop in row["spans"].reshape(-1, 2).tolist()],
)
"""The shots of a segment, as ``(start, stop)`` spans of its sampled frames."""

DAMAGE_TABLE: AnalysisTable[list[tuple[float, float]]] = AnalysisTable(
    "damage",
    1,
    {"spans_s": _DOUBLES},
    lambda spans: {"spans_s": np.array(spans, np.float64)},
    lambda row: [(start_s, stop_s) for start_s, stop_s in row["spans_s"].reshape(-1, 2).tolist()],
)
"""The damaged time spans of a video, in seconds on the file's clock."""


def _encode_changes(changes: FrameChanges) -> Row:
    """Convert the frame-to-frame changes of a segment to a row."""
    width, height = changes.size
    _, rows, columns = changes.change.shape
    return {**vars(changes), "width": width, "height": height, "rows": rows, "columns": columns}


def _decode_changes(row: Row) -> FrameChanges:
    """Restore the frame-to-frame changes of a segment from a row."""
    change, surprise = (row[name].reshape(-1, row["rows"], row["columns"]) for name in ("change", "surprise"))
    return FrameChanges(row["times_s"], (row["width"], row["height"]), change, surprise)


CHANGES_TABLE: AnalysisTable[FrameChanges] = AnalysisTable(
    "changes",
    1,
    {"times_s": _DOUBLES, **_SIZE, "rows": pa.int32(), "columns": pa.int32(), "change": _BYTES, "surprise": _BYTES},
    _encode_changes,
    _decode_changes,
    {"change": (), "surprise": ()},
)
"""How much each cell of a coarse grid changes, for every source frame of a segment."""


def _encode_steps(steps: FrameStepMaps) -> Row:
    """Convert the flow and change maps of suspected edits to a row."""
    rows, columns = steps.maps.shape[2:]
    return {**vars(steps), "rows": rows, "columns": columns, "maps": steps.maps.astype(np.float32)}


def _decode_steps(row: Row) -> FrameStepMaps:
    """Restore the flow and change maps of suspected edits from a row."""
    maps = row["maps"].reshape(-1, NUM_MAP_CHANNELS, row["rows"], row["columns"]).astype(np.float16)
    return FrameStepMaps(row["times_s"], maps, row["suspects"].reshape(-1, 3), row["keys"])


def _round_steps(steps: FrameStepMaps) -> FrameStepMaps:
    """Round the flow and change maps of suspected edits for a compact store."""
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
"""Optical flow and change maps for the *steps*, or pairs of consecutive source frames, that may be edits."""

_FACE_TYPE = pa.struct(
    {
        "box": _DOUBLES,
        "score": pa.float64(),
        "enlarged": pa.bool_(),
        "region": _INTS,
        "detection": _DOUBLES,
        "beside": pa.list_(_DOUBLES),
    }
)
"""The Arrow type of a census face, without its landmarks and blendshapes.

``beside`` holds the boxes of the other people's bodies next to the face. It is null if they were not searched for.
"""


def _encode_census(census_frames: CensusFrames) -> Row:
    """Convert census detections to a row.

    The faces of all frames form one list, and ``counts`` says how many each frame has.
    """

    def encode_face(face: Face) -> Row:
        # ``sighting`` is the raw detection behind the landmarks, which tracking may reuse in the next frame. It is
        # stored as the searched ``region`` and nine numbers: the score, two corners and two eyes.
        sighting = face.sighting
        silhouettes = (census_frames.silhouettes or {}).get(id(face))
        detection = sighting and sighting.detection
        return {
            "box": astuple(face.box),
            "score": face.score,
            "enlarged": face.enlarged,
            "region": sighting and sighting.region,
            "detection": detection and [detection.score, *detection.corners.ravel(), *detection.eyes.ravel()],
            "beside": None if silhouettes is None else [*map(astuple, silhouettes)],
        }

    faces = [face for frame_faces in census_frames.faces for face in frame_faces]
    return {
        "times_s": census_frames.times_s,
        "width": census_frames.size[0],
        "height": census_frames.size[1],
        "content": np.array(census_frames.content),
        "silhouettes": census_frames.silhouettes is not None,
        "counts": np.array([*map(len, census_frames.faces)]),
        "faces": [*map(encode_face, faces)],
        "points": np.array([face.points for face in faces], np.float32),
        "blendshapes": np.array([face.blendshapes for face in faces], np.float32),
    }


def _decode_census(row: Row) -> CensusFrames:
    """Restore census detections from a row."""
    faces = []
    silhouettes_by_face = {}
    all_points = row["points"].reshape(-1, POINTS, 3)
    all_blendshapes = row["blendshapes"].reshape(-1, BLENDSHAPES)
    for entry, points, blendshapes in zip(row["faces"], all_points, all_blendshapes, strict=True):
        box = Box(*entry["box"])
        sighting = None
        if entry["region"] is not None:
            score, *coordinates = entry["detection"]
            sighting = FittedDetection(
                tuple(entry["region"]), Detection(score, *np.reshape(coordinates, (2, 2, 2))), box
            )
        faces.append(Face(points, blendshapes, box, entry["score"], entry["enlarged"], sighting))
        if entry["beside"] is not None:
            silhouettes_by_face[id(faces[-1])] = [Box(*corners) for corners in entry["beside"]]
    remaining_faces = iter(faces)
    faces_by_frame = [[next(remaining_faces) for _ in range(count)] for count in row["counts"]]
    size = (row["width"], row["height"])
    content = tuple(row["content"].tolist())
    return CensusFrames(
        row["times_s"], faces_by_frame, size, content, silhouettes_by_face if row["silhouettes"] else None
    )


CENSUS_TABLE: AnalysisTable[CensusFrames] = AnalysisTable(
    "census",
    1,
    {
        "times_s": _DOUBLES,
        **_SIZE,
        "content": _INTS,
        "silhouettes": pa.bool_(),
        "counts": _INTS,
        "faces": pa.list_(_FACE_TYPE),
        "points": _FLOATS,
        "blendshapes": _FLOATS,
    },
    _encode_census,
    _decode_census,
    {"points": (0, 1)},
)
"""The census detections of a shot.

They are never rounded. Tracks and embeddings start from their points, so rounding would make those of an exact analysis
impossible to reuse.
"""

LOOKS_TABLE = replace(CENSUS_TABLE, name="looks")
"""The sparse detections in a segment that was skipped because they show no usable face."""

SKIPPED_SPANS_TABLE = replace(SHOTS_TABLE, name="skipped")
"""The spans of a video that were skipped, as ``(start, stop)`` spans of its sampled frames. There may be none."""

PANELS_TABLE: AnalysisTable[tuple[Region, float]] = AnalysisTable(
    "panels",
    1,
    {"panel": _INTS, "inset": pa.float64()},
    lambda panel_and_inset: {"panel": np.array(panel_and_inset[0]), "inset": panel_and_inset[1]},
    lambda row: (tuple(row["panel"].tolist()), row["inset"]),
)
"""The panel around one person in a shot, and the statistic ``inset``: the evidence for a picture-in-picture."""

FACE_TRACK_EMBEDDINGS_TABLE: AnalysisTable[FaceTrackEmbedding] = AnalysisTable(
    EMBEDDINGS_TABLE,
    1,
    EMBEDDING_COLUMNS,
    vars,
    lambda row: FaceTrackEmbedding(**{name: row[name] for name in EMBEDDING_COLUMNS}),
)
"""The face recognition embedding of a face track."""

MISHAPS_TABLE: AnalysisTable[dict[str, float]] = AnalysisTable(
    "mishaps",
    1,
    dict.fromkeys(CONVERSION_ERROR_NAMES, pa.float64()),
    dict,
    lambda row: {name: row[name] for name in CONVERSION_ERROR_NAMES},
)
"""The statistics of a shot's conversion errors: whether it lies on its side, or has red and blue swapped."""

PHOTO_DISTANCES_TABLE: AnalysisTable[float] = AnalysisTable(
    "photo_distances",
    1,
    {"distance": pa.float64()},
    lambda distance: {"distance": distance},
    lambda row: row["distance"],
)
"""The embedding distance between a face track and the nearest reference photo of the wanted person."""


def _encode_overlays(overlays: ShotOverlays) -> Row:
    """Convert overlays to a row, with six numbers for each: its box, and its first and last time."""
    return {
        name: np.array([(*astuple(overlay.box), overlay.t0_s, overlay.t1_s) for overlay in timed_boxes], np.float64)
        for name, timed_boxes in overlays._asdict().items()
    }


def _decode_overlays(row: Row) -> ShotOverlays:
    """Restore the sure and the doubtful overlays from a row."""
    rows_by_kind = (row[name].reshape(-1, 6).tolist() for name in ShotOverlays._fields)
    return ShotOverlays(*([TimedBox(Box(*values[:4]), *values[4:]) for values in rows] for rows in rows_by_kind))


OVERLAYS_TABLE: AnalysisTable[ShotOverlays] = AnalysisTable(
    "overlays", 3, dict.fromkeys(ShotOverlays._fields, _DOUBLES), _encode_overlays, _decode_overlays
)
"""The captions and other overlays of a shot, or of one of its panels."""
EMBLEMS_TABLE = replace(OVERLAYS_TABLE, name="emblems", revision=1)
"""The logos in the corners of a segment."""
WATERMARKS_TABLE = replace(OVERLAYS_TABLE, name="watermarks", revision=1)
"""The translucent lettering on the faces of a shot."""
SILHOUETTES_TABLE = replace(OVERLAYS_TABLE, name="silhouettes", revision=1)
"""The bodies of other people in one person's panel. They are stored in the format of overlays."""
PATCHES_TABLE = replace(OVERLAYS_TABLE, name="patches", revision=1)
"""The overlays that ``overlays.probe`` finds in one candidate crop."""


def _encode_sightings(sightings: Sightings) -> Row:
    """Convert the per-frame results of tracking one face to a row."""
    record = sightings.record

    # ``hashes`` and ``embeddings`` are dictionaries. Their keys go into the columns ``hash_looks`` (time intervals) and
    # ``embedded`` (frames).
    return {
        **vars(sightings),
        **{name: getattr(record, name) for name in ("points", "blendshapes", "pose", "width", "height")},
        "colours": np.nan_to_num(sightings.colours).astype(np.uint8),
        "cuts": np.array(sightings.cuts, np.int64),
        "hash_looks": np.array([*sightings.hashes], np.int64),
        "hashes": np.array([*sightings.hashes.values()], np.uint64),
        "embedded": np.array([*sightings.embeddings], np.int64),
        "embeddings": np.array([*sightings.embeddings.values()], np.float32),
    }


def _decode_sightings(row: Row) -> Sightings:
    """Restore the per-frame results of tracking one face from a row."""
    num_frames = len(row["times_s"])
    points = row["points"].reshape(num_frames, POINTS, 3)
    pose = row["pose"].reshape(num_frames, 4, 4)
    face_found = np.asarray(np.isfinite(pose).all(axis=(1, 2)))
    record = LandmarkRecord(
        points, row["blendshapes"].reshape(num_frames, -1), pose, face_found, row["width"], row["height"]
    )
    colours = row["colours"].reshape(num_frames, -1, 3).astype(np.float16)

    # Colours are stored as bytes, so their NaNs must be restored from the landmarks.
    colours[np.isnan(points[:, 0, 0])] = np.nan
    embedded_frames = row["embedded"].tolist()
    return Sightings(
        **{name: row[name] for name in ("times_s", "jumped", "change", "face_change", "sharpness", "mixed")},
        record=record,
        rigid=row["rigid"].reshape(num_frames, -1, 3),
        views=row["views"].reshape(num_frames, *VIEW_SHAPE),
        colours=colours,
        cuts=row["cuts"].tolist(),
        hashes=dict(zip(row["hash_looks"].tolist(), row["hashes"].tolist(), strict=True)),
        embeddings=dict(zip(embedded_frames, row["embeddings"].reshape(len(embedded_frames), -1), strict=True))
        if embedded_frames
        else {},
    )


def round_track_points(points: np.ndarray) -> np.ndarray:
    """Round the landmarks ``[T, 478, 3]`` of a tracked face for a compact store. Frames without a face are NaN."""
    has_face = np.isfinite(points).all(axis=(1, 2))
    if not has_face.any():
        return points

    # Use the largest power of two that leaves enough steps across the face where it is smallest.
    min_face_side = min(np.ptp(points[..., axis], axis=1)[has_face].min() for axis in (0, 1))
    return round_to(points, 2.0 ** (math.frexp(min_face_side / _MIN_STEPS_PER_FACE)[1] - 1))


def _round_sightings(sightings: Sightings) -> Sightings:
    """Round the landmarks, blendshapes and rigid points of a tracked face for a compact store."""
    record = sightings.record
    points = round_track_points(record.points)
    record = replace(record, points=points, blendshapes=round_to(record.blendshapes, _BLENDSHAPE_STEP))
    return replace(sightings, record=record, rigid=round_to(sightings.rigid, _RIGID_STEP_CM))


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
"""The per-frame results of tracking one face through one shot."""
