"""The ledger: Parquet files with one row per clip, which holds its outcome and every statistic; one fragment per block.

A clip of the manifest may become several samples. Its row describes the first one. Each further sample has a row of its own
below, which is not a clip of the manifest: see ``of_clip``.

The fragment is the last file written for a block, so its presence commits the block. It holds nothing that differs from run
to run. What a run cost is stored apart, in ``telemetry/``.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._reused import ClipReuse
from faceloom.curation._stretches import Stretch
from faceloom.curation.manifest.clips import SCHEMA as MANIFEST_SCHEMA
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed, Kept, Outcome, Rejected
from faceloom.curation.rules.statistics import STATISTICS, Statistic
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.ledger_columns import CUT_COLUMN, STRETCHES_TYPE, TRIED_CUTS_COLUMN
from faceloom.shards._format.ledger_reading import read_ledger_files, read_ledger_parts
from faceloom.shards._side_tables.signatures import Signature
from faceloom.shards.dataset import _TELEMETRY_FOLDER, LEDGER_FOLDER, ledger_path, part_name
from faceloom.storage._whole_files import file_names, part_tables, write_table
from faceloom.storage.location import AnyPath, location


def statistic_fields(statistics: Iterable[Statistic]) -> list[pa.Field]:
    """The columns of these statistics."""
    return [
        pa.field(s.name, pa.float64(), metadata={"unit": s.unit, "stage": s.scope, "meaning": s.meaning})
        for s in statistics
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
        pa.field(CUT_COLUMN, pa.string()),
        pa.field(TRIED_CUTS_COLUMN, pa.string()),
        pa.field("shard_sample", pa.int32()),
        *statistic_fields(STATISTICS.values()),
        pa.field("leap_marks", pa.list_(pa.float64())),
        pa.field("text_boxes", pa.list_(pa.float32())),
        pa.field("track", pa.string()),
        pa.field("lane", pa.int32()),
        pa.field("stretches", STRETCHES_TYPE),
    ]
)
_FRAGMENT = re.compile(rf"(.*/|){LEDGER_FOLDER}/part-(\d{{5}}|[1-9]\d{{5,}})\.parquet")
TELEMETRY_FOLDER = _TELEMETRY_FOLDER
TELEMETRY_SCHEMA = pa.schema(
    [("clip_id", pa.string()), ("stage", pa.string()), ("wall_s", pa.float64()), ("cpu_s", pa.float64())]
)


@dataclass(frozen=True)
class Decision:
    """What became of one clip and what it cost (seconds by step): one row of the ledger, and the clip's rows of telemetry.

    ``window`` numbers the windows of a clip of the manifest from 0. Windows from 1 on are clips of their own, with their own
    span. Their ``of_clip`` is the id of the clip of the manifest.
    """

    clip: Clip
    outcome: Outcome
    statistics: dict[str, float] = field(default_factory=dict)
    decoder: str | None = None
    wall_s: dict[str, float] = field(default_factory=dict)
    cpu_s: dict[str, float] = field(default_factory=dict)
    of_clip: str | None = None
    window: int = 0
    leap_marks: list[float] | None = None
    """What :func:`faceloom.curation.character._leap_marks.leap_marks` returned, if the face was followed."""
    signature: Signature | None = None
    """Of the clip of the manifest, if it passed. Stored apart, see :mod:`faceloom.shards._side_tables.signatures`."""
    text_boxes: list[float] | None = None
    """Where text was found, if it was looked for, as :class:`faceloom.curation.measure.text.Text` has it."""
    worn: bool = False
    """Whether the worker has grown beyond its ``recycle_mib``. Used by the engine; not in any file."""
    retries: int = 0
    """How often fetching the source was retried. Used for metrics; not in any file."""
    traceback: str | None = None
    """Where the clip failed. Used for the log; not in any file of the dataset."""
    texts: Mapping[str, str] = field(default_factory=dict)
    """What measures have returned as text, by column."""
    track: str | None = None
    """If every second was tried: the id of the first sample of the same person in the same shot."""
    lane: int | None = None
    stretches: Sequence[Stretch] | None = None
    """In the row of the clip of the manifest."""
    _reuse: ClipReuse | None = None
    """There, too, in a run that reuses an earlier build."""
    _analysis: object = None
    """There, too, in the driver: Ray's reference to the tables of the clip's analysis."""
    _audio_unused: str | None = None
    """There, too: why the clip's audio file was not read."""
    _file_checksum: str | None = None
    """Of the files that were judged; None if the video could not be fetched, or changed meanwhile."""
    _tried_cuts: Mapping[str, str | None] = field(default_factory=dict)
    """In the row of the clip of the manifest: why each cut of a reviewer was refused, or None."""
    _installation: str | None = None
    """The id of the installation, if the clip has failed by a defect in the code."""


