"""Says how many samples of a build look squeezed or stretched."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._batches import Fragments
from faceloom.host._plural import counted

_NARROWEST, _WIDEST = 0.78, 1.3  # see bench.picture


def squeezed_lines(dataset: Path) -> Iterator[str]:
    """A note, if the ledger of ``dataset`` has such samples. Raises :class:`UserError` if it cannot be read."""
    samples, example, stretch = 0, "", pc.field("picture_face_stretch")
    is_odd = (pc.field("outcome") == "kept") & ((stretch < _NARROWEST) | (stretch > _WIDEST))
    for batch in Fragments(dataset).batches(["outcome", "source_key", "picture_face_stretch"]):
        if "picture_face_stretch" in batch.column_names and len(found := batch.filter(is_odd)):
            samples, example = samples + len(found), example or found["source_key"][0].as_py()
    if samples:
        yield (
            f"note: the face looks squeezed or stretched in {counted(samples, 'sample', grouped=True)}, for example "
            f"in {example}; correct the aspect ratio of such footage first"
        )
