"""The layout of a training run's folder, and the check that it belongs to the run that writes to it.

The record, ``run.json``, identifies the run. The lineage lets a takedown find the runs that used some footage.

::

    run.json          configuration, datasets, skipped samples, initial weights and launcher
    lineage.parquet   the samples of this run and of the runs that it started from, for takedowns
    checkpoints/      step-00000200 … (see faceloom.training.checkpoint_files)
    metrics.jsonl     one line per report; tensorboard/ holds the same
    log.jsonl         the progress, warnings and errors that the run has printed
    validation/       videos of held-out samples
    heartbeats/       what each rank is doing (see faceloom.training.distributed.heartbeat), and whether the run is running
"""

import json
from collections.abc import Mapping
from functools import partial
from typing import Any

import faceloom
from faceloom.config import differences
from faceloom.errors import UserError
from faceloom.runtime.failures import make_write_error
from faceloom.shards.side_tables.receipts import describe_latest_takedowns
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import file_names, make_folder, read_bytes, write_atomic
from faceloom.training.position import Position
from faceloom.training.runs.changes import find_conflicts

RECORD = "run.json"
CHECKPOINTS = "checkpoints"
HEARTBEATS = "heartbeats"
METRICS = "metrics.jsonl"
LOG = "log.jsonl"
CHECKPOINT_RECORD = "checkpoint.json"
EXPORT_RECORD = "faceloom.json"
"""The file that describes an exported model. It and :data:`CHECKPOINT_RECORD` are named here, so that they can be
looked for without importing torch.
"""
FROM_RELEASE_KEY = "from_release"
"""The key in an export's record that says whether the model is SkyReels-A1's published one with merged adapters. Such a
model is animated with the smoothing of SkyReels-A1's code.
"""
BASE = "base_weights"
"""The key of the hash of an adapter's base model, both under ``deciding`` in ``run.json`` and in the export's record."""


def refuse_second_start(out: AnyPath) -> None:
    """Raise :class:`UserError` if ``out`` holds a run, which only ``--resume`` may continue."""
    out = location(out)
    if RECORD in file_names(out):
        raise UserError(f"{out} already contains a run; continue it with --resume, or choose another --out")


def claim(out: AnyPath, record: Mapping[str, Any], resume: bool, position: Position | None = None) -> None:
    """Write ``run.json`` to ``out``, after checking that the folder is unused or already belongs to this run.

    Args:
        record: The description of the run. Its key ``deciding`` has everything that determines the trained weights, and
            must be unchanged on resuming. ``config`` is the whole configuration, whose other settings may change.
            ``drawings`` says how the landmarks were drawn (see :mod:`faceloom.training.export`).
        resume: Whether the folder may already hold this run.
        position: The position of the run's newest checkpoint. If given, the stages may differ in what comes after it.

    Raises:
        UserError: If the folder belongs to another run, holds a run although ``resume`` is False, or cannot be written.
    """
    out = location(out)
    path = out / RECORD
    existing_names = file_names(out)
    if RECORD not in existing_names:
        # A run deletes lines of the metrics file and old checkpoint folders, so it must not take over anybody else's.
        foreign_paths = [out / name for name in existing_names if name == METRICS]
        foreign_paths += [
            out / CHECKPOINTS / name for name in file_names(out / CHECKPOINTS) if name.startswith("step-")
        ]
        if foreign_paths:
            raise UserError(
                f"{foreign_paths[0]} exists, but was not written by a run of Faceloom; choose another --out"
            )
    else:
        if not resume:
            refuse_second_start(out)
        stored_record = read_record(out)

        # Both functions return one line per changed setting. `find_conflicts` allows changes to the steps that are
        # still to come.
        compare = differences if position is None else partial(find_conflicts, position=position)
        conflicts = compare(stored_record["deciding"], record["deciding"])

        # `samples` is a hash of the datasets and of their order. If it has changed, also name any takedowns, which may
        # explain that.
        if stored_record["deciding"].get("samples") != record["deciding"].get("samples"):
            conflicts += describe_latest_takedowns(map(location, record["data"])) if "data" in record else []
        if conflicts:
            raise UserError(
                f"{out} contains a run with different settings; the differences are:\n"
                + "\n".join(f"  {line}" for line in conflicts)
                + "\nresume with the original settings, or choose another --out "
                "(add --from to start from a checkpoint of this run)"
            )

    try:
        make_folder(out.absolute())
        text = json.dumps({"faceloom": faceloom.__version__, **record}, indent=2, sort_keys=True)
        write_atomic(path, text.encode())
    except OSError as error:
        raise make_write_error(out, error, "choose another --out") from None


def read_record(out: AnyPath) -> dict[str, Any]:
    """Return the contents of ``run.json`` in ``out``. Raise :class:`UserError` if it is missing, unreadable or invalid."""
    path = location(out) / RECORD
    try:
        record: dict[str, Any] = json.loads(read_bytes(path))
    except OSError as error:
        raise UserError(f"{path}: {error.strerror}; pass the folder of a run, as in `faceloom train --out`") from None
    except ValueError as error:
        raise UserError(f"{path} is not valid JSON: {error}; restore it from a backup, or start another run") from None
    if not isinstance(record, dict) or not {"config", "deciding"} <= record.keys():
        raise UserError(
            f"{path} does not describe a run of Faceloom; pass the folder of a run, or choose another --out"
        )
    return record
