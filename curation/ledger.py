"""Write and read the ledger, the Parquet table with the outcome and all statistics of each manifest entry.

A block's fragment holds nothing that varies from run to run, so timings are stored separately, in ``telemetry/``.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.manifest.clips import SCHEMA as MANIFEST_SCHEMA
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.reuse_tally import VideoReuse
from faceloom.curation.rules.outcome import Failed, Kept, Outcome, Rejected
from faceloom.curation.rules.statistics import STATISTICS, Statistic
from faceloom.shards.catalogue.ledger_reader import read_ledger_blocks, read_ledger_files
from faceloom.shards.dataset import LEDGER_FOLDER, TELEMETRY_FOLDER, block_name, ledger_path
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.ledger_columns import STRETCHES_TYPE, TRIED_TRIMS_COLUMN, TRIM_COLUMN, TURNS_COLUMN
from faceloom.shards.side_tables.signatures import Signature, SignedFaceTrack
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import block_tables, file_names, write_table


def statistic_fields(statistics: Iterable[Statistic]) -> list[pa.Field]:
    """Return one float64 column per statistic, with its unit, scope and meaning as metadata."""
    return [
        pa.field(
            statistic.name,
            pa.float64(),
            metadata={"unit": statistic.unit, "stage": statistic.scope, "meaning": statistic.meaning},
        )
        for statistic in statistics
    ]


SCHEMA = pa.schema(
    [
        *MANIFEST_SCHEMA,
        pa.field("of_clip", pa.string()),
        pa.field("window", pa.int32(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),
        pa.field("rule", pa.string()),
        pa.field("value", pa.float64()),
        pa.field("threshold", pa.float64()),
        pa.field("stage", pa.string()),
        pa.field("error", pa.string()),
        pa.field("message", pa.string()),
        pa.field("failed_with", pa.string()),
        pa.field("decoder", pa.string()),
        pa.field("audio_unused", pa.string()),
        pa.field("file_checksum", pa.string()),
        pa.field(TRIM_COLUMN, pa.string()),
        pa.field(TRIED_TRIMS_COLUMN, pa.string()),
        pa.field("shard_sample", pa.int32()),
        *statistic_fields(STATISTICS.values()),
        pa.field("leap_marks", pa.list_(pa.float64())),
        pa.field("text_boxes", pa.list_(pa.float32())),
        pa.field("track", pa.string()),
        pa.field("lane", pa.int32()),
        pa.field("stretches", STRETCHES_TYPE),
        pa.field(TURNS_COLUMN, pa.string()),
    ]
)
"""The standard columns of the ledger. Added measures append their own.

