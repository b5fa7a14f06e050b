"""Which caption a sample has: a reviewer's, else the stored one, else its clip's label."""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from faceloom.shards._format.captions import CAPTIONS_ADVICE, CAPTIONS_REPAIR, Caption, captions_file, find_captions
from faceloom.shards._format.decisions import in_force, read_decisions
from faceloom.shards._format.inventory import LostFile, read_inventory
from faceloom.shards._format.places import read_samples
from faceloom.shards._format.prompts import read_prompts
from faceloom.shards._format.verdicts import Judge

FROM_LABEL, FROM_REVIEW = "label", "review"


class SampleCaptions:
    """The captions of the dataset ``root``, with the reviewers' if ``reviewed``. They lack its ``trigger``.

    Raises :class:`UserError` if a file is lost or damaged.
    """

    def __init__(self, root: Path, *, reviewed: bool = True) -> None:
        self._root, self._expected = root, read_inventory(root).files
        prompts = read_prompts(root)
        self.trigger = None if prompts is None else prompts.trigger
        decisions = in_force(read_decisions(root)) if reviewed else []
        self._decisions = [each for each in decisions if each.action == "caption"]

    def read(self, part: int, rows: Iterable[Mapping[str, Any]] = ()) -> dict[str, Caption]:
        """The captions of ``part`` by clip id. Labels count only for the given ``rows`` of its ledger."""
        stored = find_captions(self._root, part)
        if stored is None and captions_file(part) in self._expected:
            raise LostFile.of(self._root, captions_file(part), CAPTIONS_REPAIR, CAPTIONS_ADVICE)
        labels = {row["clip_id"]: Caption(text, FROM_LABEL) for row in rows if (text := parse_label(row.get("labels")))}
        return {clip: each for clip, each in (labels | (stored or {}) | self._reviewers(part)).items() if each.text}

    def _reviewers(self, part: int) -> dict[str, Caption]:
        """They are stored only as decisions, so that each can be undone."""
        if not self._decisions:
            return {}
        samples = read_samples(self._root, [part])
        sources = set(samples["source_key"].to_pylist())
        here = [each for each in self._decisions if any(place.source in sources for place in each.places)]
        texts = Judge(samples, None).verdicts(here).captions if here else {}
        return {samples["clip_id"][row].as_py(): Caption(text, FROM_REVIEW) for row, text in texts.items()}


def parse_label(labels: str | None) -> str | None:
    """The ``caption`` in a clip's ``labels``, if it says anything."""
    try:
        caption = json.loads(labels).get("caption") if labels else None
    except (ValueError, AttributeError):  # the labels of an edited manifest may be any text
        return None
    return " ".join(caption.split()) or None if isinstance(caption, str) else None
