"""Read and write a training run's ``lineage.parquet``, which lists the samples that the run has used.

The file also lists the training samples of the earlier runs that this one started from with ``--from``, and it outlasts
those datasets and runs. Whatever it lacks is worked out from ``run.json``.

A dataset gets a new checksum when it grows or has a takedown, so the samples that a run saw must be worked out from the
dataset's history. In that history, each takedown lists the blocks that it has ``rewritten``, with the hashes of the
removed ``rows``.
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

from faceloom.lineage.originals import (
    ID_DIGITS,
    UNREADABLE,
    DatasetsByPath,
    find_datasets,
    find_originals,
    list_original_states,
    list_state_ids,
)
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord, TakedownEntry
from faceloom.shards.reading.gaps import list_removals
from faceloom.shards.reading.skipped import LEFT_OUT_KEY
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, parquet_source, read_bytes, resolve, write_table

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
"""One row per :class:`DatasetUse`. Its folders are stored both relative to the run's folder and as absolute paths."""

SampleHashes = NDArray[np.uint64]
"""The hashes of some sample ids, as :func:`hash_samples` returns them."""


@dataclass(frozen=True, eq=False)
class DatasetUse:
    """The samples of one dataset that a run has used.

    Attributes:
        is_training: Whether the run trains on them. Otherwise it validates on them.
        samples: The sorted hashes of their ids, or None if they are unknown.
    """

    states: tuple[str, ...]
    """The dataset's state when the run began, followed by the states and ids that identify it and its originals."""
    folders: tuple[Path, ...]
    """The folders in which the dataset and its originals may be."""
    is_training: bool
    samples: SampleHashes | None = None
    parent: str | None = None
    """The folder of the earlier run that used the samples, or None if it is the run itself."""

    def locate(self, search_paths: Iterable[Path] = ()) -> DatasetsByPath:
        """Return the dataset and its originals, as far as they still exist, with the build last.

        Args:
            search_paths: Folders to search in addition to :attr:`folders`.
        """
        datasets = find_datasets([*self.folders, *search_paths], self.states)
        for path, record in list(datasets.items()):
            datasets |= find_originals(path, record)
        return dict(sorted(datasets.items(), key=lambda item: -len(list_original_states(item[1].config))))


def hash_samples(ids: Iterable[str]) -> SampleHashes:
    """Hash sample ids in the way that a dataset does for its removed samples.

    The lineage file stores only these hashes, so a takedown has nothing to erase in it.
    """
    return np.fromiter((int(TakedownEntry.hash_id(clip_id), 16) for clip_id in ids), np.uint64)


def list_removed_hashes(removals: Iterable[TakedownEntry], blocks: float = np.inf) -> SampleHashes:
    """Return the hashes of the samples that the given takedowns have removed from the first ``blocks`` blocks."""
    rewritten_blocks = (block for removal in removals for block in removal.rewritten if block.part < blocks)
    return np.fromiter((int(hex_digest, 16) for block in rewritten_blocks for hex_digest in block.rows), np.uint64)


def read_uses(
    run: Path, search_paths: Sequence[Path] = (), *, include_rehearsals: bool = False, branches: Collection[Path] = ()
) -> list[DatasetUse]:
    """Return all uses of a run, including the training data of the earlier runs that it started from.

    Args:
        run: The run's folder.
        search_paths: Further folders in which its datasets may be, in case they have moved.
        include_rehearsals: Include the training data even if the run is a rehearsal. That is a short trial which keeps no
            weights, so by default its training data does not count.
        branches: The earlier runs that the recursion has already visited.

    Raises:
        Exception: One of :data:`UNREADABLE`, if the run's files cannot be read.
    """
    record = json.loads(read_bytes(run / RUN_RECORD_FILE))
    if not isinstance(record, dict):
        return []
    uses = list_uses(record, search_paths, read_stored_uses(run), branches)
    return [use for use in uses if include_rehearsals or not (use.is_training and record.get("rehearsal"))]


def read_uses_of_dataset(run: Path, root: Path, record: DatasetRecord) -> list[DatasetUse]:
    """Return the uses of a run that concern the dataset ``root``, or may. Errors from :func:`read_uses` are passed on."""
    # A use concerns ``root`` if it has a state that ``root`` has had, or if its first folder is ``root``. A use whose
    # samples are unknown counts too, because its dataset may be a repack of ``root``.
    state_ids = list_state_ids(record)
    return [
        use
        for use in read_uses(run, [root])
        if use.samples is None or state_ids.intersection(use.states) or resolve(root) in use.folders[:1]
    ]


