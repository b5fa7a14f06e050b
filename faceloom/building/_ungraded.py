"""Says how many samples of a build look ungraded."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._batches import Fragments
from faceloom.host._plural import counted


def ungraded_lines(dataset: Path) -> Iterator[str]:
    """A note, if the ledger of ``dataset`` has such samples. Raises :class:`UserError` if it cannot be read."""
    samples, ungraded, example = 0, 0, ""
    for batch in Fragments(dataset).batches(["outcome", "source_key", "ungraded"]):
        kept = batch.filter(pc.equal(batch["outcome"], "kept"))
        samples += len(kept)
        if "ungraded" in kept.column_names and len(found := kept.filter(pc.equal(kept["ungraded"], 1))):
            ungraded, example = ungraded + len(found), example or found["source_key"][0].as_py()
    if ungraded:
        yield (
            f"note: in {ungraded:,} of {counted(samples, 'sample', grouped=True)}, such as those of {example}, the "
            "picture looks ungraded, and a model would learn its grey; apply the camera's LUT to such footage first"
        )
