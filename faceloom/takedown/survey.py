"""Tell from change times which files of a dataset a takedown can trust without reading them.

A takedown can skip the files that hold only what the ledger says. A run writes each block's ledger fragment after the
block's other files, and the dataset's record last of all. A file that has changed out of this order, as when a backup
is restored, may hold anybody.

A file's *change time* says when it was last written or put in place, by the storage's own clock. Unlike the
modification time, it is not preserved by copying or restoring the file (see :func:`change_times`).

The analysis of a block consists of several tables and a record of its own.
"""

import re
from functools import cached_property
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards.catalogue.tables import MIN_CATALOGUE_BLOCKS, may_have_catalogue
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME, TELEMETRY_FOLDER, DatasetRecord, block_name
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.side_tables.analysis import ANALYSIS_FOLDER, EXPORT_TABLE, list_analysis_folders
from faceloom.shards.side_tables.captions import CAPTIONS_FOLDER, StoredCaptions
from faceloom.shards.side_tables.measures import MEASURES_FOLDER
from faceloom.shards.side_tables.receipts import read_receipts
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.whole_files import change_times

BLOCK_FILE_PATTERN = re.compile(r"part-([0-9]+)\.")


class TakedownSurvey:
    """The state of a dataset's files before a takedown, and which of them can be trusted.

    Args:
        thorough: Trust no file. This also applies if the dataset is local, small and without a catalogue, or if its
            record has no change time.

    Attributes:
        committed: The blocks that have a ledger fragment.
        records: The change time of each block's analysis record, by block.
        tables: The change times of the analysis tables, by the table's name and then by block.
    """

    def __init__(self, root: Path, *, thorough: bool) -> None:
        self.root = root
        self.record = DatasetRecord.load(root)
        record_time = change_times(root).get(RECORD_NAME)
        self._fragment_times = _read_block_times(root / LEDGER_FOLDER)
        self.committed = set(self._fragment_times)
        self.thorough = thorough or not record_time or not self._is_large()

        # The record's ``ledger`` has one hash for each block that existed when the last run was completed.
        num_listed_blocks = len(self.record.ledger)
        self.unchanged = {
            block
            for block, time in self._fragment_times.items()
            if record_time and not self.thorough and (time <= record_time or block >= num_listed_blocks)
        }
        """The blocks whose ledger fragment is trusted: it is no newer than the record, or a run has added the block
        since.
        """
        receipts = read_receipts(root)
        self.rewritten = {
            int(match[1])
            for receipt in receipts
            for file in receipt.files
            if (match := BLOCK_FILE_PATTERN.search(file))
        }
        """The blocks of which earlier takedowns have rewritten a file."""
        self._cleaned_time = 0.0
        """The time at which the last takedown ended, if it rewrote the analysis, and otherwise 0."""
        if receipts and any(file.startswith(f"{ANALYSIS_FOLDER}/") for file in receipts[-1].files):
            self._cleaned_time = change_times(root / RECEIPTS_FOLDER).get(receipts[-1].name, 0.0)

        # The first of the analysis folders holds the records, and each further one a table.
        self.records = _read_block_times(root / ANALYSIS_FOLDER, ".json")
        self.tables = {folder.name: _read_block_times(folder) for folder in list_analysis_folders(root)[1:]}

        # Find the latest change to each block's analysis. The table of export checksums is ignored, because it is
        # always written after the block's fragment.
        newest_analysis_times = dict(self.records)
        for block, time in (
            block_and_time
            for name in self.tables.keys() - {EXPORT_TABLE}
            for block_and_time in self.tables[name].items()
        ):
            if block in newest_analysis_times:
                newest_analysis_times[block] = max(newest_analysis_times[block], time)
        self.suspect = set(newest_analysis_times).union(*self.tables.values()) - self._find_blocks_written_in_order(
            newest_analysis_times
        )
        """The blocks whose analysis is not trusted, and must be checked against its hashes."""
        self.uncleaned = self.suspect | {
            block for block, time in newest_analysis_times.items() if time > self._cleaned_time
        }
        """The blocks whose analysis may still hold a source that an earlier takedown has affected."""

    @property
    def has_copied_signatures(self) -> bool:
        """Whether the block numbers of the signatures (fingerprints of the footage) may differ from the ledger's.

        ``shards repack`` and ``faceloom apply``, which sets ``redecided_from``, copy them file by file from the original.
        """
        return self.record.repacked or "redecided_from" in self.record.config

    def find_trusted_blocks(self, folder: str) -> set[int]:
        """Return the blocks whose table in the dataset's ``folder`` is known to hold only entries of the block's own
        ledger fragment.

        The set is empty for a folder about which nothing is known.
        """
        if folder == TELEMETRY_FOLDER or (folder == SIGNATURE_FOLDER and not self.has_copied_signatures):
            return self._find_blocks_written_in_order(_read_block_times(self.root / folder))
        if folder == CAPTIONS_FOLDER:
            return self._blocks_without_stray_captions

        # Measures are columns that are added to a finished dataset, so their files are newer than the fragments as a
        # rule. Their change times are not checked.
        return set(self.unchanged) if folder == MEASURES_FOLDER else set()

    @cached_property
    def _blocks_without_stray_captions(self) -> set[int]:
        """The unchanged blocks whose captions all belong to samples of their own ledger fragment.

        Captions may be written at any time, so their change times say nothing. Their ids are compared with the ledger's
        instead, which is cheap because the catalogue caches the captions.
        """
        block_numbers = sorted(self.unchanged)
        blocks = zip(
            iter_ledger_fragments(self.root, ["clip_id"], block_numbers),
            StoredCaptions(self.root).read(block_numbers),
            strict=True,
        )
        try:
            return {
                block
                for (block, rows), captions in blocks
                if captions is None or pc.all(pc.is_in(captions["clip_id"], rows["clip_id"]), min_count=0).as_py()
            }
        except UserError:  # Trust nothing. The search of these files will report the damage.
            return set()

    def _is_large(self) -> bool:
        """Return whether the dataset has enough blocks for a catalogue, has a catalogue, or is remote."""
        return len(self.committed) >= MIN_CATALOGUE_BLOCKS or may_have_catalogue(self.root)

    def _find_blocks_written_in_order(self, times: dict[int, float]) -> set[int]:
        """Return the unchanged blocks whose file is no newer than their ledger fragment, or than the last cleaning takedown.

        A cleaning takedown is the dataset's last one, if it rewrote the analysis (see ``_cleaned_time``). If there is
        none, the blocks that any takedown has rewritten are left out: their fragments have new change times, which no
        longer show whether the other files were written in order.

        Args:
            times: The change time of each block's file.
        """
        blocks = self.unchanged.intersection(times).difference(() if self._cleaned_time else self.rewritten)
        return {block for block in blocks if times[block] <= max(self._fragment_times[block], self._cleaned_time)}


def _read_block_times(folder: Path, suffix: str = ".parquet") -> dict[int, float]:
    """Return the change time of each block's file with this suffix in ``folder``, by the block's number."""
    matches = ((BLOCK_FILE_PATTERN.match(name), name, time) for name, time in change_times(folder).items())
    return {
        int(match[1]): time for match, name, time in matches if match and name == block_name(int(match[1])) + suffix
    }
