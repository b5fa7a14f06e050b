"""Plan a curation run, and commit its blocks without curating anything."""

import hashlib
from pathlib import Path

from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.plan import CurationPlan
from faceloom.curation.preflight import prepare
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards.dataset import RECORD_NAME, ledger_path
from faceloom.shards.format.writer import write_layer
from faceloom.shards.index import read_layer_file
from faceloom.shards.schema import BASE_LAYER
from tests.lean import lean

SETTINGS = lean({"run": {"block_clips": 2}})


def clips(names: str) -> list[Clip]:
    return [Clip("test", name, __file__) for name in names]


def plan(tmp_path: Path, listed: list[Clip], limit: int | None = None) -> CurationPlan:
    write_manifest(listed, tmp_path / "manifest.parquet")
    return prepare(SETTINGS, tmp_path / "manifest.parquet", tmp_path / "dataset", limit)


def carry_out(run: CurationPlan, blocks: range | list[int] = range(99), end: bool = True) -> None:
    """Commit those of the ``blocks`` that are to do, and complete the dataset if that is its ``end``."""
    run.record.save(run.out, run.record_name)
    for block, decided in run.blocks():
        if block in blocks:
            write(run, block, decided)
    for block in run.never_written:
        write(run, block, [])
    if end:
        run.record.model_copy(update={"complete": True}).save(run.out)
        if run.record_name != RECORD_NAME:
            (run.out / run.record_name).unlink()


def write(run: CurationPlan, block: int, decided: list[Clip]) -> None:
    outcome = Rejected("too_short", 1.0, 3.0)
    write_layer(run.out, block, BASE_LAYER, [])
    write_fragment(run.out, block, [Decision(clip, outcome) for clip in decided], run.record.config_fingerprint)


def whole(run: CurationPlan) -> None:
    """Carry out a run whose shards are all empty, with the digests that a finished dataset has."""
    carry_out(run)
    blocks = range(run.record.manifest.blocks)
    ledger = tuple(hashlib.sha256(ledger_path(run.out, block).read_bytes()).hexdigest() for block in blocks)
    shards = tuple(read_layer_file(run.out, block) for block in blocks)
    run.record.model_copy(update={"complete": True, "ledger": ledger, "shards": shards}).save(run.out)
