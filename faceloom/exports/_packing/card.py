"""The README of packed clips, and the declaration of their files and types for Hugging Face ``datasets``."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

from faceloom.curation._analyse.store import hash_inputs
from faceloom.curation._card.card import ADDRESS_LABEL, _write_unless_edited, declare, declare_field
from faceloom.curation._card.sections import (
    UNCHECKED_SECTION,
    declare_licence,
    describe_sources,
    describe_spot_checks,
    escape_cell,
    format_table,
    inherit_checks,
    summarise_spot_checks,
)
from faceloom.exports._packing.samples import LANDMARK_ARRAY_SPECS
from faceloom.runtime.lease import Lease
from faceloom.runtime.lease_file import lease_path
from faceloom.shards._contents.kinds import CARD_NAME, SHARDS_CARD_NAME
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.clip_shards import ClipShardList, find_clip_shards
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord

_README = """\
# Training data

Made by Faceloom. This folder needs neither Faceloom nor the build that it came from.
The tars in `shards/` hold exactly the clips to train on, at {fps} frames per second.
A tar is named after the width, height and frames of its clips, or `mixed` if they may differ.
A sample has {fields}.
The arrays have a row for each frame. Landmarks are in the clip's pixels, and `valid` is false where no face was measured.

```python
from glob import glob
import datasets, webdataset

clips = webdataset.WebDataset(sorted(glob("/path/to/this/folder/shards/*.tar")), shardshuffle=100, empty_check=False, \
nodesplitter=webdataset.split_by_node).decode()
clips = datasets.load_dataset("/path/to/this/folder", split="train", streaming=True)
```

That gives each rank whole tars, so **ranks get unequal shares, or none**, and Accelerate would split them again.
To train on several ranks, in any framework, draw tars at random, and give each worker a fixed number of clips per epoch:

```python
tars = sorted(glob("/path/to/this/folder/shards/*.tar"))
clips = webdataset.WebDataset(tars, resampled=True, shardshuffle=False, nodesplitter=None).decode().with_epoch(1000)
```

For exact epochs, a resume, and batches of one shape, read this folder with `faceloom.open`.

"""
_REMEDY = "delete it to get a new one when the export next changes"


def write_cards(dataset: Path, out: Path, listed: ClipShardList) -> None:
    """A file that the user has edited stays. Raises :class:`UserError`."""
    features = [_declare_member(name) for name in listed.fields]
    description = f"Faceloom clips {hash_inputs([each.sha256 for each in listed.shards])}"
    at_top, beside = (declare(description, f"{folder}*.tar", features) for folder in (f"{SHARD_FOLDER}/", ""))
    text = _README.format(fps=listed.fps, fields=", ".join(f"`{name}`" for name in listed.fields))
    licence = declare_licence(licence for each in listed.origins.values() for _, licence, _ in each)
    text += "\n".join(_describe(dataset, listed))
    _write_unless_edited(out / CARD_NAME, f"---\n{licence}{at_top}---\n\n{text}\n", "<!-- {} -->\n", _REMEDY)
    # This overrules the README. With an edited one, `datasets` would go on serving dropped clips from its cache.
    _write_unless_edited(out / SHARDS_CARD_NAME, at_top, "# {}\n", _REMEDY)
    _write_unless_edited(out / SHARD_FOLDER / SHARDS_CARD_NAME, beside, "# {}\n", _REMEDY)


def refresh_cards(dataset: Path, out: Path | None) -> bool:
    """After a spot check. Returns whether ``out`` is a finished export of shards. Raises :class:`UserError`."""
    if out is None or find_clip_shards(out) is None:
        return False
    with Lease(lease_path(out), "export"):
        if (listed := find_clip_shards(out)) is None or not listed.complete:
            return False
        write_cards(dataset, out, listed)
    return True


def _describe(dataset: Path, listed: ClipShardList) -> Iterator[str]:
    hours = sum(shape[0] * count for each in listed.shards for shape, count in each.shapes) / listed.fps / 3600
    samples = sum(each.samples for each in listed.shards)
    size = sum(each.bytes for each in listed.shards)
    yield from format_table(("samples", "GB", "hours"), [(samples, f"{size / 1e9:,.2f}", f"{hours:,.2f}")])
    record = DatasetRecord.load(dataset)
    yield from describe_spot_checks(
        inherit_checks(summarise_spot_checks(dataset, record, lambda: SampleTable(dataset, record).read_left_out()))
    )
    sources = defaultdict[tuple[str, str], Counter[str]](Counter)
    for source, licence, count in chain.from_iterable(listed.origins.values()):
        sources[escape_cell(source), escape_cell(licence)]["samples"] += count
    if sources:
        yield from describe_sources(sources, ["samples"])
        yield f"Each `meta.json` has its `licence`, and the address of a download as `{ADDRESS_LABEL}`.\n"
    yield UNCHECKED_SECTION


def _declare_member(name: str) -> dict[str, Any]:
    dtype, of_frame = LANDMARK_ARRAY_SPECS.get(name, (None, None))
    return declare_field(name, dtype, None if of_frame is None else (None, *of_frame))
