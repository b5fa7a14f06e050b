"""``lineage.parquet`` of a run: the samples that it uses, and the training samples of the runs before its ``--from``.

The file outlasts those datasets and runs. What it lacks is worked out from ``run.json``, as for a released version's run.
"""

import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.managing._lineage.originals import (
    ID_DIGITS,
    UNREADABLE,
    DatasetsByPath,
    find_datasets,
    find_originals,
    list_original_states,
)
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._reading.gaps import list_removals
from faceloom.shards._reading.skipped import LEFT_OUT_KEY
from faceloom.shards.dataset import DatasetRecord, _TakedownEntry
from faceloom.storage._whole_files import file_names, parquet_source, read_bytes, resolve, write_table
from faceloom.storage.location import is_remote, location

RUN_RECORD_FILE = "run.json"
LINEAGE_FILE = "lineage.parquet"
_SCHEMA = pa.schema(
    {
        "states": pa.list_(pa.string()),
        "relative": pa.list_(pa.string()),
        "paths": pa.list_(pa.string()),
        "trains": pa.bool_(),
        "parent": pa.string(),
        "samples": pa.large_list(pa.uint64()),
    }
)

SampleHashes = NDArray[np.uint64]


@dataclass(frozen=True, eq=False)
class DatasetUse:
    """The sorted ``samples`` of one dataset that a run ``trains`` or else validates on; None if they are unknown."""

    states: tuple[str, ...]
    """The dataset's state when the run began, and then its originals' states."""
    places: tuple[Path, ...]
    """Where these datasets may be."""
    trains: bool
    samples: SampleHashes | None = None
    parent: str | None = None
    """The earlier run that had the samples; None for the run's own."""

    def locate(self, others: Iterable[Path] = ()) -> DatasetsByPath:
        """Find the dataset and its originals, also among ``others``, as far as they are still there. The build is last."""
        found = find_datasets([*self.places, *others], self.states)
        for path, record in list(found.items()):
            found |= find_originals(path, record)
        return dict(sorted(found.items(), key=lambda item: -len(list_original_states(item[1].config))))


def hash_samples(ids: Iterable[str]) -> SampleHashes:
    """Hash clip ids as a dataset does for its removed samples. So a takedown has nothing to erase in the file."""
    return np.fromiter((int(_TakedownEntry.hash_id(clip), 16) for clip in ids), np.uint64)


def list_removed_hashes(removals: Iterable[_TakedownEntry], blocks: float = np.inf) -> SampleHashes:
    """List the samples that takedowns have removed from the first ``blocks``."""
    parts = (part for removal in removals for part in removal.rewritten if part.part < blocks)
    return np.fromiter((int(hashed, 16) for part in parts for hashed in part.rows), np.uint64)


def read_uses(
    run: Path, known: Sequence[Path] = (), *, rehearsed: bool = False, _branches: Collection[Path] = ()
) -> list[DatasetUse]:
    """Read all uses of ``run``. Its datasets may have moved to ``known`` places. Raises one of :data:`UNREADABLE`.

    A rehearsal keeps no weights, so its training data counts only with ``rehearsed``.
    """
    record = json.loads(read_bytes(run / RUN_RECORD_FILE))
    if not isinstance(record, dict):
        return []
    uses = list(read_stored_uses(run))
    for use, state, skipped in _list_own(record):
        same = [old for old in uses if (old.states[:1], old.trains, old.parent) == (use.states, use.trains, None)]
        if same and same[0].samples is not None:
            use = replace(same[0], places=(*use.places, *same[0].places))
        else:
            use = _add_samples(use, state, skipped, known)
        uses = [*(old for old in uses if old not in same), use]
    if (start := record.get("started_from")) and not any(use.parent for use in uses):
        parent = location(start).parent.parent
        inherited = [DatasetUse((), (), trains=True)]
        with suppress(*UNREADABLE):
            if parent not in _branches:  # a branch may have taken its parent's place
                inherited = read_uses(parent, known, _branches={*_branches, parent})
        uses += [replace(use, parent=use.parent or str(parent)) for use in inherited if use.trains]
    return [use for use in uses if rehearsed or not (use.trains and record.get("rehearsal"))]


def write_uses(run: Path, uses: Sequence[DatasetUse]) -> None:
    """Replace the file of ``run``. Raises one of :data:`UNREADABLE`."""
    rows = [
        {
            "states": use.states,
            "relative": [
                os.path.relpath(place, resolve(run)) for place in use.places if not (is_remote(run) or is_remote(place))
            ],
            "paths": [str(place) for place in use.places],
            "trains": use.trains,
            "parent": use.parent,
            "samples": use.samples,
        }
        for use in uses
    ]
    write_table(run / LINEAGE_FILE, pa.Table.from_pylist(rows, _SCHEMA))


def read_stored_uses(run: Path) -> Iterator[DatasetUse]:
    """Read the uses in the file, if ``run`` has one. Raises ``ValueError`` if it is damaged."""
    if LINEAGE_FILE not in file_names(run):
        return
    try:
        table = pq.read_table(
            parquet_source(run / LINEAGE_FILE), columns=_SCHEMA.names, page_checksum_verification=True
        )
    except (pa.ArrowException, OSError) as error:
        raise ValueError(f"{run / LINEAGE_FILE} cannot be read ({error}); restore or delete it") from None
    for row, samples in zip(table.drop_columns("samples").to_pylist(), table["samples"], strict=True):
        places = [] if is_remote(run) else [resolve(resolve(run) / way) for way in row["relative"]]
        for path in row["paths"]:
            with suppress(*UNREADABLE):
                places.append(location(path))
        hashes = samples.values.to_numpy() if samples.is_valid else None
        yield DatasetUse(tuple(row["states"]), tuple(places), row["trains"], hashes, row["parent"])


def _list_own(record: Mapping[str, Any]) -> Iterator[tuple[DatasetUse, str, Mapping[str, str]]]:
    """For each dataset in ``run.json``: its use without samples, its checksum, and the ids that the run leaves out."""
    sides = {"data": record.get("data", []), "held_out": [record.get("held_out")]}
    for side, paths in sides.items():
        places = tuple(resolve(location(path)) for path in paths if path)
        left_out = record.get(LEFT_OUT_KEY, {}).get(side, {})
        for state, skipped in left_out.items():
            yield DatasetUse((state[:ID_DIGITS],), places, side == "data"), state, skipped
        for place in () if left_out else places:  # the first releases stored only the paths
            state = ""
            with suppress(*UNREADABLE):
                state = DatasetRecord.load(place).checksum
            yield DatasetUse((state[:ID_DIGITS],), (place,), side == "data"), state, {}


def _add_samples(use: DatasetUse, state: str, skipped: Mapping[str, str], known: Sequence[Path]) -> DatasetUse:
    """Complete ``use`` with what its dataset had at the checksum ``state``, if that dataset is still there."""
    for root, record in find_datasets([*use.places, *known], use.states).items():
        use = replace(use, states=(*use.states, *list_original_states(record.config)), places=(root,))
        blocks = record.grown_from.get(state, record.manifest.blocks)
        stored = [list_removed_hashes(list_removals(record, state), blocks)]
        with suppress(*UNREADABLE):
            for rows in SampleTable(root, record).iter_batches(["clip_id", "outcome"], None, range(blocks)):
                kept = rows["clip_id"].filter(pc.equal(rows["outcome"], "kept"))
                stored.append(hash_samples(kept.to_pylist()))
            left_out = hash_samples(clip for clips in skipped.values() for clip in clips.split())
            return replace(use, samples=np.setdiff1d(np.concatenate(stored), left_out))
    return use
