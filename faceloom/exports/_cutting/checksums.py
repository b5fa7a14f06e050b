"""What the videos of a build's export were made of, and their checksums, so that a later build can copy them.

They lie with the dataset's analysis, one file for each part, because an export holds only what it always has. The part's
record does not list them, since they come later: a file is trusted only if it has the checksum that was stored with its key.
A clip appears only as a hash of its id, and counts only while the export's outcomes list it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.curation._analyse.store import hash_inputs
from faceloom.errors import UserError
from faceloom.exports._cutting.copying import REUSABLE_FILES_SCHEMA
from faceloom.exports._packing import contents
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports.cutting import Cut
from faceloom.exports.outcomes import _open_fragments, is_set_aside
from faceloom.exports.plan import read_record
from faceloom.exports.targets import ASIDE
from faceloom.shards._side_tables.analysis import EXPORT_TABLE, list_analysed_parts, record_path, table_path
from faceloom.storage._whole_files import map_parts, parquet_source, remove_temporaries, write_table

_SCHEMA = pa.schema(dict.fromkeys(("clip", "key", "part", "sha256"), pa.string()))
_UNREADABLE = UserError, OSError, KeyError, ValueError, pa.ArrowException


@dataclass(frozen=True)
class ExportChecksums:
    """Those that an export of ``dataset`` leaves there, and the files of an ``earlier`` export that it may copy."""

    dataset: Path
    earlier: pa.Table

    @classmethod
    def load(cls, dataset: Path, exports: Mapping[Path, Path] | None = None) -> "ExportChecksums":
        """``exports`` are the earlier ones, by their datasets. What cannot be read of them is left out."""
        parts = [table for each in (exports or {}).items() for table in _files(*each)]
        return cls(
            dataset, pa.concat_tables([REUSABLE_FILES_SCHEMA.empty_table(), *parts]).sort_by("key").combine_chunks()
        )

    def remove_unfinished_writes(self) -> None:
        """Delete what a killed export has left among the checksums."""
        remove_temporaries(table_path(self.dataset, EXPORT_TABLE, 0).parent)

    def write(self, part: int, cuts: Sequence[Cut], listed: Sequence[str] = ()) -> None:
        """Store those of one part, if it has an analysis. The other clips that its fragment has ``listed`` keep theirs."""
        if read_bytes_if_exists(record_path(self.dataset, part)) is None:
            return
        rows = [
            {"clip": hash_inputs(cut.clip.clip_id), "key": cut._written.key, "part": name, "sha256": sha256}
            for cut in cuts
            if cut._written is not None
            for name, sha256 in sorted(cut._written.sha256.items())
        ]
        path = table_path(self.dataset, EXPORT_TABLE, part)
        ids = [cut.clip.clip_id for cut in cuts]
        if hashes := set(map(hash_inputs, set(listed) - set(ids))):
            with suppress(*_UNREADABLE):
                rows += [row for row in _stored(self.dataset, part) if row["clip"] in hashes]
            # The bytes must not depend on which clips had to wait for their source.
            order = {hash_inputs(clip): at for at, clip in enumerate(dict.fromkeys([*listed, *ids]))}
            rows.sort(key=lambda row: order[row["clip"]])
        write_table(path, pa.Table.from_pylist(rows, _SCHEMA))


def _files(dataset: Path, export: Path) -> list[pa.Table]:
    try:
        target = read_record(export).target
        read = _open_fragments(export, ["clip_id", "outcome", "stage"])
    except (UserError, OSError):
        return []
    folder = str(export.absolute())

    @lru_cache(maxsize=2)
    def find_packed(volume: int) -> dict[str, str]:
        slots = contents.read_slots(export, volume, state="exported") if target._packed else None
        return {each.clip_id: f"{folder}/shards/{each.shard}.tar/{each.clip_id}" for each in slots or ()}

    def of_part(part: int) -> pa.Table:
        with suppress(*_UNREADABLE):
            places = {
                hash_inputs(row["clip_id"]): (f"{folder}/{ASIDE}" if is_set_aside(row) else folder, row["clip_id"])
                for row in read(part).to_pylist()
                if row["outcome"] == "exported" or is_set_aside(row)
            }
            packed = find_packed(part // contents.PARTS_PER_VOLUME)
            files = [
                {**row, "path": packed.get(place[1]) or f"{place[0]}/{target.file(row['part'], place[1])}"}
                for row in _stored(dataset, part)
                if (place := places.get(row["clip"]))
            ]
            return pa.Table.from_pylist(files, REUSABLE_FILES_SCHEMA)
        return REUSABLE_FILES_SCHEMA.empty_table()

    return map_parts(dataset, of_part, list_analysed_parts(dataset))


def _stored(dataset: Path, part: int) -> list[dict[str, Any]]:
    with pq.ParquetFile(
        parquet_source(table_path(dataset, EXPORT_TABLE, part)), page_checksum_verification=True
    ) as file:
        return list(file.read().to_pylist())
