"""Applies other thresholds to a dataset: copies the samples they keep, and lists the clips that must be curated again.

No video is decoded. Where the ledger cannot tell what becomes of a clip (:mod:`faceloom.audit.what_if`), the clip
is listed for another run.
"""

import copy
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from logging import getLogger
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import yaml

from faceloom._arrow.nulls import null_unless
from faceloom.audit.what_if import WhatIf, what_if
from faceloom.config import set_leaf
from faceloom.curation.config import CurationConfig, other_than_default, reconfigured, recorded_config
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest._unboxed import is_clip_taken_down
from faceloom.curation.manifest.clips import Clip, is_manifest, write_manifest
from faceloom.curation.rules.redecide import KEPT, NO_RULE, OUTCOMES, UNKNOWN
from faceloom.curation.rules.table import rules_under
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.managing.repack import Repacked, open_source, rewrite
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.tracks import update_stretch_outcomes
from faceloom.shards._side_tables.receipts import KeptOut, kept_out, refuse_put_back
from faceloom.shards._side_tables.sources import MovedSources
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import begins_with, refuse_foreign

logger = getLogger("faceloom.curation.audit.apply")


@dataclass(frozen=True)
class Recompute:
    """The clips that must be curated again: how many, their manifest, and the command that curates them."""

    clips: int
    manifest: Path
    command: str


@dataclass(frozen=True)
class Applied:
    """The new dataset, the decisions behind it, and the clips to curate again, if any."""

    made: Repacked
    result: WhatIf
    recompute: Recompute | None


