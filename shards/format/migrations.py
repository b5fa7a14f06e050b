"""Supply the inventory and the job state that the builds of earlier releases did not store."""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, block_name

_LATER_STEPS = ("choosing stills", "exporting", "writing the audit page")
"""The values of ``step`` in the state of a build's job for the steps that follow its last steps."""


def is_in_later_step(state: Mapping[str, Any]) -> bool:
    """Return whether a build's job has gone on to the steps that change nothing for readers.

    Release 0.7.0 left ``whole`` at None during these, so in its job files only ``step`` shows that the dataset may be
    read.
    """
    return state.get("step") in _LATER_STEPS


def infer_inventory(root: Path, read_file: Callable[[str], bytes | None]) -> tuple[frozenset[str], bool | None]:
    """Return the ``files`` and ``chosen`` for the inventory of a dataset that has none, such as a build of 0.1.0.

    A build whose ``prompts.json`` says that it has described its samples must have the files that its settings produce.
    Any other dataset gets an empty inventory.

    Args:
        read_file: Returns the bytes of one of the dataset's files, or None if it does not exist.
    """
    try:
        if not json.loads(read_file("prompts.json") or b"{}").get("described"):
            return frozenset(), None
        record = DatasetRecord.from_bytes(read_file(RECORD_NAME) or b"", root / RECORD_NAME, "")
    except ValueError, AttributeError, UserError:  # The readers of these files report the damage.
        return frozenset(), None
    nonempty_blocks = [file.part for file in record.shards if file.samples]
    # `continues` is non-empty if the dataset has changed since it was first complete. Blocks that were added later may
    # be waiting for their captions, so only the first is required then.
    files = {
        f"captions/{block_name(block)}.parquet"
        for block in (nonempty_blocks[:1] if record.continues else nonempty_blocks)
    }

    # `people.find` makes a build identify people, and `people.photos` is set if `--person` chose among them by photos.
    # With `copies.keep=best`, a build lists the near-duplicates.
    people_config = record.config.get("people", {})
    files |= {"prompts.json", "people.parquet"} if people_config.get("find") else {"prompts.json"}
    if record.config.get("copies", {}).get("keep") == "best":
        files.add("copies.parquet")
    return frozenset(files), True if people_config.get("photos") else None