``rule``, ``value`` and ``threshold`` describe a rejection. ``stage``, ``error`` and ``message`` describe a failure: its
step, the class of its exception and its text. ``review_cut`` has the id of the reviewer's trim that made a sample, and
``review_cuts_tried`` is :attr:`Decision.tried_trims` as JSON. For the others, see :class:`Decision` and
:func:`make_ledger_row`.
"""
_FRAGMENT_PATH_PATTERN = re.compile(rf"(.*/|){LEDGER_FOLDER}/part-(\d{{5}}|[1-9]\d{{5,}})\.parquet")
"""Matches the path of a ledger fragment. The groups are the dataset folder and the block number."""
TELEMETRY_SCHEMA = pa.schema(
    [("clip_id", pa.string()), ("stage", pa.string()), ("wall_s", pa.float64()), ("cpu_s", pa.float64())]
)


class CopyOrigin(NamedTuple):
    """The stored sample that a new one was copied from: its id, and the version of Faceloom that made it.

    The version comes from the column ``made_by``, and is None for a row of the run that began the dataset.
    """

    clip_id: str
    made_by: str | None


@dataclass(frozen=True)
class Decision:
    """The outcome of one entry and the time spent on it: one row of the ledger, and the entry's rows of telemetry.

    Each window after the first has its own decision, whose ``clip`` holds the window's time span.

    Attributes:
        decoder: The video decoder that read the entry, if it is known.
        wall_s: The wall-clock seconds of each processing step.
        cpu_s: The CPU seconds of each processing step.
        of_clip: For a further window, the id of the manifest entry that it comes from. Otherwise None.
        window: The number of the window within its manifest entry, from 0.
        lane: The number of the sample's face track within its shot, under the name of its ledger column.
    """

    clip: Clip
    outcome: Outcome
    statistics: dict[str, float] = field(default_factory=dict)
    decoder: str | None = None
    wall_s: dict[str, float] = field(default_factory=dict)
    cpu_s: dict[str, float] = field(default_factory=dict)
    of_clip: str | None = None
    window: int = 0
    signature: Signature | None = None
    """A fingerprint of the footage for finding duplicates, if the entry passed. It is stored outside the ledger, see
    :mod:`faceloom.shards.side_tables.signatures`.
    """
    signed_tracks: Sequence[SignedFaceTrack] = ()
    """The signatures of all tracked faces, kept or not. Only the decision on the manifest entry has this."""
    text_boxes: list[float] | None = None
    """The boxes of the detected text, as in :class:`faceloom.curation.overlays.text_lines.Text`, or None if text was not
    searched for.
    """
    needs_recycling: bool = False
    """Whether the worker's memory exceeds ``recycle_mib``, so that the engine (the scheduler of the run) should replace
    it. This is not stored.
    """
    retries: int = 0
    """How often fetching the source was retried. This is used for metrics, and is not stored."""
    traceback: str | None = None
    """The traceback of a failure. This is used for the log, and is not stored in the dataset."""
    texts: Mapping[str, str] = field(default_factory=dict)
    """The text results of the measures, by ledger column."""
    track: str | None = None
    """The id of the first sample of the same face track, or None if no window was chosen."""
    lane: int | None = None
    stretches: Sequence[Stretch] | None = None
    """What became of each time span of the entry. Only the decision on the manifest entry has this."""
    reuse: VideoReuse | None = None
    """What was reused for this entry or window, in a run that reuses an earlier build."""
    analysis: object = None
    """Ray's reference to the tables of the entry's analysis. The engine attaches it to the decision on the manifest entry."""
    audio_unused: str | None = None
    """Why the entry's separate audio file was not read. Only the decision on the manifest entry has this."""
    file_checksum: str | None = None
    """The checksum of the source files, or None if the video could not be fetched or changed while it was processed."""
    tried_trims: Mapping[str, str | None] = field(default_factory=dict)
    """For each trim that a reviewer asked for, why it was refused, or None. Only the decision on the manifest entry has this.
    """
    installation: str | None = None
    """The id of the software installation, if the entry failed with an error that suggests a bug. A later run compares
    it with its own, to retry the entry after a fix.
    """
    copied_from: CopyOrigin | None = None
    """The original of a sample that was copied instead of being made again. Samples of former algorithms are copied
    when their entry is processed again to apply a reviewer's trim, see
    :mod:`faceloom.curation.pipeline.migrations.carried_samples`.
    """


def make_ledger_row(decision: Decision, shard_sample: int | None) -> dict[str, Any]:
    """Convert a decision to a ledger row.

    Args:
        shard_sample: The position of the sample in its shard, or None if the entry was not kept.
    """
    clip = decision.clip
    outcome = decision.outcome
    outcome_name = {Kept: "kept", Rejected: "rejected", Failed: "failed"}[type(outcome)]
    return {
        "clip_id": clip.clip_id,
        **vars(clip),
        "of_clip": decision.of_clip,
        "window": decision.window,
        "outcome": outcome_name,
        **vars(outcome),
        "failed_with": decision.installation,
        "decoder": decision.decoder,
        "audio_unused": decision.audio_unused,
        "file_checksum": decision.file_checksum,
        TRIED_TRIMS_COLUMN: json.dumps(decision.tried_trims) if decision.tried_trims else None,
        "shard_sample": shard_sample,
        **decision.statistics,
        "leap_marks": None,  # Read by ``character/migrations.py``, and never filled.
        "text_boxes": decision.text_boxes,
        "track": decision.track,
        "lane": decision.lane,
        "stretches": decision.stretches and [vars(stretch) for stretch in decision.stretches],
        **decision.texts,
    }


def write_fragment(
    root: AnyPath,
    block: int,
    decisions: Sequence[Decision],
    run: str,
    own: Sequence[Statistic] = (),
    texts: Mapping[str, str] | None = None,
) -> None:
    """Write the ledger fragment of a block atomically, which commits the block.

    Args:
        root: The dataset folder.
        run: The configuration fingerprint of the run. A resumed run refuses fragments that have another one.
        own: The statistics of the added measures. Their columns follow the standard ones.
        texts: The meaning of each text column of the added measures, by name. These columns come last.
    """
    write_table(ledger_path(location(root), block), build_fragment_table(decisions, run, own, texts))


