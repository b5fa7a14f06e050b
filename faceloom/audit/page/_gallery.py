"""The pictures of kept samples that the page opens with. Those from the shards need no source and no export."""

import base64
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._stills import encode_thumbnail
from faceloom.shards._contents.batches import locate_rows_in_batch
from faceloom.shards._contents.clips import PART_COLUMN, ROW_COLUMN
from faceloom.shards._side_tables.people_of_samples import read_matching_lanes
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError

PICTURES = 10
_CANDIDATES = 200
_COLUMNS = (ROW_COLUMN, PART_COLUMN, "clip_id", "dataset", "source_key", "lane", "track")


class SampleGallery:
    """Chooses among the rows of a ledger that are ``kept[N]``: at random, but each source and person before any repeats."""

    def __init__(self, kept: npt.NDArray[np.bool_]) -> None:
        rows = np.flatnonzero(kept)
        self._drawn = np.random.default_rng(0).choice(rows, min(len(rows), _CANDIDATES), replace=False)
        self.candidates = np.sort(self._drawn)
        self._rows: dict[int, dict[str, Any]] = {}
        self._people: dict[str | None, str] = {}

    def collect_candidates(self, batch: pa.Table) -> None:
        """Note the candidates in the next batch."""
        if len(found := locate_rows_in_batch(batch, self.candidates)):
            taken = batch.select([name for name in _COLUMNS if name in batch.column_names]).take(found)
            self._rows |= {row[ROW_COLUMN]: row for row in taken.to_pylist()}

    def look_up_people(self, dataset: Path) -> None:
        """Learn whom the candidates show, after all batches were taken. Else a lane's number stands for a person."""
        tracks = pa.array([row["track"] for row in self._rows.values() if row.get("track")], pa.string())
        lanes = read_matching_lanes(dataset, "track", tracks, ["track", "person"]).to_pylist()
        self._people = {lane["track"]: lane["person"] for lane in lanes}

    def choose_rows(self) -> list[dict[str, Any]]:
        """Up to :data:`PICTURES` rows in the order of the ledger, after all batches were taken."""
        seen: Counter[object] = Counter()
        repeats: dict[int, tuple[int, int]] = {}
        for number in self._drawn.tolist():
            row = self._rows[number]
            source = row["dataset"], row["source_key"]
            person = self._people.get(row.get("track")) or (*source, row.get("lane"))
            repeats[number] = seen[person], seen[source]
            seen.update([person, source])
        return [self._rows[number] for number in sorted(sorted(repeats, key=repeats.__getitem__)[:PICTURES])]


def read_sample_thumbnail(fields: SampleFieldReader, row: Mapping[str, Any]) -> dict[str, Any]:
    """The reference frame of the sample of ``row``, as JSON. If it cannot be read, ``note`` says why."""
    made = {"source": row["source_key"], "sample": row["clip_id"], "picture": None, "note": ""}
    index = index_path(fields.dataset, row[PART_COLUMN])
    tar = tar_path(fields.dataset, row[PART_COLUMN])
    try:
        stored = fields.read(row[PART_COLUMN], row["clip_id"], "reference.jpg")
        frame = cv2.imdecode(np.frombuffer(stored, np.uint8), cv2.IMREAD_COLOR) if stored else None
    except KeyError:
        return made | {"note": f"{index} lists no reference frame of this sample"}
    except (DamageError, OSError, cv2.error) as error:
        return made | {"note": str(error)}
    if frame is None:
        return made | {"note": f"{tar}: the reference frame of this sample is not a valid JPEG"}
    return made | {
        "picture": base64.b64encode(encode_thumbnail(cv2.cvtColor(frame, cv2.COLOR_BGR2RGB))).decode("ascii")
    }
