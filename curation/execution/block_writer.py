"""Write the files of a finished block: its shard, its tables and its captions.

A block is normally written by a task, so that on Ray its samples bypass the driver. Its ledger fragment is written
last, and commits it. A *signature* is a fingerprint for finding duplicates.
"""

import hashlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import NamedTuple

import pyarrow as pa

from faceloom.curation.extraction.shared_tokens import EncodedFields
from faceloom.curation.ledger import Decision, build_fragment_table, write_telemetry
from faceloom.curation.pipeline.reuse_tally import ReuseTally
from faceloom.curation.rules.outcome import Kept
from faceloom.curation.rules.statistics import Statistic
from faceloom.runtime import executor
from faceloom.runtime.engine import WRITER_OPTIONS
from faceloom.runtime.executor import Ref, Remote
from faceloom.runtime.nodes.roster import refuse_unchecked_node
from faceloom.shards.dataset import LEDGER_FOLDER, LayerFile, ledger_path
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.shards.format.writer import write_layer
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.analysis import VideoTables, remove_analysis, write_analysis
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.shards.side_tables.signatures import Signature, write_signatures
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.storage.whole_files import make_folder, serialise_table, write_atomic

CaptionFunction = Callable[[Decision, EncodedFields, Callable[[], VideoTables]], Caption | None]
"""Captions a sample, given its decision, its encoded fields, and a function that fetches the analysis of its video."""


@dataclass(frozen=True)
class BlockCaptioning:
    """How samples are captioned while their block is written.

    Attributes:
        describe: Returns the caption of a sample, or None.
        captioned_blocks: The blocks that are skipped, and so keep the captions that they have.
    """

    describe: CaptionFunction
    captioned_blocks: Collection[int]


class WrittenBlock(NamedTuple):
    """What ``dataset.json`` records about a block.

    Attributes:
        shard: The description of the block's tar.
        ledger: The sha256 of the block's ledger fragment.
    """

    shard: LayerFile
    ledger: str
    reused: ReuseTally | None = None
    """What the block reused from an earlier build. This is not recorded, and serves only the run's final summary."""


def write_block_files(
    root: str,
    block: int,
    decisions: list[Decision],
    samples: list[Ref],
    run_fingerprint: str,
    storage: StorageConfig,
    added_statistics: Sequence[Statistic] = (),
    text_columns: Mapping[str, str] | None = None,
    add_tokens: Callable[..., Iterator[tuple[str, EncodedFields]]] | None = None,
    made_by: str | None = None,
    is_first_attempt: bool = False,
    describe: CaptionFunction | None = None,
) -> WrittenBlock:
    """Write the files of one block, ending with the ledger fragment that commits it.

    Samples are fetched one at a time, to save memory.

    Args:
        root: The dataset folder.
        samples: References to the encoded fields of each kept decision, in the same order.
        run_fingerprint: The configuration fingerprint of the run.
        added_statistics: The statistics of the added measures, which become ledger columns.
        text_columns: The meaning of each text column of the added measures, by name.
        add_tokens: If samples share face tokens, a function like
            :func:`faceloom.curation.extraction.shared_tokens.iter_samples_with_tokens` that takes the sample ids and a
            function to fetch a sample.
        made_by: The version to store in each new row, if the dataset was begun with other algorithms.
        is_first_attempt: Whether no earlier attempt has left files of this block, so that none need be removed.
        describe: Returns the caption of a sample. If None, no captions are written.
    """
    # Ray may have placed this task on a node that has not passed the run's check of its nodes yet.
    refuse_unchecked_node()
    kept_decisions = {decision.clip.clip_id: decision for decision in decisions if isinstance(decision.outcome, Kept)}
    analysis_refs = {
        decision.clip.clip_id: decision.analysis for decision in decisions if decision.analysis is not None
    }
    folder = location(root)
    sample_refs = dict(zip(kept_decisions, samples, strict=True))
    captions = dict[str, Caption]()

    # The samples of a video are consecutive, so one cached analysis serves all their captions. A further sample names
    # its video in `of_clip`.
    @lru_cache(maxsize=1)
    def fetch_analysis(clip_id: str) -> VideoTables:
        """Fetch a video's analysis tables, or return an empty dict if it has none."""
        return (clip_id in analysis_refs and executor.get(analysis_refs[clip_id])) or {}

    def fetch_samples() -> Iterator[tuple[str, EncodedFields]]:
        """Yield the id and the fields of each sample, and collect its caption while it is in memory."""
        unchanged_samples = ((key, executor.get(ref)) for key, ref in sample_refs.items())
        for key, fields in (
            add_tokens(list(kept_decisions), lambda key: executor.get(sample_refs[key]))
            if add_tokens
            else unchanged_samples
        ):
            yield key, fields
            if describe and (
                caption := describe(
                    kept_decisions[key], fields, partial(fetch_analysis, kept_decisions[key].of_clip or key)
                )
            ):
                captions[key] = caption

    # The fragment is written last but serialised first, because the analysis records its checksum.
    rows = build_fragment_table(decisions, run_fingerprint, added_statistics, text_columns)
    if made_by:
        versions = [decision.copied_from.made_by if decision.copied_from else made_by for decision in decisions]
        rows = rows.append_column(MADE_BY_COLUMN, pa.array(versions, pa.string()))
    fragment = serialise_table(rows)

    # `attempts` sets how each transfer to remote storage is retried. It does not repeat this block.
    with attempts(storage):
        if not is_first_attempt:  # A node may have been lost after it committed the block, but before it reported that.
            ledger_path(folder, block).unlink(missing_ok=True)
        shard = write_layer(folder, block, BASE_LAYER, fetch_samples())
        write_telemetry(folder, block, decisions)
        signatures = list_signatures(decisions)
        unsampled_tracks = [
            (decision.clip.clip_id, face_track)
            for decision in decisions
            for face_track in decision.signed_tracks
            if face_track.track not in signatures
        ]
        write_signatures(folder, block, list(signatures.items()), unsampled_tracks)
        if analysis_refs:
            write_analysis(folder, block, map(fetch_analysis, analysis_refs), fragment, fresh=is_first_attempt)
        elif not is_first_attempt:
            remove_analysis(folder, block)
        if captions:
            write_captions(folder, block, captions)
        make_folder(folder / LEDGER_FOLDER)
        write_atomic(ledger_path(folder, block), fragment)
    return WrittenBlock(shard, hashlib.sha256(fragment).hexdigest(), _count_reuse(decisions))


write_block = Remote(write_block_files, **WRITER_OPTIONS)
""":func:`write_block_files` as a task."""


def _count_reuse(decisions: list[Decision]) -> ReuseTally:
    """Count the videos and samples of a block by what they reused from an earlier build."""
    tally = ReuseTally()
    for decision in decisions:
        if decision.reuse is not None and decision.of_clip is None:
            tally.add(decision.reuse)
        if decision.reuse is not None and isinstance(decision.outcome, Kept):
            tally.add_sample(decision.reuse)
    return tally


def list_signatures(decisions: list[Decision]) -> dict[str, Signature]:
    """Return the signatures of the kept decisions, by track id, or by the manifest entry's id if they have no track id."""
    return {
        decision.track or decision.of_clip or decision.clip.clip_id: decision.signature
        for decision in decisions
        if decision.signature is not None and isinstance(decision.outcome, Kept)
    }
