"""Notes on how many samples of a build look ungraded or squeezed, move in uneven steps, or are declared as generated.

Each function raises :class:`UserError` if the ledger cannot be read.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pyarrow.compute as pc

from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.curation.footage._tags import GENERATED_STATISTIC
from faceloom.host._plural import pluralize
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.photos import PHOTO_RULE

_NARROWEST, _WIDEST = 0.78, 1.3  # see bench.picture
_MOST_SPREAD = 0.3
"""The standard deviation of the steps over their mean. From 24 to 16 fps it is 0.33, and from 30 to 16 it is 0.18."""


def describe_ungraded_samples(dataset: Path) -> Iterator[str]:
    """A note, if samples of ``dataset`` look ungraded."""
    ungraded, samples, example = _count(dataset, "ungraded", lambda flags: flags == 1)
    if ungraded:
        yield (
            f"note: in {ungraded:,} of {pluralize(samples, 'sample', grouped=True)}, such as those of {example}, the "
            "picture looks ungraded, and a model would learn its grey; apply the camera's LUT to such footage first"
        )


def describe_squeezed_faces(dataset: Path) -> Iterator[str]:
    """A note, if faces in ``dataset`` look squeezed or stretched."""
    odd, _, example = _count(dataset, "picture_face_stretch", lambda ratio: (ratio < _NARROWEST) | (ratio > _WIDEST))
    if odd:
        yield (
            f"note: the face looks squeezed or stretched in {pluralize(odd, 'sample', grouped=True)}, for example "
            f"in {example}; correct the aspect ratio of such footage first"
        )


def describe_generated_footage(dataset: Path) -> Iterator[str]:
    """A note, if the files of samples or photos in ``dataset`` declare that they are generated."""
    samples = 0
    photos = 0
    example = ""
    for batch in ClipTable(dataset).iter_batches(["outcome", "rule", "source_key", GENERATED_STATISTIC]):
        if GENERATED_STATISTIC in batch.column_names:
            is_used = (pc.field("outcome") == "kept") | (pc.field("rule") == PHOTO_RULE)
            if len(found := batch.filter(is_used & (pc.field(GENERATED_STATISTIC) == 1))):
                kept = found["rule"].null_count
                samples, photos = samples + kept, photos + len(found) - kept
                example = example or found["source_key"][0].as_py()
    if example:
        counts = (
            pluralize(count, name, grouped=True) for count, name in ((samples, "sample"), (photos, "photo")) if count
        )
        remedy = f'; export-clips --where "{GENERATED_STATISTIC} = 0" leaves out such samples' if samples else ""
        yield (
            f"note: declared as wholly or partly generated: {' and '.join(counts)}, for example in {example}{remedy}. "
            "Signatures are not verified, and a file that declares nothing may be generated too"
        )


def describe_uneven_motion(dataset: Path, export: ExportConfig) -> Iterator[str]:
    """A note, if samples of ``dataset`` move in uneven steps at the rate of the ``export``."""
    if export.even_steps or not export.frames:
        return

    def is_uneven(source_fps: np.ndarray) -> np.ndarray:
        step = source_fps / export.fps
        longer = step % 1  # the share of the steps that are rounded up
        return np.asarray((step > 1) & (np.sqrt(longer * (1 - longer)) > _MOST_SPREAD * step))

    uneven, samples, example = _count(dataset, "source_fps", is_uneven)
    if uneven:
        yield (
            f"note: in {uneven:,} of {pluralize(samples, 'sample', grouped=True)}, such as those of {example}, motion at "
            f"{export.fps} fps takes uneven steps of one or two source frames; a new build with "
            "--set export.even_steps=true interpolates them"
        )


def _count(dataset: Path, column: str, matches: Callable[[np.ndarray], np.ndarray]) -> tuple[int, int, str]:
    """The samples whose ``column`` (NaN if null) ``matches``, all samples, and the source of the first match."""
    count = 0
    samples = 0
    example = ""
    for batch in ClipTable(dataset).iter_batches(["outcome", "source_key", column]):
        kept = batch.filter(pc.equal(batch["outcome"], "kept"))
        samples += len(kept)
        if column in kept.column_names and len(found := kept.filter(matches(np.asarray(kept[column], float)))):
            count = count + len(found)
            example = example or found["source_key"][0].as_py()
    return count, samples, example