def list_uses(
    record: Mapping[str, Any],
    search_paths: Sequence[Path],
    stored_uses: Iterable[DatasetUse] = (),
    branches: Collection[Path] = (),
) -> list[DatasetUse]:
    """Return the uses of the run whose ``run.json`` is, or will be, ``record``; see :func:`read_uses`."""
    # Take the run's own samples from the lineage file where it has them, and otherwise from the datasets.
    uses = list(stored_uses)
    for use, state, skipped_ids in _iter_own_uses(record):
        matching_uses = [
            stored_use
            for stored_use in uses
            if (stored_use.states[:1], stored_use.is_training, stored_use.parent) == (use.states, use.is_training, None)
        ]
        if matching_uses and matching_uses[0].samples is not None:
            use = replace(matching_uses[0], folders=(*use.folders, *matching_uses[0].folders))
        else:
            use = _add_samples(use, state, skipped_ids, search_paths)
        uses = [*(stored_use for stored_use in uses if stored_use not in matching_uses), use]

    # Inherit the training data of the run that this one started from. If that is unreadable, record it as unknown.
    if (checkpoint := record.get("started_from")) and not any(use.parent for use in uses):
        # A checkpoint lies two levels below the folder of its run.
        parent = location(checkpoint).parent.parent
        inherited_uses = [DatasetUse((), (), is_training=True)]
        with suppress(*UNREADABLE):
            if parent not in branches:  # A later run may have taken the folder of its parent.
                inherited_uses = read_uses(parent, search_paths, branches={*branches, parent})
        uses += [replace(use, parent=use.parent or str(parent)) for use in inherited_uses if use.is_training]
    return uses


def write_uses(run: Path, uses: Sequence[DatasetUse]) -> None:
    """Replace the lineage file in the folder ``run``. Raises one of :data:`UNREADABLE` if that fails."""
    rows = [
        {
            "states": use.states,
            "relative": [
                os.path.relpath(place, resolve(run))
                for place in use.folders
                if not (is_remote(run) or is_remote(place))
            ],
            "paths": [str(place) for place in use.folders],
            "trains": use.is_training,
            "parent": use.parent,
            "samples": use.samples,
        }
        for use in uses
    ]
    write_table(run / LINEAGE_FILE, pa.Table.from_pylist(rows, _SCHEMA))


def read_stored_uses(run: Path) -> Iterator[DatasetUse]:
    """Yield the uses in a run's lineage file, or nothing if it has none. Raises ``ValueError`` if the file is damaged."""
    if LINEAGE_FILE not in file_names(run):
        return
    try:
        table = pq.read_table(
            parquet_source(run / LINEAGE_FILE), columns=_SCHEMA.names, page_checksum_verification=True
        )
    except (pa.ArrowException, OSError) as error:
        raise ValueError(f"{run / LINEAGE_FILE} cannot be read ({error}); restore or delete it") from None
    for row, samples in zip(table.drop_columns("samples").to_pylist(), table["samples"], strict=True):
        places = [] if is_remote(run) else [resolve(resolve(run) / relative_path) for relative_path in row["relative"]]
        for path in row["paths"]:
            with suppress(*UNREADABLE):
                places.append(location(path))
        hashes = samples.values.to_numpy() if samples.is_valid else None
        yield DatasetUse(tuple(row["states"]), tuple(places), row["trains"], hashes, row["parent"])


def _iter_own_uses(record: Mapping[str, Any]) -> Iterator[tuple[DatasetUse, str, Mapping[str, str]]]:
    """Yield the training and validation datasets that a run's ``run.json`` names.

    Yields:
        A use without samples, the dataset's full checksum (empty if unknown), and the samples that the run leaves out,
        as space-separated ids for each block.
    """
    sides = {"data": record.get("data", []), "held_out": [record.get("held_out")]}
    for side, paths in sides.items():
        places = tuple(resolve(location(path)) for path in paths if path)

        # The run stores the left-out samples of each side by dataset checksum, so these keys also say which datasets it
        # used.
        left_out = record.get(LEFT_OUT_KEY, {}).get(side, {})
        for state, skipped_ids in left_out.items():
            yield DatasetUse((state[:ID_DIGITS],), places, side == "data"), state, skipped_ids
        for place in () if left_out else places:  # A record may have only the paths.
            state = ""
            with suppress(*UNREADABLE):
                state = DatasetRecord.load(place).checksum
            yield DatasetUse((state[:ID_DIGITS],), (place,), side == "data"), state, {}


def _add_samples(
    use: DatasetUse, checksum: str, skipped_ids: Mapping[str, str], search_paths: Sequence[Path]
) -> DatasetUse:
    """Return a use with the samples that its dataset had at ``checksum``, except for those that the run leaves out.

    Samples that takedowns have removed since then are included. If the dataset cannot be found or read, the samples
    stay unknown.

    Args:
        skipped_ids: The samples that the run leaves out, as space-separated ids for each block.
        search_paths: Further folders in which the dataset may be.
    """
    for root, record in find_datasets([*use.folders, *search_paths], use.states).items():
        use = replace(use, states=(*use.states, *list_original_states(record.config)), folders=(root,))

        # ``grown_from`` has the number of blocks that the dataset had at an earlier checksum. Later blocks were not
        # used.
        num_blocks = record.grown_from.get(checksum, record.manifest.blocks)
        sample_hashes = [list_removed_hashes(list_removals(record, checksum), num_blocks)]
        with suppress(*UNREADABLE):
            # The scope None gives all rows of these blocks, whatever reviewers have dropped since. Only ``kept`` ones
            # have a sample.
            for rows in SampleTable(root, record).iter_batches(["clip_id", "outcome"], None, range(num_blocks)):
                kept_ids = rows["clip_id"].filter(pc.equal(rows["outcome"], "kept"))
                sample_hashes.append(hash_samples(kept_ids.to_pylist()))
            left_out = hash_samples(clip_id for clip_ids in skipped_ids.values() for clip_id in clip_ids.split())
            return replace(use, samples=np.setdiff1d(np.concatenate(sample_hashes), left_out))
    return use
