"""The gallery of people: those with most time, each with a picture, their seconds and their sources."""

import base64
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page._fields import SampleFieldReader
from faceloom.shards._contents.clips import PART_COLUMN
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._selecting.scratch_sql import ScratchDatabase
from faceloom.shards._selecting.traits import LedgerSamples
from faceloom.shards._side_tables.people_of_samples import has_people, iter_people_batches
from faceloom.shards.index import DamageError
from faceloom.storage._whole_files import map_parts

MOST_PEOPLE = 300
_SOURCES = 3
_PICTURE_PX = 128
_QUALITY = 75
_AROUND = 1.5
"""The side of a picture from a frame, in sides of the face."""
_LANES = ["person", "person_name", "track", "source_key", "dataset", "t0_s", "t1_s", "chosen"]

# Two joins or groupings in one statement would share the memory.
_TOTALS = """
CREATE TABLE kept AS SELECT person, clip_id, part, seconds, worth FROM pictured JOIN lanes USING (track);
CREATE TABLE times AS
    SELECT person, 0 AS kept_s, t1_s - t0_s AS seen_s, 0 AS samples FROM lanes
    UNION ALL SELECT person, seconds, 0, 1 FROM kept;
CREATE TABLE totals AS
    SELECT person, sum(kept_s) AS kept_s, sum(seen_s) AS seen_s, sum(samples)::BIGINT AS samples FROM times GROUP BY 1;
CREATE TABLE shown AS SELECT * FROM totals ORDER BY round(kept_s, 3) DESC, round(seen_s, 3) DESC, person LIMIT {};
CREATE TABLE their_lanes AS SELECT * FROM lanes SEMI JOIN shown USING (person);
CREATE TABLE their_sources AS
    SELECT person, source_key, sum(t1_s - t0_s) AS seconds FROM their_lanes GROUP BY person, dataset, source_key;
"""
_ABOUT = (
    "SELECT * FROM shown ORDER BY round(kept_s, 3) DESC, round(seen_s, 3) DESC, person",
    "SELECT person, min(person_name) AS name, bool_or(chosen) AS chosen FROM their_lanes GROUP BY 1",
    "SELECT person, count(*) AS sources FROM their_sources GROUP BY 1",
    "SELECT person, list(source_key ORDER BY seconds DESC, source_key) AS mostly_in FROM (SELECT * FROM their_sources "  # noqa: S608
    f"QUALIFY row_number() OVER (PARTITION BY person ORDER BY seconds DESC, source_key) <= {_SOURCES}) GROUP BY 1",
    "SELECT person, arg_max({'clip_id': clip_id, 'part': part}, (worth, clip_id)) AS best "
    "FROM kept SEMI JOIN shown USING (person) GROUP BY 1",
)


class PeopleGalleryBuilder:
    """Adds up the time of each person in ``scratch``, so that memory does not grow with their number."""

    def __init__(self, dataset: Path, scratch: ScratchDatabase) -> None:
        self._dataset = dataset
        self._scratch = scratch
        self._known = has_people(dataset)

    def add(self, batch: pa.Table, samples: LedgerSamples) -> None:
        """Count the ``samples`` of a ``batch`` of the ledger."""
        if not self._known:
            return
        ids = samples.rows["clip_id"]
        height_px, yaw_deg = (np.nan_to_num(samples.rows[n].to_numpy()) for n in ("face_height_px", "yaw_p95_deg"))
        # The best picture is the most frontal one among those that are large enough.
        worth = np.minimum(height_px, _PICTURE_PX) * np.cos(np.radians(yaw_deg))
        part = batch[PART_COLUMN].filter(pc.equal(batch["outcome"], "kept"))
        columns = {"track": samples.track, "clip_id": ids, "part": part, "seconds": samples.seconds, "worth": worth}
        self._scratch.append("pictured", pa.table(columns))

    def finish(self, stored: SampleFieldReader) -> dict[str, Any] | None:
        """The gallery as JSON, after at least one batch; None if the dataset does not know its people."""
        if not self._known:
            return None
        scratch = self._scratch
        replaced = read_replaced(self._dataset)
        for lanes in iter_people_batches(self._dataset, [*_LANES, *["clip_id"] * bool(replaced)]):
            scratch.append("lanes", replaced.drop_replaced(lanes).select(_LANES))
        scratch.run(_TOTALS.format(MOST_PEOPLE))
        (counts,) = scratch.select("SELECT count(*) AS people, count(nullif(samples, 0)) AS with_samples FROM totals")
        shown: dict[str, dict[str, Any]] = {}
        for query in _ABOUT:
            for row in (row for table in scratch.select(query) for row in table.to_pylist()):
                shown.setdefault(row["person"], {}).update(row)
        faces = _read_faces(stored, [each["best"] for each in shown.values() if "best" in each])
        for person in shown.values():
            best = person.pop("best", None)
            person["picture"] = best and faces[best["clip_id"]]
            person |= {name: round(person[name], 3) for name in ("kept_s", "seen_s")}
        return {**counts.to_pylist()[0], "shown": list(shown.values())}


def add_fallback_portraits(people: Mapping[str, Any], framed: Iterable[tuple[Mapping[str, Any], bytes]]) -> None:
    """Give those in the gallery who lack a picture their largest face in the ``framed`` stretches, each with its JPEG.

    The timelines show these frames anyway, so nothing is shown that they withhold.
    """
    wanted = {each["person"]: each for each in people["shown"] if not each["picture"]}
    theirs = [(row, jpeg) for row, jpeg in framed if row["person"] in wanted and row["face"]]
    theirs.sort(key=lambda each: (each[0]["rule"] != "face_lost", each[0]["face"][3] - each[0]["face"][1]))
    for person, (face, jpeg) in {row["person"]: (row["face"], jpeg) for row, jpeg in theirs}.items():
        frame = _decoded(jpeg)
        assert frame is not None  # the page's own
        low, high = np.reshape(face, (2, 2)) * frame.shape[1::-1]
        side = max(1, round(_AROUND * max(high - low)))
        wanted[person]["picture"] = _small(cv2.getRectSubPix(frame, (side, side), ((low + high) / 2).tolist()))


def _read_faces(stored: SampleFieldReader, samples: Iterable[Mapping[str, Any]]) -> dict[str, str | None]:
    """The picture of each of the ``samples``, which have ``part`` and ``clip_id``, by that id."""
    ids: dict[int, list[str]] = {}
    for sample in samples:
        ids.setdefault(sample["part"], []).append(sample["clip_id"])
    parts = map_parts(
        stored.dataset, lambda part: [(each, _aligned_face(stored, each, part)) for each in ids[part]], ids
    )
    return dict(face for faces in parts for face in faces)


def _aligned_face(stored: SampleFieldReader, sample: str, part: int) -> str | None:
    """None if it cannot be read; the opening of the page says why."""
    try:
        face = _decoded(stored.read(part, sample, "face.jpg"))
    except (KeyError, DamageError, OSError, cv2.error):
        return None
    return None if face is None else _small(face)


def _decoded(jpeg: bytes) -> np.ndarray | None:
    return cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_COLOR)


def _small(square: np.ndarray) -> str:
    how = cv2.INTER_AREA if len(square) > _PICTURE_PX else cv2.INTER_CUBIC
    small = cv2.resize(square, (_PICTURE_PX, _PICTURE_PX), interpolation=how)
    return base64.b64encode(cv2.imencode(".jpg", small, [cv2.IMWRITE_JPEG_QUALITY, _QUALITY])[1].tobytes()).decode(
        "ascii"
    )
