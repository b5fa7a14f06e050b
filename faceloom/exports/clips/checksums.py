"""Store the cache keys and checksums of the files in a build's export, so that a later build can copy them instead of
extracting them again.

There is one table per block. Its column ``clip`` is the hash of a clip's id, ``key`` its cache key, and ``part`` a kind
of file (not a block). The table is stored with the dataset's *analysis*, the intermediate results of curation, so that
an export contains the same files with or without this cache. The record that lists a block's analysis files does not
list this table, because the table is written later. Instead, a file is trusted only if it has the checksum that was
stored with its key.

A clip's rows are used only while the export's outcomes list the clip as exported or set aside.

A *cache key* is a hash of everything that a clip's files depend on. The files of a clip that is set aside can still be
reused.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.curation.analysis.store.cache import hash_inputs
from faceloom.errors import UserError
from faceloom.exports.clips.file_reuse import REUSABLE_FILES_SCHEMA
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.outcomes import is_set_aside, open_fragments
from faceloom.exports.record import read_record
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.target import ASIDE
from faceloom.exports.tars import contents
from faceloom.shards.side_tables.analysis import EXPORT_TABLE, list_analysed_blocks, record_path, table_path
from faceloom.storage.whole_files import map_blocks, parquet_source, remove_temporaries, write_table

_SCHEMA = pa.schema(dict.fromkeys(("clip", "key", "part", "sha256"), pa.string()))
_READ_ERRORS = UserError, OSError, KeyError, ValueError, pa.ArrowException


@dataclass(frozen=True)
class ExportChecksums:
    """Stores the checksums of a new export, and holds the files of earlier exports that it may copy.

    Attributes:
        dataset: The dataset that is being exported, in which the new checksums are stored.
        earlier: The reusable files, as rows of :data:`REUSABLE_FILES_SCHEMA` that are sorted by key.
    """

    dataset: Path
    earlier: pa.Table

    @classmethod
    def load(cls, dataset: Path, exports: Mapping[Path, Path] | None = None) -> "ExportChecksums":
        """Collect the reusable files of earlier exports, skipping whatever cannot be read.

        Args:
            dataset: The dataset that is being exported.
            exports: Maps the dataset of each earlier build to its export.
        """
        tables = [
            table
            for dataset_and_export in (exports or {}).items()
            for table in _list_reusable_files(*dataset_and_export)
        ]
        return cls(
            dataset, pa.concat_tables([REUSABLE_FILES_SCHEMA.empty_table(), *tables]).sort_by("key").combine_chunks()
        )

    def remove_unfinished_writes(self) -> None:
        """Delete the temporary files that a killed export has left in the folder of the checksum tables."""
        remove_temporaries(table_path(self.dataset, EXPORT_TABLE, 0).parent)

    def write(self, block: int, extractions: Sequence[Extraction], listed: Sequence[str] = ()) -> None:
        """Store the checksums of one block's newly extracted clips. Do nothing if the block has no stored analysis.

        Args:
            extractions: The results of extraction. ``checksums`` holds a clip's cache key and the checksum of each kind
                of file. Clips without it get no rows.
            listed: The clips in the block's existing fragment. Those that are not in ``extractions`` keep their stored
                checksums.
        """
        if read_bytes_if_exists(record_path(self.dataset, block)) is None:
            return
        rows = [
            {
                "clip": hash_inputs(extraction.clip.clip_id),
                "key": extraction.checksums.key,
                "part": name,
                "sha256": sha256,
            }
            for extraction in extractions
            if extraction.checksums is not None
            for name, sha256 in sorted(extraction.checksums.sha256.items())
        ]
        path = table_path(self.dataset, EXPORT_TABLE, block)
        extracted_ids = [extraction.clip.clip_id for extraction in extractions]
        if other_clip_hashes := set(map(hash_inputs, set(listed) - set(extracted_ids))):
            with suppress(*_READ_ERRORS):
                rows += [row for row in _read_checksum_rows(self.dataset, block) if row["clip"] in other_clip_hashes]
            # Sort the rows, so that the file does not depend on which clips had to wait to be extracted from their source.
            order = {
                hash_inputs(clip_id): index for index, clip_id in enumerate(dict.fromkeys([*listed, *extracted_ids]))
            }
            rows.sort(key=lambda row: order[row["clip"]])
        write_table(path, pa.Table.from_pylist(rows, _SCHEMA))


def _list_reusable_files(dataset: Path, export: Path) -> list[pa.Table]:
    """Return the reusable files of an earlier export, as one table per block. Skip whatever cannot be read."""
    try:
        target = read_record(export).target
        read_fragment = open_fragments(export, ["clip_id", "outcome", "stage"])
    except UserError, OSError:
        return []
    folder = str(export.absolute())

    @lru_cache(maxsize=2)
    def find_packed_paths(volume: int) -> dict[str, str]:
        """Map the id of each packed clip in a volume (a group of blocks) to ``TAR/CLIP_ID``. It is empty if the export
        has no tars.
        """
        sets = contents.locate_sets(export.absolute(), holds_out=target.holds_out) if target.packed else {}
        return {
            slot.clip_id: f"{set_folder}/shards/{slot.shard}.tar/{slot.clip_id}"
            for set_folder in sets.values()
            for slot in contents.read_slots(set_folder, volume, state="exported") or ()
        }

    def list_block_files(block: int) -> pa.Table:
        with suppress(*_READ_ERRORS):
            folder_and_id_by_hash = {
                hash_inputs(row["clip_id"]): (f"{folder}/{ASIDE}" if is_set_aside(row) else folder, row["clip_id"])
                for row in read_fragment(block).to_pylist()
                if row["outcome"] == "exported" or is_set_aside(row)
            }

            # A packed clip is read from its tar. Any other is read from its own files, in the export or among the clips
            # that are set aside.
            packed_paths = find_packed_paths(block // contents.BLOCKS_PER_VOLUME)
            files = [
                {
                    **row,
                    "path": packed_paths.get(folder_and_id[1])
                    or f"{folder_and_id[0]}/{target.file(row['part'], folder_and_id[1])}",
                }
                for row in _read_checksum_rows(dataset, block)
                if (folder_and_id := folder_and_id_by_hash.get(row["clip"]))
            ]
            return pa.Table.from_pylist(files, REUSABLE_FILES_SCHEMA)
        return REUSABLE_FILES_SCHEMA.empty_table()

    return map_blocks(dataset, list_block_files, list_analysed_blocks(dataset))


def _read_checksum_rows(dataset: Path, block: int) -> list[dict[str, Any]]:
    """Read the stored checksum rows of one block."""
    with pq.ParquetFile(
        parquet_source(table_path(dataset, EXPORT_TABLE, block)), page_checksum_verification=True
    ) as file:
        return list(file.read().to_pylist())
