"""Read what a training run or its data already specify, so that the user need not repeat it. This does not import torch.

A run validates on a separate dataset, or on the samples that ``--hold-out-people`` split off its training data.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.dataset_path import lacks_file
from faceloom.shards.layers import layer_record_path
from faceloom.shards.reading.files import find_earlier, load_records
from faceloom.shards.reading.skipped import LEFT_OUT_KEY, SkippedSamples
from faceloom.shards.schema import TOKENS_LAYER
from faceloom.storage.location import location
from faceloom.training.run_folder import CHECKPOINTS, RECORD, read_record

SPLIT_KEY = "hold_out_people"
"""The key of the split in the record of a run that validates on a part of its own data."""


def find_run_record(folder: Path) -> dict[str, Any]:
    """Return the record of the run in ``folder``, or an empty dictionary if there is none. Raise :class:`UserError` if
    it is damaged.
    """
    return {} if lacks_file(folder, RECORD) else read_record(folder)


def find_run_unless_dataset(folder: Path) -> dict[str, Any]:
    """Return the record of the run in a folder that may instead be a dataset, or an empty dictionary if there is no run.

    A dataset takes precedence, and gives an empty dictionary too. A folder whose storage is failing may count as a
    dataset, whose reader then reports the error.
    """
    return find_run_record(folder) if lacks_file(folder, RECORD_NAME) else {}


def find_start_record(start: Path | None) -> dict[str, Any]:
    """Return the record of the run to which the checkpoint ``start`` belongs, or an empty dictionary if there is none."""
    folder = start and start.absolute().parent
    return find_run_record(folder.parent) if folder and folder.name == CHECKPOINTS else {}


def choose_face_tokens(data: Sequence[Path], preferred: str) -> str:
    """Return the kind of face tokens, ``siglip`` or ``patches``, that all datasets have.

    If both kinds are possible, or neither, return ``preferred``. The run itself then reports any mismatch.
    """
    kinds = {"siglip", "patches"}
    for root in data:
        with suppress(UserError):
            # A dataset has the kind that it was curated with, and also SigLIP's tokens if these were added as a layer.
            stored_kind = load_records(str(root))[0].config.get("face", {}).get("encoder")
            kinds &= {stored_kind, "siglip"} if layer_record_path(root, TOKENS_LAYER).exists() else {stored_kind}
    return kinds.pop() if len(kinds) == 1 else preferred


def find_held_out(run: Path, record: Mapping[str, Any]) -> tuple[Path, SkippedSamples | None]:
    """Find the data on which a run validates.

    Returns:
        The dataset, and the samples in it that are not held out. The latter is None unless the run has split the dataset.

    Raises:
        UserError: If the run has no held-out data, or if the dataset is unreadable or no longer the one that was split.
    """
    if not record.get("held_out"):
        raise UserError(f"{run} has no held-out data; pass a dataset instead, or start a run with --hold-out-people")
    root = location(record["held_out"])

    # The skip list is keyed by the checksum that the dataset had when it was split. Adding videos or taking some down
    # changes the checksum, so an earlier one of the same dataset is accepted too (`find_earlier`).
    skipped = record[LEFT_OUT_KEY]["held_out"] if SPLIT_KEY in record else None
    remedy = "if it has moved, resume the run once with the dataset's new path"
    try:
        dataset_record = load_records(str(root))[0]
    except UserError as error:
        raise UserError(f"cannot read the held-out data of {run} ({error}); {remedy}") from None
    if skipped is not None and dataset_record.checksum not in skipped and not find_earlier(dataset_record, skipped):
        raise UserError(
            f"{root} is no longer the dataset that {run} split into training and validation samples; {remedy}"
        )
    return root, skipped
