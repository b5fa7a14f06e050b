"""Write the summary's notes on image quality: ungraded colour, distorted faces, uneven motion and generated footage.

Each function reads the ledger, and raises :class:`UserError` if it cannot. Its rows with the outcome ``kept`` are the
samples. The column ``picture_face_stretch`` is a face's width over its height, relative to the average face, and
``GENERATED_STATISTIC`` is 1 if the source file's metadata declares it as generated.
"""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.compute as pc

from faceloom.curation.crop.config import ExportConfig
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.format.photos import PHOTO_RULE
from faceloom.shards.format.source_identity import NAME_COLUMNS
from faceloom.video.files.tags import GENERATED_STATISTIC

_MIN_FACE_STRETCH = 0.78
"""A face with a lower ``picture_face_stretch`` looks squeezed; see ``bench.picture``."""
_MAX_FACE_STRETCH = 1.3
"""A face with a higher ``picture_face_stretch`` looks stretched; see ``bench.picture``."""
_MAX_STEP_VARIATION = 0.3
"""Motion is uneven if the standard deviation of the steps in source frames, divided by their mean, exceeds this.

That ratio is 0.33 when going from 24 to 16 fps, and 0.18 from 30 to 16 fps.
"""


def describe_ungraded_samples(dataset: Path) -> Iterator[str]:
    """Yield a note if some samples look ungraded, with the grey image of a camera whose LUT has not been applied."""
    num_ungraded, num_samples, example = _count_matching_samples(dataset, "ungraded", lambda flags: flags == 1)
    if num_ungraded:
        yield (
            f"note: in {num_ungraded:,} of {pluralize(num_samples, 'sample', grouped=True)}, such as those of "
            f"{example}, the image looks ungraded (flat and grey), which a model would learn; apply the camera's LUT "
            "to such footage first"
        )


def describe_squeezed_faces(dataset: Path) -> Iterator[str]:
    """Yield a note if the faces of some samples look squeezed or stretched."""
    num_distorted, _, example = _count_matching_samples(
        dataset, "picture_face_stretch", lambda ratio: (ratio < _MIN_FACE_STRETCH) | (ratio > _MAX_FACE_STRETCH)
    )
    if num_distorted:
        yield (
            f"note: the face looks squeezed or stretched in {pluralize(num_distorted, 'sample', grouped=True)}, for example "
            f"in {example}; correct the aspect ratio of such footage first"
        )


def describe_generated_footage(dataset: Path) -> Iterator[str]:
    """Yield a note if the files of some samples or photos declare that they are generated."""
    num_samples = 0
    num_photos = 0
    example_rows: list[dict[str, Any]] = []
    ledger = LedgerTable(dataset)
    for batch in ledger.iter_batches(["outcome", "rule", *NAME_COLUMNS, GENERATED_STATISTIC]):
        if GENERATED_STATISTIC in batch.column_names:
            is_used = (pc.field("outcome") == "kept") | (pc.field("rule") == PHOTO_RULE)
            if len(generated_rows := batch.filter(is_used & (pc.field(GENERATED_STATISTIC) == 1))):
                # Samples have no rule, whereas photos have `PHOTO_RULE`.
                num_batch_samples = generated_rows["rule"].null_count
                num_samples += num_batch_samples
                num_photos += len(generated_rows) - num_batch_samples
                example_rows = example_rows or generated_rows.slice(0, 1).to_pylist()
    if example_rows:
        (example,) = name_sources(ledger.root, example_rows)
        counts = (
            pluralize(count, name, grouped=True)
            for count, name in ((num_samples, "sample"), (num_photos, "photo"))
            if count
        )
        remedy = f'; export-clips --where "{GENERATED_STATISTIC} = 0" excludes such samples' if num_samples else ""
        yield (
            f"note: the files' metadata declares {' and '.join(counts)} as wholly or partly generated, for example in "
            f"{example}{remedy}. Signatures are not verified, and files without such a declaration may be generated "
            "too"
        )


def describe_uneven_motion(dataset: Path, export: ExportConfig) -> Iterator[str]:
    """Yield a note if converting some samples to the export's frame rate makes their motion uneven.

    There is no note without an export, or if ``export.even_steps`` interpolates the frames.
    """
    if export.even_steps or not export.frames:
        return

    def is_uneven(source_fps: np.ndarray) -> np.ndarray:
        step = source_fps / export.fps
        # Each step advances a whole number of source frames, and this fraction p of the steps is rounded up. Their
        # standard deviation is therefore sqrt(p (1 - p)), and their mean is `step`.
        rounded_up_fraction = step % 1
        return np.asarray(
            (step > 1) & (np.sqrt(rounded_up_fraction * (1 - rounded_up_fraction)) > _MAX_STEP_VARIATION * step)
        )

    num_uneven, num_samples, example = _count_matching_samples(dataset, "source_fps", is_uneven)
    if num_uneven:
        yield (
            f"note: in {num_uneven:,} of {pluralize(num_samples, 'sample', grouped=True)}, such as those of "
            f"{example}, converting to {export.fps} fps makes the motion judder; a new build with --set "
            "export.even_steps=true interpolates the frames instead"
        )


def _count_matching_samples(
    dataset: Path, column: str, matches: Callable[[np.ndarray], np.ndarray]
) -> tuple[int, int, str]:
    """Return the number of samples that match, the number of all samples, and the source of the first match or "".

    Args:
        matches: Maps the values of ``column``, with NaN for null, to a boolean mask.
    """
    num_matches = 0
    num_samples = 0
    example_rows: list[dict[str, Any]] = []
    ledger = LedgerTable(dataset)
    for batch in ledger.iter_batches(["outcome", *NAME_COLUMNS, column]):
        sample_rows = batch.filter(pc.equal(batch["outcome"], "kept"))
        num_samples += len(sample_rows)
        if column in sample_rows.column_names and len(
            matching_rows := sample_rows.filter(matches(np.asarray(sample_rows[column], float)))
        ):
            num_matches = num_matches + len(matching_rows)
            example_rows = example_rows or matching_rows.slice(0, 1).to_pylist()
    return num_matches, num_samples, name_sources(ledger.root, example_rows)[0] if example_rows else ""
