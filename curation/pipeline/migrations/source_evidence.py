"""Verify a source that an earlier release has curated.

Such a release kept a source's checksum only in the block's stored analysis, if at all, and ignored a crop that the file
stores.
"""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import pyarrow as pa

from faceloom.curation.pipeline.migrations.source_check import source_matches_sample
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.stored_checksums import read_block_checksums
from faceloom.video.probe import Probe


@dataclass(frozen=True)
class SourceEvidence:
    """What a dataset holds to identify a source whose ledger row has no checksum.

    Attributes:
        root: The dataset.
        block: The block that has the row.
        clip: The id of the input video, under which its analysis is stored.
        sample: The id of the row's sample, or None if the row was not kept.
        crf: The quality setting with which the sample's video was encoded.
    """

    root: Path
    block: int
    clip: str
    sample: str | None
    crf: int

    def find_checksum(self) -> str | None:
        """Return the source's checksum from the block's stored analysis, or None if it is not there."""
        return _read_checksums(self.root, self.block).get(self.clip)

    def match(self, probed: Probe) -> bool:
        """Return whether the file ``probed`` shows the sample's images. Return True if they cannot be compared."""
        if self.sample is None:
            return True
        try:
            index = read_index(index_path(self.root, self.block))
            tar = tar_path(self.root, self.block)
            meta, video = (read_field(tar, index.entry(self.sample, name)) for name in ("meta.json", "video.mp4"))
        except DamageError, KeyError:
            return True
        return source_matches_sample(probed, decode_field("meta.json", meta), video, self.crf)


@dataclass(frozen=True)
class LedgerPlace:
    """Where the ledger row of an input video is: its dataset, its block if that is known, and its id."""

    root: Path
    block: int | None
    clip: str

    def ignored_crop(self, probed: Probe) -> bool:
        """Return whether the video was curated without the crop that its file stores, as earlier versions did."""
        if probed.crop is None:
            return False
        table = LedgerTable(self.root, None if self.block is None else [self.block])
        row = table.find([self.clip], ["width_px", "height_px"]).get(self.clip, {})
        return bool(row.get("width_px")) and _was_read_uncropped(probed, row["width_px"], row["height_px"])


@lru_cache(maxsize=256)
def _read_checksums(root: Path, block: int) -> dict[str, str]:
    """Return the source checksums in the stored analysis of one block, by clip id."""
    return {row["clip_id"]: row["source"] for row in read_block_checksums(root, block).to_pylist()}


def was_analysed_uncropped(segments: pa.Table, probed: Probe) -> bool:
    """Return whether the table of segments in a stored analysis has the size of the file without its stored crop."""
    sizes = zip(segments["width"].to_pylist(), segments["height"].to_pylist(), strict=True)
    return any(_was_read_uncropped(probed, width, height) for width, height in sizes)


def _was_read_uncropped(probed: Probe, width: float, height: float) -> bool:
    """Return whether a dataset that stored this frame size read the file without its container's crop.

    That is assumed if the file has a crop, and none of its cropped frames has this size.
    """
    return probed.crop is not None and (width, height) not in {(span.width, span.height) for span in probed.parts}
