"""Determine the caption of each sample: a reviewer's if there is one, else the stored one, else a label from the manifest.

Labels are kept in the ledger. Stored captions lie in one file per block, in ``captions/``. A reviewer's caption is a
decision, whose places are matched against the samples.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards.decisions.trims import read_made_trims
from faceloom.shards.decisions.verdicts import DecisionResolver
from faceloom.shards.format.inventory import LostFile, read_inventory
from faceloom.shards.side_tables.captions import (
    CAPTIONS_ADVICE,
    CAPTIONS_REPAIR,
    NO_CAPTIONS,
    Caption,
    StoredCaptions,
    by_clip,
    captions_file,
)
from faceloom.shards.side_tables.prompts import read_prompts

CAPTION_FROM_LABEL = "label"
CAPTION_FROM_REVIEW = "review"


class SampleCaptions:
    """Reads the captions of a dataset's samples. Creating and using it raises :class:`UserError` if a file is lost or
    damaged.

    Args:
        reviewed: Whether the reviewers' captions count.

    Attributes:
        trigger: The word that calls up the trained person or style, if the dataset has one. It is not added to the
            captions.
    """

    def __init__(self, root: Path, *, reviewed: bool = True) -> None:
        self._root = root
        self._required_files = read_inventory(root).files
        self._stored = StoredCaptions(root)
        prompts = read_prompts(root)
        self.trigger = None if prompts is None else prompts.trigger
        decisions = read_decisions(root) if reviewed else []
        self._decisions = [decision for decision in list_active_decisions(decisions) if decision.action == "caption"]
        self._trims = [decision for decision in decisions if decision.action == "cut"]

        # Samples are replaced when their manifest entry is processed again, and restored if they count again after
        # that. The replaced samples show whether a video has changed since a reviewer captioned it, so they are read
        # only if a reviewer has written a caption.
        replaced = read_replaced(root) if self._decisions else ReplacedRows(root, None)
        self._replaced = replaced.read_samples()
        self._restored = replaced.restored

    def read(self, block: int, rows: Iterable[Mapping[str, Any]] = ()) -> dict[str, Caption]:
        """Return the captions of one block by sample id.

        Args:
            rows: The block's ledger rows whose ``labels`` may supply a caption. The labels of other rows are not read.
        """
        return by_clip(self.read_table([block], rows))

    def read_table(self, blocks: Sequence[int], rows: Iterable[Mapping[str, Any]] = ()) -> pa.Table:
        """Return the non-empty captions of ``blocks``, as a table with ``clip_id``, ``caption`` and ``caption_from``.

        Args:
            rows: The ledger rows whose ``labels`` may supply a caption. The labels of other rows are not read.
        """
        stored_tables = [NO_CAPTIONS]

        # A block may have no captions file. That is an error only if the inventory names it.
        for block, table in zip(blocks, self._stored.read(blocks), strict=True):
            if table is not None:
                stored_tables.append(table)
            elif captions_file(block) in self._required_files:
                raise LostFile.of(self._root, captions_file(block), CAPTIONS_REPAIR, CAPTIONS_ADVICE)

        # Start with the labels, override them with the stored captions, and those with the reviewers'.
        labels = {row["clip_id"]: text for row in rows if (text := parse_label_caption(row.get("labels")))}
        captions = _make_caption_table(labels, CAPTION_FROM_LABEL)
        for overriding_captions in (
            pa.concat_tables(stored_tables),
            _make_caption_table(self._resolve_review_captions(blocks), CAPTION_FROM_REVIEW),
        ):
            captions = pa.concat_tables(
                [
                    captions.filter(pc.invert(pc.is_in(captions["clip_id"], overriding_captions["clip_id"]))),
                    overriding_captions,
                ]
            )
        return captions.filter(pc.not_equal(captions["caption"], ""))

    def _resolve_review_captions(self, blocks: Sequence[int]) -> dict[str, str]:
        """Return the reviewers' captions in ``blocks`` by sample id. They are stored only as decisions, so that each
        can be undone.
        """
        if not self._decisions:
            return {}
        samples = read_sample_spans(self._root, blocks)
        captioned_sources = pa.array(
            {place.source for decision in self._decisions for place in decision.places}, pa.string()
        )
        samples = samples.filter(pc.is_in(samples["source_key"], captioned_sources))
        sources = set(samples["source_key"].to_pylist())
        relevant_decisions = [
            decision for decision in self._decisions if any(place.source in sources for place in decision.places)
        ]
        if not relevant_decisions:
            return {}

        # Captions do not depend on the people, who are passed as None. The result is keyed by the row in `samples`.
        trims = read_made_trims(self._root, samples, self._trims)
        texts = (
            DecisionResolver(samples, None, self._replaced, trims, self._restored).resolve(relevant_decisions).captions
        )
        return {samples["clip_id"][row].as_py(): text for row, text in texts.items()}


def _make_caption_table(texts: Mapping[str, str], source: str) -> pa.Table:
    """Convert texts by sample id into a table of captions, all of which have ``source`` as their ``caption_from``."""
    return pa.table([list(texts), list(texts.values()), [source] * len(texts)], NO_CAPTIONS.schema)


def parse_label_caption(labels: str | None) -> str | None:
    """Return the ``caption`` in a manifest entry's JSON ``labels`` with normalised whitespace, or None if it is absent,
    blank or invalid.
    """
    try:
        caption = json.loads(labels).get("caption") if labels else None
    except ValueError, AttributeError:  # the labels of an edited manifest may be any text
        return None
    return " ".join(caption.split()) or None if isinstance(caption, str) else None
