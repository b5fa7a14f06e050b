"""The README of packed clips, and the declaration of their files and types for Hugging Face ``datasets``."""

from pathlib import Path
from typing import Any

from faceloom.curation._analyse.store import digest
from faceloom.curation.exports._packing.samples import ARRAYS
from faceloom.shards._format.card import CARD_NAME, SHARDS_CARD_NAME, UNCHECKED, _replace, declare, declare_field
from faceloom.shards._format.clip_shards import ClipShards
from faceloom.shards.dataset import SHARD_FOLDER

_README = """\
# Training data

Made by Faceloom. This folder needs neither Faceloom nor the build that it came from.
The tars in `shards/` hold exactly the clips to train on, at {fps} frames per second; `shards.json` lists them.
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


def write_cards(out: Path, listed: ClipShards) -> None:
    """A file that the user has edited stays. Raises :class:`UserError`."""
    features = [_declare_member(name) for name in listed.fields]
    description = f"Faceloom clips {digest([each.sha256 for each in listed.shards])}"
    at_top, beside = (declare(description, f"{folder}*.tar", features) for folder in (f"{SHARD_FOLDER}/", ""))
    text = _README.format(fps=listed.fps, fields=", ".join(f"`{name}`" for name in listed.fields))
    _replace(out / CARD_NAME, f"---\n{at_top}---\n\n{text}{UNCHECKED}\n", "<!-- {} -->\n", _REMEDY)
    # This overrules the README. With an edited one, `datasets` would go on serving dropped clips from its cache.
    _replace(out / SHARDS_CARD_NAME, at_top, "# {}\n", _REMEDY)
    _replace(out / SHARD_FOLDER / SHARDS_CARD_NAME, beside, "# {}\n", _REMEDY)


def _declare_member(name: str) -> dict[str, Any]:
    dtype, of_frame = ARRAYS.get(name, (None, None))
    return declare_field(name, dtype, None if of_frame is None else (None, *of_frame))
