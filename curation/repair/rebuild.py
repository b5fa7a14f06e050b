"""Rebuild damaged blocks by curating their manifest entries again, or give them up and replace them with empty ones.

The new blocks are first written to the dataset's ``next/`` folder. Rebuilt blocks replace the damaged ones only once it
is known that no samples were lost to missing or changed footage.

A *layer* is a group of sample fields with its own files.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation.config import CurationConfig, with_measures
from faceloom.curation.ledger import write_fragment, write_telemetry
from faceloom.curation.manifest.clips import Clip, Manifest, open_manifest, write_manifest
from faceloom.curation.pipeline.reuse import ReusableAnalysis
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.fingerprints import compute_fingerprints, list_setting_changes
from faceloom.curation.planning.migrations import describe_run, update_to_present_algorithms
from faceloom.curation.planning.model_files import fetch_large_models, weights
from faceloom.curation.planning.notes import describe_later_run
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.preflight import pool_sizes
from faceloom.curation.repair.blocks import DamagedBlock, load_damaged_blocks
from faceloom.curation.rules.statistics import own_statistics, own_texts
from faceloom.curation.run import Runner
from faceloom.curation.stored_settings import as_begun, has_former_algorithms, recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.host.messages.terminal import escape_unprintable
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import Progress
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord, LaterRun
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import layer_command, layer_ledger_path, layer_names
from faceloom.shards.repair.block_swap import read_prepared_outcomes, swap_blocks
from faceloom.shards.repair.damage import find_damaged_blocks
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.signatures import write_signatures
from faceloom.shards.side_tables.sources import read_sources
from faceloom.storage.atomic_replace import NEXT_FOLDER, discard_prepared
from faceloom.storage.transfers import current
from faceloom.weights.node_models import bring_to_node

_MAX_LISTED_NAMES = 10
"""The maximum number of blocks or sources that a message lists."""


def repair_blocks(
    root: Path,
    block_numbers: Sequence[int],
    config: CurationConfig,
    manifests: Iterable[Manifest],
    address: str | None,
    report: Callable[[Progress], None],
) -> list[str]:
    """Rebuild some damaged blocks of a dataset from the footage, and return the lines to report to the user.

    Args:
        manifests: Searched for the entries of blocks that have lost their ledger fragment, and for files that have moved.
        address: The address of the Ray cluster.
        report: Called with the progress.

    Raises:
        UserError: If sources are lacking, which the message names, or if the settings differ from the dataset's.
    """
    record = DatasetRecord.load(root)

    # Apply the defaults with which the dataset was begun, and attach its measures. The fingerprints identify the
    # weights, settings and code that made the samples.
    fetch_large_models(config := with_measures(as_begun(config, record.config)))
    config = config.model_copy(
        update={"run": config.run.model_copy(update={"block_clips": record.config["run"]["block_clips"]})}
    )
    run = describe_run(config, compute_fingerprints(config))
    later_run = run if has_former_algorithms(record.config) else None
    expected = update_to_present_algorithms(record, config, run.fingerprints)
    if run.fingerprints != expected.fingerprints or (later_run and list_setting_changes(expected.config, run.config)):
        raise UserError(
            f"{root} is damaged, but was built with different settings; to repair it, run the command that built it"
        )

    blocks = load_damaged_blocks(root, block_numbers, config, manifests)
    _raise_if_sources_lacking(root, {name for block in blocks.values() for name in block.find_missing_sources()})

    # Curate the entries with a plan in which all intact blocks count as done, without a limit on the entries (None) and
    # with no models left to fetch. If no block has an entry left, empty blocks are swapped in without starting Ray.
    if any(block.clips for block in blocks.values()):
        bring_to_node(weights(config))
        write_manifest(
            chain.from_iterable(block.clips for block in blocks.values()), file := current().scratch.file(".parquet")
        )
        intact_blocks = frozenset(range(record.manifest.blocks)) - {*block_numbers}
        plan = CurationPlan(config, open_manifest(file), root, None, record, intact_blocks, (), later_run=later_run)
        _RepairRunner(plan, pool_sizes(config.run, connect(address), config), report, blocks).run()
    else:
        with lease_for_writing(root, "curate"):
            _rebuild_and_swap(root, record, blocks, lambda: None, None)

    lines = [f"repaired {format_block_list(block_numbers)} from the footage"]

    # The record (``dataset.json``) lists the hashes of the blocks. A layer that has no fragment for a rebuilt block
    # must be completed by the command that made it.
    if (new_record := DatasetRecord.load(root)) != record:
        if later_run is not None:
            lines.append(f"note: {describe_later_run(root, new_record)}")
        if lost_ids := _list_lost_samples(root, blocks):
            lines.append(
                f"note: this version did not keep {pluralize(len(lost_ids), 'sample')} of the damaged blocks: "
                f"{_join_abridged(lost_ids)}"
            )
        lines.append(
            "note: the repaired files are not byte-identical to the originals, so the dataset has a new checksum"
        )
        lines += [
            f"note: run the same `{layer_command(root, name)}` command again"
            for name in layer_names(root)
            if not all(layer_ledger_path(root, name, block).exists() for block in block_numbers)
        ]
    return lines


def empty_damaged_blocks(root: Path) -> list[int]:
    """Replace the damaged blocks of a dataset with empty ones, and return their numbers.

    This drops all samples of those blocks, including any that are still readable. A later run treats their entries as
    new. The caller must hold the lease.
    """
    if blocks := find_damaged_blocks(root, thorough=True):
        _prepare_empty_blocks(root, record := DatasetRecord.load(root), blocks)
        swap_blocks(root, record, blocks)
    return blocks


def format_block_list(blocks: Sequence[int]) -> str:
    """Format block numbers for a message, such as "2 blocks (0, 7)"."""
    return f"{pluralize(len(blocks), 'block')} ({_join_abridged([*map(str, blocks)])})"


class _RepairRunner(Runner):
    """A curation run that processes only the entries of damaged blocks, and writes to ``next/`` under the dataset's lease."""

    def __init__(
        self,
        plan: CurationPlan,
        sizes: PoolSizes,
        report: Callable[[Progress], None],
        blocks: Mapping[int, DamagedBlock],
    ) -> None:
        # Apply the reviewers' manual trims with which the entries were first curated. The runner takes these as part of
        # an earlier build's analysis, which is otherwise empty here.
        trims = dict(chain.from_iterable(block.list_trims(plan.out) for block in blocks.values()))
        super().__init__(plan, sizes, report, ReusableAnalysis.from_trims(trims) if trims else None)
        self._root = plan.out
        self._damaged = blocks

        # Redirect the output only now, because the base class has just set up the lease for ``plan.out``, which must be
        # the dataset itself.
        self.plan = replace(plan, out=plan.out / NEXT_FOLDER)

    def run_supervised(self) -> None:
        """Rebuild the damaged blocks, and swap them into the dataset.

        The base class calls this while it holds the lease. Its ``process_blocks`` curates what :meth:`blocks` returns.
        """
        _rebuild_and_swap(self._root, self.plan.record, self._damaged, self.process_blocks, self.plan.later_run)

    def blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        """Return the number and the entries of each damaged block that has entries to curate."""
        return ((block_number, block.clips) for block_number, block in self._damaged.items() if block.clips)


