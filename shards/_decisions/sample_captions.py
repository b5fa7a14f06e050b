"""Which caption a sample has: a reviewer's, else the stored one, else its clip's label."""

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards._decisions.places import read_sample_spans
from faceloom.shards._decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards._decisions.verdicts import DecisionResolver
from faceloom.shards._format.inventory import LostFile, read_inventory
from faceloom.shards._side_tables.captions import (
    CAPTIONS_ADVICE,
    CAPTIONS_REPAIR,
    NO_CAPTIONS,
    Caption,
    StoredCaptions,
    by_clip,
    captions_file,
)
from faceloom.shards._side_tables.prompts import read_prompts

CAPTION_FROM_LABEL = "label"
CAPTION_FROM_REVIEW = "review"


class SampleCaptions:
    """The captions of the dataset ``root``, with the reviewers' if ``reviewed``. They lack its ``trigger``.

    Raises :class:`UserError` if a file is lost or damaged.
    """

    def __init__(self, root: Path, *, reviewed: bool = True) -> None:
        self._root = root
        self._expected = read_inventory(root).files
        self._stored = StoredCaptions(root)
        prompts = read_prompts(root)
        self.trigger = None if prompts is None else prompts.trigger
        decisions = list_active_decisions(read_decisions(root)) if reviewed else []
        self._decisions = [each for each in decisions if each.action == "caption"]
        replaced = read_replaced(root) if self._decisions else ReplacedRows(root, None)
        self._replaced = replaced.read_samples()
        self._restored = replaced.restored

    def read(self, part: int, rows: Iterable[Mapping[str, Any]] = ()) -> dict[str, Caption]:
        """The captions of ``part`` by clip id. Labels count only for the given ``rows`` of its ledger."""
        return by_clip(self.read_table([part], rows))

    def read_table(self, parts: Sequence[int], rows: Iterable[Mapping[str, Any]] = ()) -> pa.Table:
        """The same for many ``parts``, with the columns of the stored captions."""
        stored = [NO_CAPTIONS]
        for part, table in zip(parts, self._stored.read(parts), strict=True):
            if table is not None:
                stored.append(table)
            elif captions_file(part) in self._expected:
                raise LostFile.of(self._root, captions_file(part), CAPTIONS_REPAIR, CAPTIONS_ADVICE)
        labels = {row["clip_id"]: text for row in rows if (text := parse_label_caption(row.get("labels")))}
        found = _tabulate(labels, CAPTION_FROM_LABEL)
        for better in (pa.concat_tables(stored), _tabulate(self._reviewers(parts), CAPTION_FROM_REVIEW)):
            found = pa.concat_tables([found.filter(pc.invert(pc.is_in(found["clip_id"], better["clip_id"]))), better])
        return found.filter(pc.not_equal(found["caption"], ""))

    def _reviewers(self, parts: Sequence[int]) -> dict[str, str]:
        """They are stored only as decisions, so that each can be undone."""
        if not self._decisions:
            return {}
        samples = read_sample_spans(self._root, parts)
        named = pa.array({place.source for each in self._decisions for place in each.places}, pa.string())
        samples = samples.filter(pc.is_in(samples["source_key"], named))
        sources = set(samples["source_key"].to_pylist())
        here = [each for each in self._decisions if any(place.source in sources for place in each.places)]
        texts = (
            DecisionResolver(samples, None, self._replaced, None, self._restored).resolve(here).captions if here else {}
        )
        return {samples["clip_id"][row].as_py(): text for row, text in texts.items()}


def _tabulate(texts: Mapping[str, str], source: str) -> pa.Table:
    return pa.table([list(texts), list(texts.values()), [source] * len(texts)], NO_CAPTIONS.schema)


def parse_label_caption(labels: str | None) -> str | None:
    """The ``caption`` in a clip's ``labels``, if it says anything."""
    try:
        caption = json.loads(labels).get("caption") if labels else None
    except (ValueError, AttributeError):  # the labels of an edited manifest may be any text
        return None
    return " ".join(caption.split()) or None if isinstance(caption, str) else None
