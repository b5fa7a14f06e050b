"""Choose and read the thumbnails of kept samples at the top of the audit page.

The thumbnails are read from the dataset's tars, so they need neither the source videos nor an export. Samples are
identified by their ledger row.
"""

import base64
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.stills import encode_thumbnail
from faceloom.shards.contents.batches import locate_rows_in_batch
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, ROW_COLUMN
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError
from faceloom.shards.side_tables.people_of_samples import read_matching_face_tracks

PICTURES = 10
"""The maximum number of thumbnails in the gallery."""
_MAX_CANDIDATES = 200
"""The number of samples that are drawn at random, and among which the gallery is then chosen."""
_COLUMNS = (ROW_COLUMN, BLOCK_COLUMN, "clip_id", "dataset", "source_key", "lane", "track")


class SampleGallery:
    """Chooses random samples for the gallery, preferring people and source videos that it does not show yet.

    Pass every batch of the ledger to :meth:`collect_candidates`, and then call :meth:`look_up_people` and
    :meth:`choose_rows`.

    Args:
        is_eligible: For each ledger row, whether it is a sample that may be shown, ``[N]``.

    Attributes:
        candidates: The sorted row numbers of the samples that were drawn at random.
    """

    def __init__(self, is_eligible: npt.NDArray[np.bool_]) -> None:
        rows = np.flatnonzero(is_eligible)
        self._shuffled_candidates = np.random.default_rng(0).choice(
            rows, min(len(rows), _MAX_CANDIDATES), replace=False
        )
        self.candidates = np.sort(self._shuffled_candidates)
        self._rows: dict[int, dict[str, Any]] = {}
        self._people: dict[str | None, str] = {}

    def collect_candidates(self, batch: pa.Table) -> None:
        """Store the rows of the candidates that lie in this batch of the ledger."""
        if len(indices := locate_rows_in_batch(batch, self.candidates)):
            candidate_rows = batch.select([name for name in _COLUMNS if name in batch.column_names]).take(indices)
            self._rows |= {row[ROW_COLUMN]: row for row in candidate_rows.to_pylist()}

    def look_up_people(self, dataset: Path) -> None:
        """Look up which person each collected candidate shows.

        Where that is unknown, each face track number of a source video is treated as one person.
        """
        tracks = pa.array([row["track"] for row in self._rows.values() if row.get("track")], pa.string())
        face_tracks = read_matching_face_tracks(dataset, "track", tracks, ["track", "person"]).to_pylist()
        self._people = {face_track["track"]: face_track["person"] for face_track in face_tracks}

    def choose_rows(self) -> list[dict[str, Any]]:
        """Return up to :data:`PICTURES` ledger rows for the gallery, in ledger order. All batches must have been
        collected.
        """
        # Rank each candidate by how many earlier candidates show the same person, and then the same source.
        occurrences: Counter[object] = Counter()
        repeats: dict[int, tuple[int, int]] = {}
        for row_number in self._shuffled_candidates.tolist():
            row = self._rows[row_number]
            source = row["dataset"], row["source_key"]
            person = self._people.get(row.get("track")) or (*source, row.get("lane"))
            repeats[row_number] = occurrences[person], occurrences[source]
            occurrences.update([person, source])
        return [self._rows[row_number] for row_number in sorted(sorted(repeats, key=repeats.__getitem__)[:PICTURES])]


def read_sample_thumbnail(fields: SampleFieldReader, row: Mapping[str, Any]) -> dict[str, Any]:
    """Return a gallery entry with the reference frame of the sample in a ledger row, as a base64 JPEG.

    If the frame cannot be read, the entry's ``picture`` is None and its ``note`` says why.
    """
    entry = {"sample": row["clip_id"], "picture": None, "note": ""}
    index = index_path(fields.dataset, row[BLOCK_COLUMN])
    tar = tar_path(fields.dataset, row[BLOCK_COLUMN])
    try:
        jpeg = fields.read(row[BLOCK_COLUMN], row["clip_id"], "reference.jpg")
        frame = cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_COLOR) if jpeg else None
    except KeyError:
        return entry | {"note": f"{index} lists no reference frame of this sample"}
    except (DamageError, OSError, cv2.error) as error:
        return entry | {"note": str(error)}
    if frame is None:
        return entry | {"note": f"{tar}: the reference frame of this sample is not a valid JPEG"}
    return entry | {
        "picture": base64.b64encode(encode_thumbnail(cv2.cvtColor(frame, cv2.COLOR_BGR2RGB))).decode("ascii")
    }
