"""Apply other thresholds to a dataset, by copying the samples that still pass into a new dataset.

No video is decoded. The new decisions come from the statistics in the ledger (see :mod:`faceloom.audit.what_if`). If
the ledger cannot tell what becomes of a video, the video is listed in a new manifest, for another run.

A row that fails no rule but has no valid sample gets the outcome ``unknown``. A statistic is *stale* if a changed
setting would have measured it differently. ``WhatIf.affected`` has an entry for each changed setting, with the rows in
which it makes statistics stale. The ``kind`` of its effect says what the setting alters: only the rules
(``threshold``), statistics (``measurement``), the content of samples (``sample``), or only how a run is carried out
(``nothing``).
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

from faceloom.arrow.nulls import null_unless
from faceloom.audit.what_if import WhatIf, what_if
from faceloom.config import set_leaf
from faceloom.curation.config import CurationConfig, other_than_default
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, is_manifest, write_manifest
from faceloom.curation.manifest.taken_down import is_video_taken_down
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.redecide import KEPT, NO_RULE, OUTCOMES, UNKNOWN
from faceloom.curation.rules.table import list_rules
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.managing.repack import RepackResult, open_source, rewrite
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.tracks import update_stretch_outcomes
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys, refuse_put_back
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.whole_files import make_folder, write_atomic

logger = getLogger(__name__)


@dataclass(frozen=True)
class Recompute:
    """The videos that must be curated again.

    Attributes:
        clips: Their number.
        manifest: The file that lists them.
        command: The shell command that curates them.
    """

    clips: int
    manifest: Path
    command: str


@dataclass(frozen=True)
class ApplyResult:
    """The result of :func:`apply`.

    Attributes:
        summary: A summary of the new dataset.
        result: The old and new decision for each ledger row.
        recompute: The videos that must be curated again, or None if there are none.
    """

    summary: RepackResult
    result: WhatIf
    recompute: Recompute | None


def apply(dataset: AnyPath, out: AnyPath, source: str | None = None, overrides: Sequence[str] = ()) -> ApplyResult:
    """Write a copy of a dataset as other thresholds would have made it. The original is never changed.

    The copy has a ledger row for every row of the original, with its new decision. Videos that must be curated again
    have no sample in it. The manifest ``OUT.recompute.parquet`` beside ``out`` lists them, except those that a takedown
    covers, and ``OUT.recompute.yaml`` has the settings for that run. Neither file is written if there is no video to
    list.

    Args:
        out: The folder of the new dataset.
        source: The configuration to start from, or None for the dataset's own.
        overrides: Changes to it, in the format of ``--set``.

    Raises:
        UserError: If no threshold differs, if a setting differs that changes the samples themselves, if nothing would
            be kept, or if ``dataset`` or ``out`` cannot be used.
    """
    dataset = find_dataset(dataset)
    out = location(out)

    # This also checks that the dataset is complete and that `out` does not exist.
    record, _ = open_source(dataset, out)
    old_config = recorded_config(record.config)
    new_config = reconfigured(old_config, source, overrides)

    full_ledger = read_ledger(dataset)

    # Refuse to copy rows that were taken down, which a restored backup can bring back.
    refuse_put_back(dataset, full_ledger)

    # A video that was curated again has a revision, whose rows replace its earlier ones. Judge only the current rows.
    replaced_rows = ReplacedRows(dataset, record)
    ledger = replaced_rows.drop_replaced(full_ledger)
    result = what_if(ledger, old_config, new_config, has_former_angles=record.has_former_angles)
    _check_changes(dataset, result)
    new_ledger = redecided(ledger, result)
    if "kept" not in new_ledger["outcome"].unique().to_pylist():
        raise UserError(
            f"no sample of {dataset} would be kept, and {pluralize(result.count(result.recompute), 'video')} would have to "
            "be processed again; run `faceloom what-if` to see why"
        )

    # Write the manifest first, because the work counts as done as soon as the new dataset exists.
    recompute = _write_recompute(
        MovedSources(dataset).update_paths(ledger), result, new_config, out, read_takedown_keys(dataset)
    )

    # Rows that a later revision has replaced are copied unchanged, because the new dataset's record lists them too.
    # `rewrite` needs all rows in their original order.
    if replaced_rows:
        new_ledger = pa.concat_tables([new_ledger, full_ledger.filter(replaced_rows.is_replaced(full_ledger))])
        new_ledger = new_ledger.take(pc.index_in(full_ledger["clip_id"], new_ledger["clip_id"]))
    return ApplyResult(
        rewrite(dataset, out, new_ledger, _update_recorded_config(record.config, result)), result, recompute
    )


def _check_changes(dataset: Path, result: WhatIf) -> None:
    """Raise :class:`UserError` if a changed setting alters the samples themselves, or if no change affects any decision."""
    changes_by_kind = {affected.change.effect.kind: affected.change for affected in result.affected}
    if "sample" in changes_by_kind:
        change = changes_by_kind["sample"]
        raise UserError(
            f"{change.setting}: {change.before} → {change.now} changes the samples themselves; curate the manifest again "
            f"with the new value, or keep the value of {dataset}: --set {change.setting}={change.before}"
        )
    if not changes_by_kind.keys() - {"nothing"}:
        raise UserError(
            f"{dataset} was already filtered with these thresholds; change at least one, "
            "for example with --set motion.max_yaw_deg=35"
        )


def redecided(ledger: pa.Table, result: WhatIf) -> pa.Table:
    """Return the ledger with the new decisions of ``result``, and with null for the statistics that the changes make stale.

    If a video must be curated again, none of its rows keeps a sample, so that no sample exists in two datasets.
    """
    decisions = result.now
    num_rows = len(ledger)

    # Outcomes and rules are stored as indices, into `OUTCOMES` and into the rules of the new configuration.
    outcome = np.where((decisions.outcome == KEPT) & result.recompute, UNKNOWN, decisions.outcome)
    has_rule = decisions.rule != NO_RULE
    columns: dict[str, pa.Array] = {
        "outcome": pa.array(OUTCOMES).take(pa.array(outcome)),
        "rule": pa.array([rule.name for rule in list_rules(result.config)]).take(
            pa.array(decisions.rule, mask=~has_rule)
        ),
        "value": pa.array(decisions.value, mask=~has_rule),
        "threshold": pa.array(decisions.threshold, mask=~has_rule),
    }

    stale_statistics = {name for affected in result.affected for name in affected.change.effect.stale}
    for name in stale_statistics.intersection(ledger.column_names):
        is_stale = np.zeros(num_rows, bool)
        for affected in result.affected:
            if name in affected.change.effect.stale:
                is_stale |= affected.rows
        columns[name] = null_unless(pa.array(~is_stale), ledger[name])

    for name, column in columns.items():
        field = ledger.schema.field(name)
        ledger = ledger.set_column(ledger.schema.get_field_index(name), field, column.cast(field.type))

    # A video's row also lists the outcome of each of its stretches. Update those of the samples that are lost.
    return update_stretch_outcomes(ledger)


def _update_recorded_config(config: Mapping[str, Any], result: WhatIf) -> dict[str, Any]:
    """Return a copy of the recorded configuration with the changed settings, except those that affect no decision."""
    new_config: dict[str, Any] = copy.deepcopy(dict(config))
    for affected in result.affected:
        if affected.change.effect.kind != "nothing":
            set_leaf(new_config, affected.change.setting, affected.change.now)
    return new_config


def _write_recompute(
    ledger: pa.Table, result: WhatIf, config: CurationConfig, out: Path, taken_down: TakedownKeys
) -> Recompute | None:
    """Write the manifest and the settings for the videos that must be curated again, beside the folder ``out``.

    Videos that a takedown covers are not listed. If no video remains, write nothing and return None.
    """
    rows = ledger.filter(pa.array(result.recompute & _mark_standalone_rows(ledger)))
    # The next run writes another dataset, which has no record of the takedowns and would let that footage back in.
    is_taken_down = np.fromiter(
        (is_video_taken_down(clip, taken_down) for clip in _iter_entries(rows)), bool, len(rows)
    )
    if is_taken_down.any():
        logger.warning(
            "%s not listed for reprocessing, because a takedown removed somebody from the footage",
            pluralize(int(is_taken_down.sum()), "video is", "videos are"),
        )
    rows = rows.filter(pa.array(~is_taken_down))
    if not len(rows):
        return None

    manifest, settings_file = (out.with_name(f"{out.name}.recompute.{extension}") for extension in ("parquet", "yaml"))

    # Name the flow and the face tokens in full, or the next run would choose them for its hardware.
    settings = other_than_default(config) | config.model_dump(mode="json", include={"flow", "face"})
    del settings["flow"]["device"], settings["face"]["device"]

    # Overwrite existing files only if they are of the same kind.
    refuse_foreign(manifest, is_manifest)
    refuse_foreign(settings_file, begins_with(b"curate:"))
    try:
        make_folder(out.absolute().parent)
        write_manifest(_iter_entries(rows), manifest)
        write_atomic(settings_file, yaml.safe_dump({"curate": settings}, sort_keys=False).encode())
    except OSError as error:
        raise UserError(
            f"cannot write {manifest}: {error.strerror}; choose another --out, or free some space"
        ) from None
    arguments = ["--manifest", manifest, "--config", settings_file, "--out", out.with_name(f"{out.name}-recomputed")]
    return Recompute(len(rows), manifest, format_command("curate", *arguments))


def _mark_standalone_rows(ledger: pa.Table) -> npt.NDArray[np.bool_]:
    """Return a mask of the rows that stand for a video of their own.

    These are the videos of the manifest, and the further windows whose video has no row, as happens in a repacked
    dataset.
    """
    if "of_clip" not in ledger.column_names:
        return np.ones(len(ledger), bool)
    has_parent_row = pc.is_in(ledger["of_clip"], ledger["clip_id"].combine_chunks(), skip_nulls=True)
    return np.asarray(pc.invert(has_parent_row).to_numpy(), bool)


def _iter_entries(rows: pa.Table) -> Iterator[Clip]:
    """Yield a manifest entry for each ledger row."""
    columns = [field.name for field in fields(Clip) if field.name in rows.column_names]
    for batch in rows.select(columns).to_batches():
        for row in batch.to_pylist():
            yield Clip(**row)