def build_fragment_table(
    decisions: Sequence[Decision],
    run_fingerprint: str,
    added_statistics: Sequence[Statistic],
    text_columns: Mapping[str, str] | None,
) -> pa.Table:
    """Build a block's ledger table, with the number of rows and the run's fingerprint in its metadata.

    Args:
        added_statistics: The statistics of the added measures.
        text_columns: The meaning of each text column of the added measures, by name.
    """
    shard_positions = iter(range(len(decisions)))
    rows = [
        make_ledger_row(decision, next(shard_positions) if isinstance(decision.outcome, Kept) else None)
        for decision in decisions
    ]
    text_fields = [
        pa.field(name, pa.string(), metadata={"meaning": meaning}) for name, meaning in (text_columns or {}).items()
    ]
    schema = pa.schema(
        [*SCHEMA, *statistic_fields(added_statistics), *text_fields], {"rows": str(len(rows)), "run": run_fingerprint}
    )
    return pa.Table.from_pylist(rows, schema)


def write_telemetry(root: AnyPath, block: int, decisions: Sequence[Decision]) -> None:
    """Write the wall-clock and CPU time of each step of each entry of a block to a plain Parquet file."""
    root = location(root)
    rows = [
        {"clip_id": decision.clip.clip_id, "stage": stage, "wall_s": wall_s, "cpu_s": decision.cpu_s.get(stage, 0.0)}
        for decision in decisions
        for stage, wall_s in decision.wall_s.items()
    ]
    write_table(root / TELEMETRY_FOLDER / f"{block_name(block)}.parquet", pa.Table.from_pylist(rows, TELEMETRY_SCHEMA))


def find_committed_blocks(root: AnyPath, blocks: int) -> set[int]:
    """Return the numbers of the blocks that have a ledger fragment, among the first ``blocks``."""
    root = location(root)
    names = file_names(root / LEDGER_FOLDER)
    return {block for block in range(blocks) if f"{block_name(block)}.parquet" in names}


def read_ledger(root: AnyPath, columns: Sequence[str] | None = None) -> pa.Table:
    """Read all ledger fragments of a dataset into one table, in manifest order. It is empty if there are none yet.

    Args:
        columns: The columns to read, by default all. Those that the ledger does not have are skipped.

    Raises:
        UserError: If a fragment cannot be read. The message names it.
    """
    names = list(columns) if columns else None
    root = find_dataset(root)
    tables = [*read_fragments(block_tables(root / LEDGER_FOLDER), names)]
    return (
        pa.concat_tables(tables, promote_options="default")  # Fragments may differ in their columns.
        if tables
        else SCHEMA.empty_table().select([name for name in names or SCHEMA.names if name in SCHEMA.names])
    )


def read_fragments(paths: Sequence[AnyPath], columns: list[str] | None) -> Iterator[pa.Table]:
    """Yield the ledger fragments at ``paths``, each with those of ``columns`` that it has, or with all for None.

    Raises:
        UserError: If a fragment cannot be read. The message names it.
    """
    files = [*map(location, paths)]
    remedy = "delete it and run the same `build` or `curate` command again, which processes its videos again"

    # Fragments of a single dataset are read by block number, so that they can come from its catalogue, a cache that
    # holds many fragments per file. Any other files are read by path.
    matches = [match for file in files if (match := _FRAGMENT_PATH_PATTERN.fullmatch(str(file)))]
    if len(matches) == len(files) and len({match[1] for match in matches}) == 1:
        yield from read_ledger_blocks(files[0].parent.parent, [int(match[2]) for match in matches], columns, remedy)
    else:
        yield from read_ledger_files(files, columns, remedy)


def manifest_rows(ledger: pa.Table) -> pa.Table:
    """Return the ledger's rows for manifest entries, without further windows, or all rows if it has no column ``of_clip``."""
    if "of_clip" not in ledger.column_names:
        return ledger
    return ledger.filter(pc.is_null(ledger["of_clip"]))


def iter_block_clip_ids(root: Path, blocks: Iterable[int]) -> Iterator[list[str]]:
    """Yield the ids of the manifest entries in each of these committed blocks."""
    for fragment in read_fragments([ledger_path(root, block) for block in blocks], ["clip_id", "of_clip"]):
        yield manifest_rows(fragment)["clip_id"].to_pylist()
