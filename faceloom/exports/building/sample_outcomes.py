"""Tell for each sample of a dataset whether its export contains it, and why not, as ``faceloom review`` shows it."""

import os
from contextlib import suppress
from functools import partial, reduce
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.nulls import null_where
from faceloom.builder.overview.tables import ReviewOverview
from faceloom.exports.outcomes import SCHEMA, fragment_path, read_outcome_fragments
from faceloom.exports.record import ExportRecord
from faceloom.exports.updates.differences import NOT_CHOSEN
from faceloom.exports.updates.retrimmed import find_exported_twins
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.left_out import LEFT_OUT_REASONS
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.storage.urls import is_remote
from faceloom.storage.versions import read_file_versions

_COLUMNS = ["clip_id", "outcome", "message"]
_TWIN_TYPE = pa.struct([("clip_id", pa.string()), ("part", pa.int32())])


def read_export_outcomes(overview: ReviewOverview, export: Path, record: ExportRecord) -> pa.Table:
    """Return the result of :func:`list_export_outcomes`, from the cache of the overview if possible."""
    # `selection` limits how many clips are exported, and `where` is a SQL condition on them. The export stores its
    # outcomes in one file per block, all in the folder of block 0's file.
    has_selection = record.selection is not None or record.where is not None
    dependencies = [has_selection, _list_file_versions(fragment_path(export, 0).parent)]
    return overview.load_or_compute(
        "review_fates", dependencies, partial(list_export_outcomes, overview.table, export, has_selection)
    )


def _list_file_versions(folder: Path) -> dict[str, str]:
    """Return, for each file in a folder, a string that changes when the file does.

    Local files use their size and modification time, because hashing them would take as long as reading them.
    """
    if is_remote(folder):
        return read_file_versions(folder)
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        return {entry.name: f"{entry.stat().st_size} {entry.stat().st_mtime_ns}" for entry in entries}
    return {}


def list_export_outcomes(table: SampleTable, export: Path, chooses: bool) -> pa.Table:
    """Return a table with one row per stored sample that says what the export did with it.

    When a reviewer trims a new sample from a manifest entry, the entry's other samples get new ids. The export may still
    have such a sample under its old id, which is called its *twin*.

    Args:
        chooses: Whether the export takes only a selection of the samples.

    Returns:
        A table with three columns. ``listed`` says whether the sample is in the trainer's list. ``unfit`` is the
        export's own reason for omitting it, or null; reasons that apply to every reader, such as a reviewer's drop, do
        not count. ``twin`` has the ``clip_id`` and ``part`` of the earlier sample under whose name it was exported, or
        null.

    Raises:
        UserError: If the dataset or the export is damaged.
    """
    samples = pa.concat_tables(iter_sample_spans(table.root, table.sources.parts, ["clip_id", "part"]))
    outcomes_by_block = dict(read_outcome_fragments(export, None, _COLUMNS))
    outcome_rows = pa.concat_tables(
        [SCHEMA.empty_table().select(_COLUMNS), *outcomes_by_block.values()], promote_options="permissive"
    )

    clip_ids = samples["clip_id"].combine_chunks()

    # Look up each sample's outcome under the id of its twin if it has one, and otherwise under its own.
    twins = find_exported_twins(table.root, export)
    twin = pa.array(list(twins.values()), _TWIN_TYPE).take(pc.index_in(clip_ids, pa.array(list(twins), pa.string())))
    outcome_indices = pc.index_in(pc.coalesce(pc.struct_field(twin, "clip_id"), clip_ids), outcome_rows["clip_id"])
    outcome, message = (outcome_rows[name].combine_chunks().take(outcome_indices) for name in ("outcome", "message"))

    is_exported = pc.equal(outcome, "exported").fill_null(False)

    # The export did not refuse a sample that it contains, nor one whose message gives a reason for which training
    # leaves it out too: dropped, replaced, of a person who was not chosen, or a near-duplicate.
    message_text = message.fill_null("")
    is_fit = reduce(pc.or_, (pc.starts_with(message_text, reason) for reason in LEFT_OUT_REASONS), is_exported)
    # A sample without an outcome was passed over by the selection if its block has been exported. Otherwise it has
    # merely not been extracted yet.
    is_unchosen = chooses & np.asarray(outcome_indices.is_null()) & np.isin(samples["part"], list(outcomes_by_block))
    unfit_reason = pc.if_else(is_unchosen, NOT_CHOSEN, null_where(is_fit, message))
    return pa.table({"listed": is_exported, "unfit": unfit_reason, "twin": twin})
