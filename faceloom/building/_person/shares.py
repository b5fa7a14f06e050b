"""How much of a dataset each person has, and how much of them was skipped."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.ledger import read_fragments
from faceloom.curation.rules.table import NOT_IN_PHOTOS
from faceloom.shards._format.tracks import track_of
from faceloom.shards.dataset import DatasetRecord, ledger_path

_COLUMNS = ["clip_id", "of_clip", "track", "outcome", "stretches"]


@dataclass(frozen=True)
class Shares:
    """By person's id; under None, what belongs to nobody's lane."""

    samples: Counter[str | None]
    seconds: Counter[str | None]
    """Of the samples."""
    skipped_s: Counter[str | None]
    """Of lanes that were far from the build's photos."""


def shares_of(dataset: Path, people: pa.Table) -> Shares:
    """Count the complete ``dataset``. Raises :class:`UserError` if its ledger cannot be read."""
    paths = [ledger_path(dataset, part) for part in range(DatasetRecord.load(dataset).manifest.blocks)]
    shares = Shares(Counter(), Counter(), Counter())
    for part, ledger in enumerate(read_fragments(paths, _COLUMNS)):
        lanes = people.filter(pc.equal(people["part"], part)).select(["clip_id", "lane", "t0_s", "track", "person"])
        by_track = {row["track"]: row["person"] for row in lanes.to_pylist()}
        by_start = {(row["clip_id"], row["lane"], row["t0_s"]): row["person"] for row in lanes.to_pylist()}
        kept = ledger.filter(pc.equal(ledger["outcome"], "kept"))
        by_sample = dict(zip(kept["clip_id"].to_pylist(), map(by_track.get, track_of(kept).to_pylist()), strict=True))
        shares.samples.update(by_sample.values())
        for row in ledger.select(["clip_id", "stretches"]).drop_null().to_pylist():
            for each in row["stretches"]:
                seconds = each["t1_s"] - each["t0_s"]
                if each["sample"] in by_sample:
                    shares.seconds[by_sample[each["sample"]]] += seconds
                elif each["rule"] == NOT_IN_PHOTOS:
                    shares.skipped_s[by_start.get((row["clip_id"], each["lane"], each["t0_s"]))] += seconds
    return shares
