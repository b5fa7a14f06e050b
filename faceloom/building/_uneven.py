"""Says how many samples of a build move in uneven steps at the trainer's frame rate."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow.compute as pc

from faceloom.curation._batches import Fragments
from faceloom.curation._framing.export_crop import ExportConfig
from faceloom.host._plural import counted

_MOST_SPREAD = 0.3
"""The standard deviation of the steps over their mean. From 24 to 16 fps it is 0.33, and from 30 to 16 it is 0.18."""


def uneven_lines(dataset: Path, export: ExportConfig) -> Iterator[str]:
    """A note, if the ledger of ``dataset`` has such samples. Raises :class:`UserError` if it cannot be read."""
    if export.even_steps or not export.frames:
        return
    samples, uneven, example = 0, 0, ""
    for batch in Fragments(dataset).batches(["outcome", "source_key", "source_fps"]):
        kept = batch.filter(pc.equal(batch["outcome"], "kept"))
        samples += len(kept)
        if "source_fps" not in kept.column_names:
            continue
        step = np.asarray(kept["source_fps"], float) / export.fps
        longer = step % 1  # the share of the steps that are rounded up
        if len(found := kept.filter((step > 1) & (np.sqrt(longer * (1 - longer)) > _MOST_SPREAD * step))):
            uneven, example = uneven + len(found), example or found["source_key"][0].as_py()
    if uneven:
        yield (
            f"note: in {uneven:,} of {counted(samples, 'sample', grouped=True)}, such as those of {example}, motion at "
            f"{export.fps} fps takes uneven steps of one or two source frames; a new build with "
            "--set export.even_steps=true interpolates them"
        )