def _rebuild_and_swap(
    root: Path,
    record: DatasetRecord,
    blocks: Mapping[int, DamagedBlock],
    curate_clips: Callable[[], None],
    later_run: LaterRun | None,
) -> None:
    """Write the new blocks to ``next/``, and swap them in unless samples were lost. The caller must hold the lease.

    Args:
        record: The dataset's record at the time when the repair was planned.
        curate_clips: Writes the blocks that have entries. The others are written here, as empty blocks.
        later_run: The run under which the record lists the new blocks, if the dataset was begun with former algorithms.

    Raises:
        UserError: If the dataset has changed meanwhile, or if sources are lacking.
    """
    if DatasetRecord.load(root) != record:
        raise UserError(f"{root} has changed since its repair was planned; run the same command again")

    _prepare_empty_blocks(root, record, [block_number for block_number, block in blocks.items() if not block.clips])
    curate_clips()

    recorded_sources = read_sources(root)
    if lacking_sources := {
        name
        for block_number, block in blocks.items()
        for name in block.find_sources_with_lost_samples(read_prepared_outcomes(root, block_number), recorded_sources)
    }:
        discard_prepared(root)
    _raise_if_sources_lacking(root, lacking_sources)
    swap_blocks(root, record, list(blocks), later_run)


def _list_lost_samples(root: Path, blocks: Mapping[int, DamagedBlock]) -> list[str]:
    """Return the ids of the known samples of damaged blocks that are no samples after the repair."""
    rows = LedgerTable(root).read(["outcome"])
    kept_ids = set(rows.filter(pc.equal(rows["outcome"], "kept"))["clip_id"].to_pylist())
    former_ids = {
        clip_id
        for block in blocks.values()
        for clip_id in (block.remains.samples or block.remains.sampled) - block.replaced
    }
    return sorted(former_ids - kept_ids)


def _prepare_empty_blocks(root: Path, record: DatasetRecord, blocks: Sequence[int]) -> None:
    """Discard the blocks that were prepared earlier, and write an empty block to ``next/`` for each of ``blocks``."""
    discard_prepared(root)
    prepared = root / NEXT_FOLDER
    config = recorded_config(record.config)

    # A block consists of a tar with its index, its telemetry, its signatures (fingerprints for finding duplicates) and
    # its ledger fragment. The fragment also gets the numeric and text columns of the dataset's added measures.
    for block in blocks:
        write_layer(prepared, block, BASE_LAYER, [])
        write_telemetry(prepared, block, [])
        write_signatures(prepared, block, [])
        write_fragment(prepared, block, [], record.config_fingerprint, own_statistics(config), own_texts(config))


def _raise_if_sources_lacking(root: Path, sources: set[str]) -> None:
    """Raise a :class:`UserError` that names the lacking sources and says what to do, if there are any."""
    if sources:
        raise UserError(
            f"{root} is damaged, and cannot be repaired without "
            f"{_join_abridged(sorted(map(escape_unprintable, sources)))} (missing, changed, unreadable or partly "
            "taken down); put the footage back or restore a backup, and run this command again; to continue without "
            f"these samples, first run: faceloom verify {quote_path(root)} --forget {SHARD_FOLDER}"
        )


def _join_abridged(names: Sequence[str]) -> str:
    """Join the first few names with commas, and say how many more there are."""
    return ", ".join(names[:_MAX_LISTED_NAMES]) + (
        f" and {len(names) - _MAX_LISTED_NAMES:,} more" if names[_MAX_LISTED_NAMES:] else ""
    )
