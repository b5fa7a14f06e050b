"""Write the README of an export that is packed into tars, and the metadata that declares its files and types to Hugging
Face ``datasets``.

These files are called *cards*. A *spot check* is a reviewer's rating of randomly drawn samples.

``shard_list`` is the content of the export's ``shards.json``. Its ``fields`` are the members of each sample, and its
``origins`` map each volume to tuples of ``(source dataset, licence, number of samples)``. Each shard's ``shapes`` are
pairs of ``(frames, height, width)`` and the number of such clips.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any

from faceloom.curation.analysis.store.cache import hash_inputs
from faceloom.curation.card.card import ADDRESS_LABEL, declare, declare_field, write_unless_edited
from faceloom.curation.card.sections import (
    UNCHECKED_SECTION,
    declare_licence,
    describe_sources,
    describe_spot_checks,
    escape_cell,
    format_table,
    inherit_checks,
    summarise_spot_checks,
)
from faceloom.exports.tars.samples import LANDMARK_ARRAY_SPECS
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.contents.kinds import CARD_NAME, SHARDS_CARD_NAME
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.format.clip_shards import VALIDATION_FOLDER, ClipShardList, find_clip_shards

_README = """\
# Training data

This training set was exported by Faceloom. You can use it without Faceloom, and without the build \
that it came from.
The tar files in `shards/` contain exactly the clips to train on, at {fps} frames per second.
Each tar file is named after the width, height and frame count of its clips, or `mixed` if these may differ.
Each sample has the fields {fields}.
Arrays have one row per frame. Landmarks are in the clip's pixel coordinates, and `valid` is false for frames \
in which no face was detected.

```python
from glob import escape, glob
import datasets, webdataset

clips = webdataset.WebDataset(sorted(glob(escape("/path/to/this/folder") + "/shards/*.tar")), \
shardshuffle=100, empty_check=False, nodesplitter=webdataset.split_by_node).decode()
clips = datasets.load_dataset("/path/to/this/folder", split="train", streaming=True)
```

This assigns whole tar files to each rank, so **ranks get unequal amounts of data, or none**, and Accelerate \
would split the data a second time.
For distributed training in any framework, sample the tar files at random, and let each worker read a fixed \
number of clips per epoch:

```python
tars = sorted(glob(escape("/path/to/this/folder") + "/shards/*.tar"))
clips = webdataset.WebDataset(tars, resampled=True, shardshuffle=False, nodesplitter=None).decode().with_epoch(1000)
```

For exact epochs, resumable iteration, and batches of clips with the same shape, read this folder with `faceloom.open`.

"""
_VALIDATION_TEXT = """\
The tar files in `{folder}/shards/` are held out for validation. They contain {clips}, which the tables below omit.
Read them with `split="validation"`, or pass the folder `{folder}` to `faceloom.open`.

"""
_EDITED_CARD_REMEDY = "delete it to have it regenerated the next time the export changes"


def write_cards(dataset: Path, out: Path, shard_list: ClipShardList, held_out: ClipShardList | None = None) -> None:
    """Write the export's README and metadata files, except those that the user has edited.

    Args:
        held_out: The list of the shards for validation, if the export holds people out.

    Raises:
        UserError: If the dataset cannot be read, or a file cannot be written.
    """
    features = [_declare_member(name) for name in shard_list.fields]

    # The description changes whenever a tar does, which makes `datasets` renew its cache.
    shard_lists = [shard_list, held_out] if held_out else [shard_list]
    description = f"Faceloom clips {hash_inputs([shard.sha256 for listed in shard_lists for shard in listed.shards])}"

    # `datasets` refuses a split without files, so an empty one is not declared.
    num_held_out = sum(shard.samples for shard in held_out.shards) if held_out else 0
    validation_tars = f"{VALIDATION_FOLDER}/{SHARD_FOLDER}/*.tar" if num_held_out else None
    top_metadata = declare(description, f"{SHARD_FOLDER}/*.tar", features, validation_tars)
    shard_folder_metadata = declare(description, "*.tar", features)
    text = _README.format(fps=shard_list.fps, fields=", ".join(f"`{name}`" for name in shard_list.fields))
    if num_held_out:
        text += _VALIDATION_TEXT.format(folder=VALIDATION_FOLDER, clips=pluralize(num_held_out, "clip", grouped=True))
    licence = declare_licence(
        licence for listed in shard_lists for counts in listed.origins.values() for _, licence, _ in counts
    )
    text += "\n".join(_iter_summary_lines(dataset, shard_list))
    write_unless_edited(
        out / CARD_NAME, f"---\n{licence}{top_metadata}---\n\n{text}\n", "<!-- {} -->\n", _EDITED_CARD_REMEDY
    )
    # `datasets` prefers this file's metadata to the README's. An edited README is no longer updated, so if it had the
    # only copy, the description would stay the same, and `datasets` would keep serving dropped clips from its cache.
    write_unless_edited(out / SHARDS_CARD_NAME, top_metadata, "# {}\n", _EDITED_CARD_REMEDY)
    write_unless_edited(out / SHARD_FOLDER / SHARDS_CARD_NAME, shard_folder_metadata, "# {}\n", _EDITED_CARD_REMEDY)


def refresh_cards(dataset: Path, out: Path | None) -> bool:
    """Rewrite an export's cards after a spot check. Return False, and do nothing, unless ``out`` is a finished export
    of shards.

    Raises:
        UserError: If another process is writing to the export, or if the cards cannot be written.
    """
    if out is None or find_clip_shards(out) is None:
        return False

    # The lease keeps other writers out. Read the list again under it, because it may have changed.
    with Lease(lease_path(out), "export"):
        if (shard_list := find_clip_shards(out)) is None or not shard_list.complete:
            return False
        write_cards(dataset, out, shard_list, find_clip_shards(out / VALIDATION_FOLDER))
    return True


def _iter_summary_lines(dataset: Path, shard_list: ClipShardList) -> Iterator[str]:
    """Yield the README's lines on the export's size, spot checks, sources and licences, and on what was not checked."""
    hours = (
        sum(shape[0] * count for shard in shard_list.shards for shape, count in shard.shapes) / shard_list.fps / 3600
    )
    num_samples = sum(shard.samples for shard in shard_list.shards)
    num_bytes = sum(shard.bytes for shard in shard_list.shards)
    yield from format_table(("samples", "GB", "hours"), [(num_samples, f"{num_bytes / 1e9:,.2f}", f"{hours:,.2f}")])

    # The spot checks were made on the dataset and not on this export, which `inherit_checks` adds to their text.
    record = DatasetRecord.load(dataset)
    yield from describe_spot_checks(
        inherit_checks(summarise_spot_checks(dataset, record, lambda: SampleTable(dataset, record).read_left_out()))
    )
    counts_by_source = defaultdict[tuple[str, str], Counter[str]](Counter)
    for source, licence, count in chain.from_iterable(shard_list.origins.values()):
        counts_by_source[escape_cell(source), escape_cell(licence)]["samples"] += count
    if counts_by_source:
        yield from describe_sources(counts_by_source, ["samples"])
        yield (
            "Each `meta.json` records the sample's `licence` and, if its source video was downloaded, the URL as "
            f"`{ADDRESS_LABEL}`.\n"
        )
    yield UNCHECKED_SECTION


def _declare_member(name: str) -> dict[str, Any]:
    """Return the ``datasets`` feature declaration of one member of a sample. Landmark arrays have a variable number of
    frames.
    """
    dtype, frame_shape = LANDMARK_ARRAY_SPECS.get(name, (None, None))
    return declare_field(name, dtype, None if frame_shape is None else (None, *frame_shape))
