"""What a run or its data already say, so that no command has to repeat it. This needs no torch."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards._format.finding import _lacks_file
from faceloom.shards._reading.files import find_earlier, load_records
from faceloom.shards._reading.skipped import LEFT_OUT_KEY, SkippedSamples
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.layers import layer_record_path
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.location import location
from faceloom.training.run_folder import CHECKPOINTS, RECORD, read_record

SPLIT_KEY = "hold_out_people"
"""In the record of a run that validates on a part of its own data."""


def find_run_record(folder: Path) -> dict[str, Any]:
    """Read the record of the run in ``folder``; empty if there is none. Raises :class:`UserError` if it is damaged."""
    return {} if _lacks_file(folder, RECORD) else read_record(folder)


def find_run_unless_dataset(folder: Path) -> dict[str, Any]:
    """Like :func:`find_run_record`, where a dataset may be meant. That wins, and its reader reports a failing storage."""
    return find_run_record(folder) if _lacks_file(folder, RECORD_NAME) else {}


def find_start_record(start: Path | None) -> dict[str, Any]:
    """Read the record of the run that has the checkpoint ``start``; empty if there is none."""
    folder = start and start.absolute().parent
    return find_run_record(folder.parent) if folder and folder.name == CHECKPOINTS else {}


def choose_face_tokens(data: Sequence[Path], preferred: str) -> str:
    """Choose a kind of face tokens that all of ``data`` have. Without one, the run says what is wrong."""
    kinds = {"siglip", "patches"}
    for root in data:
        with suppress(UserError):
            stored = load_records(str(root))[0].config.get("face", {}).get("encoder")
            kinds &= {stored, "siglip"} if layer_record_path(root, TOKENS_LAYER).exists() else {stored}
    return kinds.pop() if len(kinds) == 1 else preferred


def find_held_out(run: Path, record: Mapping[str, Any]) -> tuple[Path, SkippedSamples | None]:
    """Find the dataset that ``run`` validates on and, if it has split that, the samples that are not held out.

    Raises :class:`UserError` if there is none, or if it is gone.
    """
    if not record.get("held_out"):
        raise UserError(f"{run} holds nothing out; name a dataset, or start a run with --hold-out-people")
    root = location(record["held_out"])
    skipped = record[LEFT_OUT_KEY]["held_out"] if SPLIT_KEY in record else None
    remedy = "if it has moved, resume the run once with its new place"
    try:
        now = load_records(str(root))[0]
    except UserError as error:
        raise UserError(f"cannot read the held-out data of {run} ({error}); {remedy}") from None
    if skipped is not None and now.checksum not in skipped and not find_earlier(now, skipped):
        raise UserError(f"{root} is no longer the dataset that {run} has split; {remedy}")
    return root, skipped