def apply(dataset: AnyPath, out: AnyPath, source: str | None = None, overrides: Sequence[str] = ()) -> Applied:
    """Write ``out``: ``dataset`` as other thresholds would have made it. ``dataset`` itself is never changed.

    The settings are those of ``source``, or else of ``dataset``, with the ``overrides`` on top. ``out`` has a row for every
    row of ``dataset``, with its new decision. Clips that must be curated again have no sample in ``out``. The manifest
    ``OUT.recompute.parquet`` beside ``out`` lists them, and ``OUT.recompute.yaml`` has the settings for that run.

    Raises :class:`UserError` if no threshold differs, if a setting differs that changes the samples themselves, if nothing
    would be kept, or if ``dataset`` or ``out`` cannot be used.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    record, _ = open_source(dataset, out)
    was = recorded_config(record.config)
    now = reconfigured(was, source, overrides)
    whole = read_ledger(dataset)
    refuse_put_back(dataset, whole)
    replaced = ReplacedRows(dataset, record)
    ledger = replaced.drop_replaced(whole)
    result = what_if(ledger, was, now)
    _refuse(dataset, result)
    decided = redecided(ledger, result)
    if "kept" not in decided["outcome"].unique().to_pylist():
        raise UserError(
            f"no sample of {dataset} would be kept, and {pluralize(result.count(result.recompute), 'clip')} would have to "
            "be curated again; run `faceloom what-if` to see why"
        )
    # Written before the dataset: once the dataset exists, the work counts as done.
    recompute = _write_recompute(MovedSources(dataset).update_paths(ledger), result, now, out, kept_out(dataset))
    if replaced:  # their rows stay as they are, and the new record lists them too
        decided = pa.concat_tables([decided, whole.filter(replaced.is_replaced(whole))])
        decided = decided.take(pc.index_in(whole["clip_id"], decided["clip_id"]))
    return Applied(rewrite(dataset, out, decided, _with_changes(record.config, result)), result, recompute)


def _refuse(dataset: Path, result: WhatIf) -> None:
    kinds = {each.change.effect.kind: each.change for each in result.affected}
    if "sample" in kinds:
        change = kinds["sample"]
        raise UserError(
            f"{change.setting}: {change.before} → {change.now} changes the samples themselves; curate the manifest again "
            f"with the new value, or keep the value of {dataset}: --set {change.setting}={change.before}"
        )
    if not kinds.keys() - {"nothing"}:
        raise UserError(
            f"{dataset} was already decided under these thresholds; change at least one, "
            "for example with --set motion.max_yaw_deg=35"
        )


def redecided(ledger: pa.Table, result: WhatIf) -> pa.Table:
    """The ledger with the decisions of ``result``, and with null for statistics that are stale.

    If a clip must be curated again, none of its rows keeps a sample, so that no sample exists in two datasets.
    """
    now = result.now
    rows = len(ledger)
    outcome = np.where((now.outcome == KEPT) & result.recompute, UNKNOWN, now.outcome)
    decided = now.rule != NO_RULE
    columns: dict[str, pa.Array] = {
        "outcome": pa.array(OUTCOMES).take(pa.array(outcome)),
        "rule": pa.array([rule.name for rule in rules_under(result.config)]).take(pa.array(now.rule, mask=~decided)),
        "value": pa.array(now.value, mask=~decided),
        "threshold": pa.array(now.threshold, mask=~decided),
    }
    stale = {name for each in result.affected for name in each.change.effect.stale}
    for name in stale.intersection(ledger.column_names):
        gone = np.zeros(rows, bool)
        for each in result.affected:
            if name in each.change.effect.stale:
                gone |= each.rows
        columns[name] = null_unless(pa.array(~gone), ledger[name])
    for name, column in columns.items():
        field = ledger.schema.field(name)
        ledger = ledger.set_column(ledger.schema.get_field_index(name), field, column.cast(field.type))
    return update_stretch_outcomes(ledger)


def _with_changes(config: Mapping[str, Any], result: WhatIf) -> dict[str, Any]:
    """The recorded configuration with the changed settings, except those that affect no decision."""
    tree: dict[str, Any] = copy.deepcopy(dict(config))
    for each in result.affected:
        if each.change.effect.kind != "nothing":
            set_leaf(tree, each.change.setting, each.change.now)
    return tree


def _write_recompute(
    ledger: pa.Table, result: WhatIf, config: CurationConfig, out: Path, taken_down: KeptOut
) -> Recompute | None:
    """Write manifest and settings of the clips to curate again. If there are none, write nothing and return None."""
    rows = ledger.filter(pa.array(result.recompute & _of_themselves(ledger)))
    # The next run writes another dataset, where no receipt keeps out a track that was taken down.
    closed = np.fromiter((is_clip_taken_down(clip, taken_down) for clip in _clips(rows)), bool, len(rows))
    if closed.any():
        logger.warning(
            "not listed, because a track was taken down from the source: %s", pluralize(int(closed.sum()), "clip")
        )
    rows = rows.filter(pa.array(~closed))
    if not len(rows):
        return None
    manifest, settings = (out.with_name(f"{out.name}.recompute.{kind}") for kind in ("parquet", "yaml"))
    refuse_foreign(manifest, is_manifest)
    refuse_foreign(settings, begins_with(b"curate:"))
    try:
        make_folder(out.absolute().parent)
        write_manifest(_clips(rows), manifest)
        write_atomic(settings, yaml.safe_dump({"curate": other_than_default(config)}, sort_keys=False).encode())
    except OSError as error:
        raise UserError(
            f"cannot write {manifest}: {error.strerror}; choose another --out, or free some space"
        ) from None
    again = ["--manifest", manifest, "--config", settings, "--out", out.with_name(f"{out.name}-recomputed")]
    return Recompute(len(rows), manifest, format_command("curate", *again))


def _of_themselves(ledger: pa.Table) -> npt.NDArray[np.bool_]:
    """Marks the rows of the manifest, and further windows whose clip has no row of its own in a repacked dataset."""
    if "of_clip" not in ledger.column_names:
        return np.ones(len(ledger), bool)
    present = pc.is_in(ledger["of_clip"], ledger["clip_id"].combine_chunks(), skip_nulls=True)
    return np.asarray(pc.invert(present).to_numpy(), bool)


def _clips(rows: pa.Table) -> Iterator[Clip]:
    names = [field.name for field in fields(Clip) if field.name in rows.column_names]
    for batch in rows.select(names).to_batches():
        for row in batch.to_pylist():
            yield Clip(**row)
