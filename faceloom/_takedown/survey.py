"""Tells which files of a dataset hold only what the ledger says, without reading them. A takedown can pass over these.

A run writes the ledger fragment of a block after its other files, and the record last. A file that has changed out of turn,
as when a backup is restored, may hold anybody. All times are the storage's own.
"""

import re
from functools import cached_property
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._format.catalogue import MIN_CATALOGUE_BLOCKS, may_have_catalogue
from faceloom.shards._side_tables.analysis import ANALYSIS_FOLDER, EXPORT_TABLE, list_analysis_folders
from faceloom.shards._side_tables.captions import CAPTIONS_FOLDER, StoredCaptions
from faceloom.shards._side_tables.measures import MEASURES_FOLDER
from faceloom.shards._side_tables.receipts import RECEIPTS_FOLDER, read_receipts
from faceloom.shards._side_tables.signatures import SIGNATURE_FOLDER
from faceloom.shards.dataset import _TELEMETRY_FOLDER, LEDGER_FOLDER, RECORD_NAME, DatasetRecord, part_name
from faceloom.storage._whole_files import change_times

_PART = re.compile(r"part-([0-9]+)\.")


class TakedownSurvey:
    """The dataset ``root`` before a takedown. It trusts no file if it is ``thorough``, or the dataset small and local."""

    def __init__(self, root: Path, *, thorough: bool) -> None:
        self.root = root
        self.record = DatasetRecord.load(root)
        sealed = change_times(root).get(RECORD_NAME)
        self._fragments = _part_times(root / LEDGER_FOLDER)
        self.committed = set(self._fragments)
        self.thorough = thorough or not sealed or not self._is_large()
        listed = len(self.record.ledger)
        self.unchanged = {
            part
            for part, time in self._fragments.items()
            if sealed and not self.thorough and (time <= sealed or part >= listed)
        }
        """The blocks whose ledger fragment has not changed since the record listed it."""
        receipts = read_receipts(root)
        self.rewritten = {int(found[1]) for each in receipts for file in each.files if (found := _PART.search(file))}
        """The blocks that earlier takedowns have changed."""
        self._cleaned = 0.0
        """When the last takedown has ended, if it has cleaned the analysis. Old versions did not."""
        if receipts and any(file.startswith(f"{ANALYSIS_FOLDER}/") for file in receipts[-1].files):
            self._cleaned = change_times(root / RECEIPTS_FOLDER).get(receipts[-1].name, 0.0)
        self.records = _part_times(root / ANALYSIS_FOLDER, ".json")
        self.tables = {folder.name: _part_times(folder) for folder in list_analysis_folders(root)[1:]}
        newest = dict(self.records)
        for part, time in (each for name in self.tables.keys() - {EXPORT_TABLE} for each in self.tables[name].items()):
            if part in newest:
                newest[part] = max(newest[part], time)
        self.suspect = set(newest).union(*self.tables.values()) - self._in_turn(newest)
        """The blocks whose analysis must be hashed."""
        self.uncleaned = self.suspect | {part for part, time in newest.items() if time > self._cleaned}
        """The blocks whose analysis may still have a source of an earlier takedown."""

    def find_trusted_parts(self, folder: str) -> set[int]:
        """The parts whose table in ``folder`` has only clips of their own ledger fragment."""
        is_copied = self.record.repacked or "redecided_from" in self.record.config
        if folder == _TELEMETRY_FOLDER or (folder == SIGNATURE_FOLDER and not is_copied):
            return self._in_turn(_part_times(self.root / folder))
        if folder == CAPTIONS_FOLDER:
            return self._with_own_captions
        return set(self.unchanged) if folder == MEASURES_FOLDER else set()

    @cached_property
    def _with_own_captions(self) -> set[int]:
        """Captions may be written at any time, but the catalogue follows their content."""
        parts = sorted(self.unchanged)
        blocks = zip(
            iter_ledger_fragments(self.root, ["clip_id"], parts), StoredCaptions(self.root).read(parts), strict=True
        )
        try:
            return {
                part
                for (part, rows), captions in blocks
                if captions is None or pc.all(pc.is_in(captions["clip_id"], rows["clip_id"]), min_count=0).as_py()
            }
        except UserError:  # the search reports the damage
            return set()

    def _is_large(self) -> bool:
        return len(self.committed) >= MIN_CATALOGUE_BLOCKS or may_have_catalogue(self.root)

    def _in_turn(self, times: dict[int, float]) -> set[int]:
        parts = self.unchanged.intersection(times).difference(() if self._cleaned else self.rewritten)
        return {part for part in parts if times[part] <= max(self._fragments[part], self._cleaned)}


def _part_times(folder: Path, suffix: str = ".parquet") -> dict[int, float]:
    numbered = ((_PART.match(name), name, time) for name, time in change_times(folder).items())
    return {
        int(found[1]): time for found, name, time in numbered if found and name == part_name(int(found[1])) + suffix
    }
