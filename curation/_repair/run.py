"""Decides the clips of damaged blocks again. The dataset changes only when the new blocks are known to lack nothing."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from faceloom.curation._pipeline.reuse import ReusableAnalysis
from faceloom.curation._repair.blocks import DamagedBlock, load_damaged_blocks
from faceloom.curation.config import CurationConfig, as_begun, recorded_config, with_measures
from faceloom.curation.ledger import write_fragment, write_telemetry
from faceloom.curation.manifest.clips import Clip, Manifest, open_manifest, write_manifest
from faceloom.curation.manifest.ingest import _escape_unprintable
from faceloom.curation.model_files import fetch_large_models, weights
from faceloom.curation.preflight import CurationPlan, PoolSizes, _compute_fingerprints, pool_sizes
from faceloom.curation.rules.statistics import own_statistics, own_texts
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.runtime.cluster import connect
from faceloom.runtime.progress import Progress
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.writer import write_layer
from faceloom.shards._repairing.damage import find_damaged_blocks
from faceloom.shards._repairing.swapping import read_prepared_outcomes, swap_blocks
from faceloom.shards._side_tables.signatures import write_signatures
from faceloom.shards._side_tables.sources import read_sources
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.layers import layer_command, layer_ledger_path, layer_names
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._replacing import NEXT_FOLDER, discard_prepared
from faceloom.storage.transfers import current
from faceloom.weights.node_models import bring_to_node

_NAMED = 10


def repair_blocks(
    root: Path,
    parts: Sequence[int],
    config: CurationConfig,
    manifests: Iterable[Manifest],
    address: str | None,
    report: Callable[[Progress], None],
) -> list[str]:
    """Make these damaged ``parts`` again, on the cluster at ``address``. Returns lines that tell of it.

    ``manifests`` are searched for the clips of a block without a ledger fragment. Raises :class:`UserError` that names the
    sources which are lacking, and for other settings than the dataset's.
    """
    record = DatasetRecord.load(root)
    fetch_large_models(config := with_measures(as_begun(config, record.config)))
    if _compute_fingerprints(config) != record.fingerprints:
        raise UserError(f"{root} is damaged, and was made with other settings; run the command that made it")
    blocks = load_damaged_blocks(root, parts, config, manifests)
    _refuse_lacking(root, {name for block in blocks.values() for name in block.find_missing_sources()})
    if any(block.clips for block in blocks.values()):
        bring_to_node(weights(config))
        write_manifest(
            chain.from_iterable(each.clips for each in blocks.values()), file := current().scratch.file(".parquet")
        )
        done = frozenset(range(record.manifest.blocks)) - {*parts}
        all_statistics = record.config["run"]["all_statistics"]
        plan = CurationPlan(config, open_manifest(file), root, None, all_statistics, record, done, ())
        _Replayer(plan, pool_sizes(config.run, connect(address), config), report, blocks).run()
    else:
        with lease_for_writing(root, "curate"):
            _replace(root, record, blocks, lambda: None)
    lines = [f"repaired {format_block_list(parts)} from the footage"]
    if DatasetRecord.load(root) != record:
        lines.append("note: the result has other bytes than before, so the dataset has a new checksum")
        lines += [
            f"note: run the same `{layer_command(root, name)}` command again"
            for name in layer_names(root)
            if not all(layer_ledger_path(root, name, part).exists() for part in parts)
        ]
    return lines


def empty_damaged_blocks(root: Path) -> list[int]:
    """Empty the damaged blocks, and return them. A later run takes their clips for new ones. The caller holds the lease."""
    if parts := find_damaged_blocks(root, thorough=True):
        _prepare_empty(root, record := DatasetRecord.load(root), parts)
        swap_blocks(root, record, parts)
    return parts


def format_block_list(parts: Sequence[int]) -> str:
    """Such as "2 blocks (0, 7)"."""
    return f"{pluralize(len(parts), 'block')} ({_abridge([*map(str, parts)])})"


class _Replayer(Runner):
    """Writes its blocks into ``next/``, under the lease of the dataset."""

    def __init__(
        self,
        plan: CurationPlan,
        sizes: PoolSizes,
        report: Callable[[Progress], None],
        blocks: Mapping[int, DamagedBlock],
    ) -> None:
        cuts = dict(chain.from_iterable(each.list_cuts(plan.out) for each in blocks.values()))
        super().__init__(plan, sizes, report, ReusableAnalysis.from_cuts(cuts) if cuts else None)
        self._root = plan.out
        self._damaged = blocks
        self._plan = replace(plan, out=plan.out / NEXT_FOLDER)

    def _run(self) -> None:
        _replace(self._root, self._plan.record, self._damaged, self._process_blocks)

    def _blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        return ((part, block.clips) for part, block in self._damaged.items() if block.clips)


def _replace(root: Path, record: DatasetRecord, blocks: Mapping[int, DamagedBlock], decide: Callable[[], None]) -> None:
    if DatasetRecord.load(root) != record:
        raise UserError(f"{root} has changed since its repair was planned; run the same command again")
    _prepare_empty(root, record, [part for part, block in blocks.items() if not block.clips])
    decide()
    seen = read_sources(root)
    if lacking := {
        name
        for part, each in blocks.items()
        for name in each.find_sources_with_lost_samples(read_prepared_outcomes(root, part), seen)
    }:
        discard_prepared(root)
    _refuse_lacking(root, lacking)
    swap_blocks(root, record, list(blocks))


def _prepare_empty(root: Path, record: DatasetRecord, parts: Sequence[int]) -> None:
    discard_prepared(root)
    prepared = root / NEXT_FOLDER
    config = recorded_config(record.config)
    for part in parts:
        write_layer(prepared, part, BASE_LAYER, [])
        write_telemetry(prepared, part, [])
        write_signatures(prepared, part, [])
        write_fragment(prepared, part, [], record.config_fingerprint, own_statistics(config), own_texts(config))


def _refuse_lacking(root: Path, sources: set[str]) -> None:
    if sources:
        raise UserError(
            f"{root} is damaged, and its repair lacks {_abridge(sorted(map(_escape_unprintable, sources)))} (missing, changed, "
            "unreadable or partly taken down); put the footage back or restore a backup, and run this again; to go on "
            f"without these samples, first run: faceloom verify {quote_path(root)} --forget {SHARD_FOLDER}"
        )


def _abridge(names: Sequence[str]) -> str:
    return ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED:,} more" if names[_NAMED:] else "")