def row(decision: Decision, shard_sample: int | None) -> dict[str, Any]:
    """The ledger row of a decision. ``shard_sample`` is the position of a kept clip in its shard."""
    clip = decision.clip
    outcome = decision.outcome
    name = {Kept: "kept", Rejected: "rejected", Failed: "failed"}[type(outcome)]
    return {
        "clip_id": clip.clip_id,
        **vars(clip),
        "of_clip": decision.of_clip,
        "window": decision.window,
        "outcome": name,
        **vars(outcome),
        "failed_with": decision._installation,
        "decoder": decision.decoder,
        "audio_unused": decision._audio_unused,
        "file_checksum": decision._file_checksum,
        TRIED_CUTS_COLUMN: json.dumps(decision._tried_cuts) if decision._tried_cuts else None,
        "shard_sample": shard_sample,
        **decision.statistics,
        "leap_marks": decision.leap_marks,
        "text_boxes": decision.text_boxes,
        "track": decision.track,
        "lane": decision.lane,
        "stretches": decision.stretches and [vars(stretch) for stretch in decision.stretches],
        **decision.texts,
    }


def write_fragment(
    root: AnyPath,
    part: int,
    decisions: Sequence[Decision],
    run: str,
    own: Sequence[Statistic] = (),
    texts: Mapping[str, str] | None = None,
) -> None:
    """Write the ledger fragment of block ``part``, whole or not at all. This commits the block.

    ``run`` is the configuration fingerprint of the run. A resumed run refuses fragments that have another one. ``own``
    are the statistics of added measures, which become the last columns but for their ``texts`` (meaning by column).
    """
    write_table(ledger_path(location(root), part), _build_fragment_table(decisions, run, own, texts))


def _build_fragment_table(
    decisions: Sequence[Decision], run: str, own: Sequence[Statistic], texts: Mapping[str, str] | None
) -> pa.Table:
    positions = iter(range(len(decisions)))
    rows = [row(d, next(positions) if isinstance(d.outcome, Kept) else None) for d in decisions]
    strings = [pa.field(name, pa.string(), metadata={"meaning": meaning}) for name, meaning in (texts or {}).items()]
    schema = pa.schema([*SCHEMA, *statistic_fields(own), *strings], {"rows": str(len(rows)), "run": run})
    return pa.Table.from_pylist(rows, schema)


def write_telemetry(root: AnyPath, part: int, decisions: Sequence[Decision]) -> None:
    """Write what each step of each clip of block ``part`` cost. Any Parquet tool can read the file."""
    root = location(root)
    rows = [
        {"clip_id": d.clip.clip_id, "stage": stage, "wall_s": wall, "cpu_s": d.cpu_s.get(stage, 0.0)}
        for d in decisions
        for stage, wall in d.wall_s.items()
    ]
    write_table(root / TELEMETRY_FOLDER / f"{part_name(part)}.parquet", pa.Table.from_pylist(rows, TELEMETRY_SCHEMA))


def committed(root: AnyPath, blocks: int) -> set[int]:
    """The blocks that have a ledger fragment."""
    root = location(root)
    names = file_names(root / LEDGER_FOLDER)
    return {block for block in range(blocks) if f"{part_name(block)}.parquet" in names}


def read_ledger(root: AnyPath, columns: Sequence[str] | None = None) -> pa.Table:
    """All fragments of a dataset in manifest order; an empty table if there is none yet.

    Has those of ``columns`` that exist in the ledger, by default all. Raises :class:`UserError` naming a fragment that cannot
    be read.
    """
    names = list(columns) if columns else None
    root = find_dataset(root)
    tables = [*read_fragments(part_tables(root / LEDGER_FOLDER), names)]
    return (
        pa.concat_tables(tables, promote_options="default")  # a later version may measure more
        if tables
        else SCHEMA.empty_table().select([name for name in names or SCHEMA.names if name in SCHEMA.names])
    )


def read_fragments(paths: Sequence[AnyPath], columns: list[str] | None) -> Iterator[pa.Table]:
    """The fragments at ``paths`` with those of ``columns`` that they have. Raises errors like :func:`read_ledger`."""
    files = [*map(location, paths)]
    remedy = "delete it and run the same `build` or `curate` command again, which decides its clips again"
    named = [found for file in files if (found := _FRAGMENT.fullmatch(str(file)))]
    if len(named) == len(files) and len({found[1] for found in named}) == 1:
        yield from read_ledger_parts(files[0].parent.parent, [int(found[2]) for found in named], columns, remedy)
    else:
        yield from read_ledger_files(files, columns, remedy)


def manifest_rows(ledger: pa.Table) -> pa.Table:
    """The rows for clips of the manifest, without further windows; all rows, if the ledger does not record ``of_clip``."""
    if "of_clip" not in ledger.column_names:
        return ledger
    return ledger.filter(pc.is_null(ledger["of_clip"]))
