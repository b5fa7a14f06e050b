"""Read the samples of a dataset as :class:`KeptSample` objects, each with its source, caption and reference image."""

from collections import Counter
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.curation.audio.stored_turns import StoredTurns
from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline import curated_source
from faceloom.exports.clips.drivers import Drivers
from faceloom.exports.clips.speech import read_single_voice_transcripts
from faceloom.exports.clips.takes import REFERENCE_META, KeptSample
from faceloom.exports.updates.prompts import resolve_export_captions
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import index_path
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.format.ledger_columns import TRIM_COLUMN, TURNS_COLUMN
from faceloom.shards.index import DamageError, explain_damage, read_index
from faceloom.shards.side_tables.receipts import COLUMNS, read_takedown_keys

_SAMPLE_FIELDS = ("meta.json", "landmarks.u16.npy")
"""The fields of a clip's own sample that extraction reads."""
_LEDGER_COLUMNS = [*dict.fromkeys([*COLUMNS, *curated_source.COLUMNS, "labels", TRIM_COLUMN, TURNS_COLUMN])]


class KeptSampleReader:
    """Reads the kept samples of a dataset block by block. What the blocks share is read only once.

    Args:
        caption: The caption for clips that have none.
    """

    def __init__(
        self, dataset: Path, caption: str, drivers: Drivers | None, config: CurationConfig | None = None
    ) -> None:
        self.dataset = dataset
        self._caption = caption
        self._drivers = drivers
        self._taken_down = read_takedown_keys(dataset)
        self._captions = SampleCaptions(dataset)
        self._source_finder = curated_source.SourceFinder(dataset, config)

    def read(
        self, block: int, only: Collection[str] | None, hidden: Collection[str], held_out: Collection[str] = ()
    ) -> list[KeptSample]:
        """Return the kept samples of one block, in the order of its tar. Raise :class:`UserError` if the block is damaged.

        Samples that were taken down are skipped.

        Args:
            only: The ids of the clips to return, or None for all.
            hidden: The ids of samples that must not provide the ``reference.jpg`` of another clip.
            held_out: The ids of the samples for validation, which share images only with each other.
        """
        dataset = self.dataset
        drivers = self._drivers
        taken_down = self._taken_down
        (ledger,) = LedgerTable(dataset, [block]).iter_samples(_LEDGER_COLUMNS, taken_down)
        # A driver is known only by its path, and takedowns may name a video by corpus and key. So collect the corpora
        # to which a driver may belong. The scope None also reads the ledger rows of rejected videos, because the
        # driver's corpus may have no sample in this block.
        all_samples = SampleTable(dataset).read(["dataset"], None, [block]) if drivers and taken_down else ledger

        # A corpus is a named collection of footage, which the ledger stores in its column `dataset`.
        is_taken_down = partial(taken_down.has_file, corpora=all_samples["dataset"].unique().to_pylist())

        rows = [row for row in ledger.to_pylist() if only is None or row["clip_id"] in only]
        captions = resolve_export_captions(self._captions, block, rows, self._caption)
        reference_ids = _assign_reference_samples([row for row in rows if row["clip_id"] not in hidden], held_out)
        transcripts = read_single_voice_transcripts(dataset, block, [row["clip_id"] for row in rows])
        num_clips_by_source: Counter[tuple[str, str]] = Counter()
        try:
            index = read_index(index_path(dataset, block))
            clips = []
            for row, source in zip(rows, self._source_finder.find(rows, [block] * len(rows)), strict=True):
                entries = {name: index.entry(row["clip_id"], name) for name in _SAMPLE_FIELDS}
                reference_id = reference_ids.get(row["clip_id"], row["clip_id"])
                entries["reference.jpg"] = index.entry(reference_id, "reference.jpg")
                entries[REFERENCE_META] = index.entry(reference_id, "meta.json")
                clip = source.clip
                caption = captions[row["clip_id"]]
                index_in_source = num_clips_by_source[clip.dataset, clip.source_key]
                num_clips_by_source[clip.dataset, clip.source_key] += 1
                # The pairs may have been compared before the footage was moved, so also try its recorded path.
                driver = (
                    (
                        drivers.of(clip.path, index_in_source, is_taken_down)
                        or drivers.of(row["path"], index_in_source, is_taken_down)
                    )
                    if drivers
                    else None
                )
                kept_sample = KeptSample(
                    block,
                    clip,
                    row["clip_id"],
                    entries,
                    caption,
                    driver,
                    transcripts.get(row["clip_id"]),
                    turns=StoredTurns.from_cell(row.get(TURNS_COLUMN)),
                    curated_source=source,
                )
                clips.append(replace(kept_sample, trim_id=row.get(TRIM_COLUMN)))
            return clips
        except (DamageError, KeyError) as error:
            raise explain_damage(error, dataset) from None


def _assign_reference_samples(rows: list[dict[str, Any]], held_out: Collection[str]) -> dict[str, str]:
    """Map each sample's id to that of another sample that is known to show the same person in the same source, or else
    to itself.

    Samples are grouped by their face track. Only those without a track are grouped by their person id, or else by their
    manifest entry, which is less certain: after a shot change, the only face, or the one in a given box, may be
    somebody else's. A held-out sample is never paired with one for training.
    """
    # Samples share a `track` if they show the same person in the same shot. `of_clip` is the id of the manifest entry
    # from which a further sample was taken, and is null for its first one.
    groups: dict[tuple[object, ...], list[str]] = {}
    for row in rows:
        identity = (
            ("person", row["person_id"]) if row.get("person_id") else ("clip", row.get("of_clip") or row["clip_id"])
        )
        identity = ("track", row["track"]) if row.get("track") else identity
        key = row["dataset"], row["source_key"], row["clip_id"] in held_out, *identity
        groups.setdefault(key, []).append(row["clip_id"])

    # Each sample takes the one before it in its group, and the first takes the last.
    return {clip_id: group[index - 1] for group in groups.values() for index, clip_id in enumerate(group)}
