"""List the samples of a block that can be captioned. Their fields are read on demand."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from PIL import Image

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.derivation.samples import read_stored_field
from faceloom.shards.index import DamageError, Entry, read_index
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.storage.location import location


class CaptionImages(NamedTuple):
    """The images that a model sees instead of frames of the sample's video.

    Attributes:
        load_images: Loads the images.
        prompt_prefix: A text that is put before the prompt.
    """

    load_images: Callable[[], list[Image.Image]]
    prompt_prefix: str = ""


@dataclass(frozen=True)
class Sample:
    """A kept sample for which a caption is requested.

    Attributes:
        source_key: The name of the video from which it comes.
        field: Returns one of the sample's stored fields, such as ``video.mp4``, by name.
    """

    clip_id: str
    source_key: str
    field: Callable[[str], Any]
    images: CaptionImages | None = None
    """Images that replace the frames of the sample's video, if any, as when a still is captioned."""

    def question(self, prompt: str) -> str:
        """Return the prompt for this sample, preceded by the text that comes with its replacement images, if any."""
        return prompt if self.images is None else f"{self.images.prompt_prefix} {prompt}".lstrip()


def iter_kept_samples(root: Path, block: int, taken_down: TakedownKeys) -> Iterator[tuple[Sample, str | None]]:
    """Yield each kept sample of a block, with its labels as JSON or None. Samples that were taken down are left out.

    A sample reads its fields on demand, so it is small enough to be sent to a worker.

    Args:
        taken_down: Identifies the footage that was removed from the dataset by a takedown, and must stay out of it.
    """
    rows = next(LedgerTable(root, [block]).iter_samples(["source_key", "labels"], taken_down)).to_pylist()
    entries_by_clip: dict[str, dict[str, Entry]] = {}
    try:
        for entry in read_index(index_path(root, block)).entries:
            entries_by_clip.setdefault(entry.key, {})[entry.field] = entry
    except DamageError as error:
        raise _make_damage_error(root, error) from None
    for row in rows:
        read_sample_field = partial(
            _read_sample_field, str(root.absolute()), block, entries_by_clip.get(row["clip_id"], {})
        )
        yield Sample(row["clip_id"], row["source_key"], read_sample_field), row.get("labels")


def _read_sample_field(root: str, block: int, entries: Mapping[str, Entry], name: str) -> Any:
    """Read and decode one field of a sample from its block's tar file. Raise :class:`UserError` if it is missing or
    damaged.

    Args:
        entries: The index entries of the sample's fields, by name.
    """
    try:
        return read_stored_field(tar_path(location(root), block), entries[name])
    except (DamageError, KeyError, ValueError) as error:
        raise _make_damage_error(root, error) from error


def _make_damage_error(root: Path | str, error: Exception) -> UserError:
    """Create the error for a damaged dataset, which tells the user to run ``faceloom verify``."""
    return UserError(f"{error}; to see what else is damaged, run: faceloom verify {quote_path(root)}")
