"""The folder of a run: which run it belongs to, and what it contains.

::

    run.json              configuration, data, left-out samples, initial weights and launcher; another run is refused
    lineage.parquet       the samples of the run and of the runs before it, for takedowns
    checkpoints/          step-00000200 … (faceloom.training.checkpoint)
    metrics.jsonl         one line per report; tensorboard/ holds the same
    validation/           videos of held-out clips
    heartbeats/           what each rank is doing (faceloom.training.ranks.heartbeat), and whether the run is running
"""

import json
from collections.abc import Mapping
from functools import partial
from typing import Any

import faceloom
from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.shards._side_tables.receipts import told_of
from faceloom.storage._whole_files import file_names, make_folder, read_bytes, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.training._steering.changes import find_conflicts
from faceloom.training.position import Position

RECORD = "run.json"
CHECKPOINTS = "checkpoints"
HEARTBEATS = "heartbeats"
METRICS = "metrics.jsonl"
CHECKPOINT_RECORD = "checkpoint.json"
EXPORT_RECORD = "faceloom.json"
"""The records of a checkpoint and of an export are named here, where they can be looked for without importing torch."""
_FROM_RELEASE_KEY = "from_release"
"""In the record of an export: it is the release with merged adapters, and is animated with the release's smoothing."""
BASE = "base_weights"
"""Key of the digest of an adapter's base: in ``deciding`` of its run, and in the record of its export."""


def refuse_second_start(out: AnyPath) -> None:
    """Raise :class:`UserError` if ``out`` holds a run, which only ``--resume`` may continue."""
    out = location(out)
    if RECORD in file_names(out):
        raise UserError(f"{out} already holds a run; continue it with --resume, or choose another --out")


def claim(out: AnyPath, record: Mapping[str, Any], resume: bool, position: Position | None = None) -> None:
    """Make ``out`` the folder of the run that ``record`` describes, or check that it already is.

    ``record`` has the keys ``deciding`` (everything that decides the trained weights, which must be equal on resume),
    ``config`` (the whole configuration, whose other settings may change) and ``drawings`` (see
    :mod:`faceloom.training.export`). Raises :class:`UserError` if the folder belongs to another run, if it belongs to this
    run and ``resume`` is false, or if it cannot be written. With the ``position`` of its newest checkpoint, the stages may
    differ in what comes after it.
    """
    out = location(out)
    path = out / RECORD
    there = file_names(out)
    if RECORD not in there:
        # A run deletes lines of the former and folders of the latter, so both must be its own.
        taken = [out / name for name in there if name == METRICS]
        taken += [out / CHECKPOINTS / name for name in file_names(out / CHECKPOINTS) if name.startswith("step-")]
        if taken:
            raise UserError(f"{taken[0]} exists, but was not written by a run of Faceloom; choose another --out")
    else:
        if not resume:
            refuse_second_start(out)
        before = read_record(out)
        compare = differences if position is None else partial(find_conflicts, position=position)
        changed = compare(before["deciding"], record["deciding"])
        if before["deciding"].get("samples") != record["deciding"].get("samples"):
            changed += told_of(map(location, record["data"])) if "data" in record else []
        if changed:
            raise UserError(
                f"{out} holds another run; the differences are:\n"
                + "\n".join(f"  {line}" for line in changed)
                + "\nresume with the original settings, or choose another --out (--from takes a checkpoint of this run)"
            )
    try:
        make_folder(out.absolute())
        text = json.dumps({"faceloom": faceloom.__version__, **record}, indent=2, sort_keys=True)
        write_atomic(path, text.encode())
    except OSError as error:
        raise UserError(f"cannot write to {out}: {error.strerror}; choose another --out") from None


def read_record(out: AnyPath) -> dict[str, Any]:
    """``run.json`` of the run in ``out``. Raises :class:`UserError` if it is missing or cannot be read."""
    path = location(out) / RECORD
    try:
        record: dict[str, Any] = json.loads(read_bytes(path))
    except OSError as error:
        raise UserError(
            f"{path}: {error.strerror}; give the folder of a run, as named by `faceloom train --out`"
        ) from None
    except ValueError as error:
        raise UserError(f"{path} is not valid JSON: {error}; restore it from a backup, or start another run") from None
    if not isinstance(record, dict) or not {"config", "deciding"} <= record.keys():
        raise UserError(
            f"{path} does not describe a run of Faceloom; give the folder of a run, or choose another --out"
        )
    return record
