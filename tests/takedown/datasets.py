"""Make a dataset, take footage down from it, and read what is left."""

import hashlib
import json
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq

from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.shards.contents import erasure
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import read_field, read_index
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.storage import atomic_replace
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import reserved, take_down
from tests.curation.ledgers import write_whole_dataset
from tests.shards.analysed import add_analysis
from tests.shards.layered import add_latents

ANNA = Request(persons=("anna",))


def decision(name: str, person: str | None = None, licence: str = "CC0", *, kept: bool = True) -> Decision:
    clip = Clip("set", f"{name}.mp4", f"/videos/{name}.mp4", person_id=person, licence=licence)
    return Decision(clip, Kept() if kept else Rejected("too_short", 1.0, 3.0), wall_s={"probe": 1.0})


def make(root: Path, *blocks: Sequence[Decision], latents: bool = True) -> Path:
    write_whole_dataset(root, blocks)
    for block_number, block in enumerate(blocks):
        captions = {each.clip.clip_id: Caption(f"of {each.clip.source_key}", "table") for each in block}
        write_captions(root, block_number, captions)
    (root / "telemetry" / "curate.jsonl").write_text(
        "".join(json.dumps({"clip": each.clip.source_key, "message": "?"}) + "\n" for block in blocks for each in block)
    )
    add_analysis(root)
    return add_latents(root) if latents else root


def take(roots: Sequence[Path], request: Request = ANNA, reason: str = "asked by mail") -> dict[Path, str]:
    with reserved(roots):
        return take_down(find(roots, request), reason)


def members(root: Path, layer: str = "base") -> dict[str, bytes]:
    return {
        entry.member: read_field(tar_path(root, block, layer), entry)
        for block in range(DatasetRecord.load(root).manifest.blocks)
        for entry in read_index(index_path(root, block, layer)).entries
    }


def files(root: Path) -> dict[str, str]:
    return {
        str(path.relative_to(root)): hashlib.sha256(path.read_bytes()).hexdigest()
        for path in root.rglob("*")
        if path.is_file()
    }


def texts(root: Path) -> str:
    """All that can be read in the files of a dataset, except its receipts."""
    told = []
    for path in root.rglob("*"):
        if path.suffix == ".parquet":
            told.append(str(pq.read_table(path).to_pylist()))
        elif path.is_file() and path.parent.name != "takedowns":
            told.append(path.read_bytes().decode("latin-1"))
    return "".join(told)


def clip_id(name: str) -> str:
    return decision(name).clip.clip_id


def _dying(step: int, work: Callable[[], Any]) -> bool:
    """Do ``work`` in a process that is killed at its ``step``-th write or move of a file. Returns whether it was."""
    child = os.fork()
    if not child:
        calls = iter(range(step))

        def until_dead(function: Callable[..., Any]) -> Callable[..., Any]:
            def call(*arguments: Any) -> Any:
                if next(calls, None) is None:
                    os._exit(9)
                return function(*arguments)

            return call

        from faceloom.shards.contents import stored_layer
        from faceloom.shards.format import record
        from faceloom.shards.side_tables import analysis

        writers = (
            (erasure, "write_atomic"),
            (record, "write_atomic"),
            (analysis, "write_atomic"),
            (stored_layer, "write_table"),
        )
        try:
            for module, name in (*writers, (atomic_replace, "move_file")):
                setattr(module, name, until_dead(getattr(module, name)))
            work()
        except BaseException:
            os._exit(1)
        os._exit(0)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert status in (0, 9)
    return status == 9
