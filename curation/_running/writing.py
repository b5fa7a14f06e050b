"""Finishes a decided block where its samples are: the tar, its tables, its captions and their checksums."""

import hashlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Any, NamedTuple

import ray

from faceloom.curation._cut.shared_tokens import EncodedFields
from faceloom.curation._reused import ReuseTally
from faceloom.curation.ledger import Decision, _build_fragment_table, write_telemetry
from faceloom.curation.rules.outcome import Kept
from faceloom.curation.rules.statistics import Statistic
from faceloom.runtime._nodes.roster import refuse_unchecked_node
from faceloom.runtime.engine import _WRITER_OPTIONS
from faceloom.shards._format.writer import write_layer
from faceloom.shards._side_tables.analysis import ClipTables, remove_analysis, write_analysis
from faceloom.shards._side_tables.captions import Caption, write_captions
from faceloom.shards._side_tables.signatures import Signature, write_signatures
from faceloom.shards.dataset import LEDGER_FOLDER, LayerFile, ledger_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import _serialise_table, make_folder, write_atomic
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts

CaptionFunction = Callable[[Decision, EncodedFields, Callable[[], ClipTables]], Caption | None]
"""Gets a kept sample, its encoded fields, and a function that fetches the analysis of its clip."""


@dataclass(frozen=True)
class BlockCaptioning:
    """How the writers ``describe`` their samples. The blocks ``captioned`` keep the captions that they have."""

    describe: CaptionFunction
    captioned: Collection[int]


class WrittenBlock(NamedTuple):
    """What ``dataset.json`` says of a block: its ``shard``, and the sha256 of its ``ledger`` fragment."""

    shard: LayerFile
    ledger: str
    reused: ReuseTally | None = None
    """For the last words of the run that has written it."""


def write_block_files(
    root: str,
    part: int,
    decisions: list[Decision],
    samples: list[ray.ObjectRef],
    run: str,
    storage: StorageConfig,
    own: Sequence[Statistic] = (),
    texts: Mapping[str, str] | None = None,
    share: Callable[..., Iterator[tuple[str, EncodedFields]]] | None = None,
    lacking: Sequence[str] = (),
    fresh: bool = False,
    describe: CaptionFunction | None = None,
) -> WrittenBlock:
    """Write the files of one block, the ledger fragment last.

    Samples are fetched one at a time. ``share`` is :func:`with_tokens`, if they borrow face tokens. A ``fresh`` block has no
    files from an earlier attempt. The ledger of this dataset is ``lacking`` some columns.
    """
    refuse_unchecked_node()
    kept = {each.clip.clip_id: each for each in decisions if isinstance(each.outcome, Kept)}
    analyses = {each.clip.clip_id: each._analysis for each in decisions if each._analysis is not None}
    folder = location(root)
    refs = dict(zip(kept, samples, strict=True))
    captions = dict[str, Caption]()

    @lru_cache(maxsize=1)
    def fetch_analysis(clip_id: str) -> ClipTables:
        return (clip_id in analyses and ray.get(analyses[clip_id])) or {}

    def fetch_samples() -> Iterator[tuple[str, EncodedFields]]:
        plain = ((key, ray.get(ref)) for key, ref in refs.items())
        for key, fields in share(list(kept), lambda key: ray.get(refs[key])) if share else plain:
            yield key, fields
            if describe and (caption := describe(kept[key], fields, partial(fetch_analysis, kept[key].of_clip or key))):
                captions[key] = caption

    fragment = _serialise_table(_build_fragment_table(decisions, run, own, texts).drop_columns(list(lacking)))
    with attempts(storage):
        if not fresh:  # a node may have been lost between its commit and its report
            ledger_path(folder, part).unlink(missing_ok=True)
        shard = write_layer(folder, part, BASE_LAYER, fetch_samples())
        write_telemetry(folder, part, decisions)
        write_signatures(folder, part, list(list_signatures(decisions).items()))
        if analyses:
            write_analysis(folder, part, map(fetch_analysis, analyses), fragment, fresh=fresh)
        elif not fresh:
            remove_analysis(folder, part)
        if captions:
            write_captions(folder, part, captions)
        make_folder(folder / LEDGER_FOLDER)
        write_atomic(ledger_path(folder, part), fragment)
    return WrittenBlock(shard, hashlib.sha256(fragment).hexdigest(), _count_reuse(decisions))


write_block: Any = ray.remote(**_WRITER_OPTIONS)(write_block_files)


def _count_reuse(decisions: list[Decision]) -> ReuseTally:
    tally = ReuseTally()
    for decision in decisions:
        if decision._reuse is not None and decision.of_clip is None:
            tally.add(decision._reuse)
        if decision._reuse is not None and isinstance(decision.outcome, Kept):
            tally.add_sample(decision._reuse)
    return tally


def list_signatures(decisions: list[Decision]) -> dict[str, Signature]:
    """The signature of each clip of the manifest that has a sample, by clip id."""
    return {
        each.track or each.of_clip or each.clip.clip_id: each.signature
        for each in decisions
        if each.signature is not None and isinstance(each.outcome, Kept)
    }
