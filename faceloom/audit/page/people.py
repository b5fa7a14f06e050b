"""Build the audit page's gallery of people: those with the most footage, each with a portrait, times and source videos.

A *person* is the set of face tracks that show the same face.
"""

import base64
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.stills import encode_square
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.format.source_identity import SourceNames
from faceloom.shards.index import DamageError
from faceloom.shards.query.scratch_sql import ScratchDatabase
from faceloom.shards.query.traits import LedgerSamples
from faceloom.shards.side_tables.people_of_samples import has_people, iter_people_batches
from faceloom.storage.whole_files import map_blocks

MAX_GALLERY_PEOPLE = 300
"""The maximum number of people in the gallery."""
_MAX_LISTED_SOURCES = 3
"""The number of source videos that are named for a person."""
_PORTRAIT_PX = 128
"""The side of a square portrait."""
_JPEG_QUALITY = 75
_PORTRAIT_FACE_RATIO = 1.5
"""The side of a portrait that is cropped from a frame, as a multiple of the longer side of the face box."""
_HIDDEN_FACE_RULES = ("face_lost", "cover_on_face", "occluded", "hand")
"""The rules whose rejected stretches make poor portraits."""
_FACE_TRACK_COLUMNS = ["person", "person_name", "track", "source_key", "dataset", "t0_s", "t1_s", "chosen"]
"""The columns that are read from the dataset's table of people, which has one row per face track. ``chosen`` is False
if the face track's samples must reach no export and no training run.
"""

# Each join or grouping has its own statement, because two in one statement would have to share the memory.
_TOTALS_SQL = """
CREATE TABLE kept AS SELECT person, clip_id, part, seconds, worth FROM pictured JOIN lanes USING (track);
CREATE TABLE times AS
    SELECT person, 0 AS kept_s, t1_s - t0_s AS seen_s, 0 AS samples FROM lanes
    UNION ALL SELECT person, seconds, 0, 1 FROM kept;
CREATE TABLE totals AS
    SELECT person, sum(kept_s) AS kept_s, sum(seen_s) AS seen_s, sum(samples)::BIGINT AS samples FROM times GROUP BY 1;
CREATE TABLE shown AS SELECT * FROM totals ORDER BY round(kept_s, 3) DESC, round(seen_s, 3) DESC, person LIMIT {};
CREATE TABLE their_lanes AS SELECT * FROM lanes SEMI JOIN shown USING (person);
CREATE TABLE their_sources AS
    SELECT person, dataset, source_key, sum(t1_s - t0_s) AS seconds FROM their_lanes GROUP BY 1, 2, 3;
"""
"""Computes each person's totals from the tables ``pictured`` (one row per sample) and ``lanes`` (one row per face
track), and puts the people with the most time into ``shown``. The placeholder is their maximum number. ``worth`` is a
sample's score as a portrait, ``kept_s`` the duration of a person's samples, and ``seen_s`` that of their face tracks.
"""
_PERSON_QUERIES = (
    "SELECT * FROM shown ORDER BY round(kept_s, 3) DESC, round(seen_s, 3) DESC, person",
    "SELECT person, min(person_name) AS name, bool_or(chosen) AS chosen FROM their_lanes GROUP BY 1",
    "SELECT person, count(*) AS sources FROM their_sources GROUP BY 1",
    "SELECT person, list({'dataset': dataset, 'source_key': source_key} ORDER BY place) AS mostly_in FROM ("  # noqa: S608
    "SELECT *, row_number() OVER (PARTITION BY person ORDER BY seconds DESC, source_key, dataset) AS place "
    f"FROM their_sources) WHERE place <= {_MAX_LISTED_SOURCES} GROUP BY 1",
    "SELECT person, arg_max({'clip_id': clip_id, 'part': part}, (worth, clip_id)) AS best "
    "FROM kept SEMI JOIN shown USING (person) GROUP BY 1",
)
"""Queries that each return some fields of the people in the gallery. The first one sets their order."""


class PeopleGalleryBuilder:
    """Builds the gallery of people from batches of the ledger.

    The times are summed in a scratch database, so that memory use does not grow with the number of people.
    """

    def __init__(self, dataset: Path, scratch: ScratchDatabase) -> None:
        self._dataset = dataset
        self._scratch = scratch
        self._has_people = has_people(dataset)

    def add(self, batch: pa.Table, samples: LedgerSamples) -> None:
        """Record the samples of one batch of the ledger. ``samples`` describes the kept rows of ``batch``, in order."""
        if not self._has_people:
            return
        ids = samples.rows["clip_id"]
        height_px, yaw_deg = (
            np.nan_to_num(samples.rows[name].to_numpy()) for name in ("face_height_px", "yaw_p95_deg")
        )
        # The best portrait is the most frontal face among those that are large enough.
        portrait_scores = np.minimum(height_px, _PORTRAIT_PX) * np.cos(np.radians(yaw_deg))
        blocks = batch[BLOCK_COLUMN].filter(pc.equal(batch["outcome"], "kept"))
        columns = {
            "track": samples.track,
            "clip_id": ids,
            "part": blocks,
            "seconds": samples.seconds,
            "worth": portrait_scores,
        }
        self._scratch.append("pictured", pa.table(columns))

    def finish(self, field_reader: SampleFieldReader) -> dict[str, Any] | None:
        """Return the gallery as JSON data, or None if the dataset's people have not been identified.

        At least one batch must have been added. ``people`` counts everybody, ``with_samples`` counts those who have a
        sample, and ``shown`` has an entry for each person in the gallery. An entry's ``picture`` is a base64 JPEG, or
        None. Pass the result to :func:`name_main_sources`.
        """
        if not self._has_people:
            return None
        scratch = self._scratch

        # The face tracks of videos that were processed again or removed from the input list stay in the table of
        # people, but no longer count. Their `clip_id` is read only if there are any such videos.
        replaced = read_replaced(self._dataset)
        for face_tracks in iter_people_batches(self._dataset, [*_FACE_TRACK_COLUMNS, *["clip_id"] * bool(replaced)]):
            scratch.append("lanes", replaced.drop_replaced(face_tracks).select(_FACE_TRACK_COLUMNS))
        scratch.run(_TOTALS_SQL.format(MAX_GALLERY_PEOPLE))
        (counts,) = scratch.select("SELECT count(*) AS people, count(nullif(samples, 0)) AS with_samples FROM totals")

        entries: dict[str, dict[str, Any]] = {}
        for query in _PERSON_QUERIES:
            for row in (row for table in scratch.select(query) for row in table.to_pylist()):
                entries.setdefault(row["person"], {}).update(row)

        faces = _read_faces(field_reader, [entry["best"] for entry in entries.values() if "best" in entry])
        for entry in entries.values():
            best_sample = entry.pop("best", None)
            entry["picture"] = best_sample and faces[best_sample["clip_id"]]
            entry |= {name: round(entry[name], 3) for name in ("kept_s", "seen_s")}
        return {**counts.to_pylist()[0], "shown": list(entries.values())}


