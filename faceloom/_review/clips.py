"""The kept samples of a dataset, with what the page shows of each. Row numbers are the same in all that is built on them."""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._review.doubt import Doubts, statistics_of
from faceloom.curation._audio.said import TRANSCRIPT
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.exports._given_caption import choose_caption
from faceloom.errors import UserError
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.captions import COLUMNS
from faceloom.shards._format.places import read_samples
from faceloom.shards._format.replaced import Replaced
from faceloom.shards.dataset import DatasetRecord

MOST_SAMPLES = 2_000_000
_WORDS = f"{TRANSCRIPT}_text"


@dataclass(frozen=True)
class Clips:
    """``samples`` has the columns ``SAMPLES``. ``words`` is what is said, or null.

    ``captions`` are those that hold without a reviewer's, for an export whose caption is ``default``. They lack the
    ``trigger``, so that it does not get into what reviewers write.
    """

    config: CurationConfig
    samples: pa.Table
    default: str
    trigger: str | None
    captions: pa.Array
    words: pa.Array
    doubts: Doubts
    replaced: Replaced

    @classmethod
    def of(cls, dataset: Path, default: str) -> "Clips":
        """Read them. Raises :class:`UserError` if the dataset is unfinished, damaged or too large."""
        record = DatasetRecord.load_complete(dataset)
        if (count := sum(shard.samples for shard in record.shards if shard.layer == "base")) > MOST_SAMPLES:
            raise UserError(
                f"{dataset} has {count:,} samples, and review shows at most {MOST_SAMPLES:,}; "
                "take a part of it with faceloom shards repack --where"
            )
        config = recorded_config(record.config)
        table = SampleTable(dataset, record, reviewed=False)
        names = sorted({*statistics_of(config), _WORDS}.intersection(table.schema.names))
        rows = table.read(["clip_id", *COLUMNS, *names], "not_dropped")  # no drop counts here
        samples = read_samples(dataset, table.sources.parts)
        samples = samples.filter(pc.is_in(samples["clip_id"], rows["clip_id"])).combine_chunks()
        said = zip(*(rows[name].to_pylist() for name in COLUMNS), strict=True)
        captions = pa.array((choose_caption(text, by, default) if text else default for text, by in said), pa.string())
        words = rows[_WORDS].combine_chunks() if _WORDS in names else pa.nulls(len(rows), pa.string())
        known = {name: np.asarray(rows[name], np.float64) for name in names if name != _WORDS}
        trigger = table.sources.captions.trigger
        return cls(
            config,
            samples,
            default,
            trigger,
            captions,
            words,
            Doubts.of(known, len(rows), config),
            table.sources.replaced,
        )

    def row_of(self, clip_id: str) -> int:
        """Raises :class:`UserError` if there is no such sample."""
        row: int = pc.index(self.samples["clip_id"], clip_id).as_py()
        if row < 0:
            raise UserError("this clip is no longer in the dataset; reload the page")
        return row

    def aligned(self, ids: pa.ChunkedArray | pa.Array, values: pa.ChunkedArray | pa.Array) -> pa.Array:
        """For each sample, its one of ``values``, which belong to the clips ``ids``; null if it has none."""
        return pa.chunked_array(values.take(pc.index_in(self.samples["clip_id"], ids))).combine_chunks()