def name_main_sources(people: Mapping[str, Any], source_names: SourceNames) -> None:
    """Replace the dataset and key of each source in a person's ``mostly_in`` by the name to print, in place.

    Args:
        people: The result of :meth:`PeopleGalleryBuilder.finish`.
    """
    for entry in people["shown"]:
        entry["mostly_in"] = list(map(source_names.format_row, entry["mostly_in"]))


def add_fallback_portraits(
    people: Mapping[str, Any], stretch_frames: Iterable[tuple[Mapping[str, Any], bytes]]
) -> None:
    """Give each person in the gallery who has no portrait one that is cropped from a timeline's frame.

    The timelines show these frames anyway, so this reveals nothing that they withhold.

    Args:
        people: The result of :meth:`PeopleGalleryBuilder.finish`, which is modified in place.
        stretch_frames: Pairs of a stretch and the JPEG of a frame in it. A stretch's ``face`` is the box
            ``(x0, y0, x1, y1)`` as fractions of the frame, or None if the frame does not show the face. ``is_located``
            is False if that is only the face track's median box.
    """
    entries_without_picture = {entry["person"]: entry for entry in people["shown"] if not entry["picture"]}
    candidates = [
        (row, jpeg) for row, jpeg in stretch_frames if row["person"] in entries_without_picture and row["face"]
    ]

    # Each person's last candidate wins. It has the tallest face, preferably one that was located in this very frame, and
    # from a stretch in which the face was neither lost nor covered.
    def rank(stretch: Mapping[str, Any]) -> tuple[bool, bool, float]:
        return stretch["is_located"], stretch["rule"] not in _HIDDEN_FACE_RULES, stretch["face"][3] - stretch["face"][1]

    candidates.sort(key=lambda candidate: rank(candidate[0]))
    for person, (face, jpeg) in {row["person"]: (row["face"], jpeg) for row, jpeg in candidates}.items():
        frame = _decode_jpeg(jpeg)
        assert frame is not None  # The page has encoded this JPEG itself.
        top_left, bottom_right = np.reshape(face, (2, 2)) * frame.shape[1::-1]
        side = max(1, round(_PORTRAIT_FACE_RATIO * max(bottom_right - top_left)))
        entries_without_picture[person]["picture"] = _encode_portrait(
            cv2.getRectSubPix(frame, (side, side), ((top_left + bottom_right) / 2).tolist())
        )


def _read_faces(field_reader: SampleFieldReader, samples: Iterable[Mapping[str, Any]]) -> dict[str, str | None]:
    """Return a base64 portrait for each sample by its id, or None where it cannot be read.

    Args:
        samples: The ``part`` and ``clip_id`` of each sample.
    """
    ids_by_block: dict[int, list[str]] = {}
    for sample in samples:
        ids_by_block.setdefault(sample["part"], []).append(sample["clip_id"])
    faces_by_block = map_blocks(
        field_reader.dataset,
        lambda block: [(clip_id, _read_aligned_face(field_reader, clip_id, block)) for clip_id in ids_by_block[block]],
        ids_by_block,
    )
    return dict(face for faces in faces_by_block for face in faces)


def _read_aligned_face(field_reader: SampleFieldReader, sample_id: str, block: int) -> str | None:
    """Return a sample's aligned face crop as a base64 portrait, or None if it cannot be read.

    The error is not reported here, because the gallery at the top of the page already explains unreadable samples.
    """
    try:
        face = _decode_jpeg(field_reader.read(block, sample_id, "face.jpg"))
    except KeyError, DamageError, OSError, cv2.error:
        return None
    return None if face is None else _encode_portrait(face)


def _decode_jpeg(jpeg: bytes) -> np.ndarray | None:
    """Decode a JPEG to a BGR image, or return None if it is invalid."""
    return cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_COLOR)


def _encode_portrait(square: np.ndarray) -> str:
    """Resize a square BGR image to the portrait size, and return it as a base64 JPEG."""
    return base64.b64encode(encode_square(square, _PORTRAIT_PX, _JPEG_QUALITY)).decode("ascii")
