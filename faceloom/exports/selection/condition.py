"""Find the chosen clips of an export: those that meet ``--where``, and fit the caps and ``--take``."""

from pathlib import Path

from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.exports.outcomes import committed_blocks
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.selection.quota import ExportClipChoice, read_previous_choice, select_export_clips
from faceloom.exports.targets.shapes import window_seconds
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.vocabulary import RefusedCondition


def choose_clips(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, config: CurationConfig
) -> tuple[tuple[frozenset[str], ...] | None, ExportClipChoice | None]:
    """Apply the export's condition and selection to the dataset.

    Returns:
        The ids of the chosen clips of each block, or None if all are exported; and the choice to store in the export,
        or None if there is no selection.
    """
    is_saved = record.where is not None and record.where == _read_saved_condition(out)
    if record.selection is None:
        if record.where is None:
            return None, None
        return _find_matching_clips(dataset, base, record.where, out, is_saved=is_saved), None
    durations_s = [record.target.count_written_frames(length) / record.target.fps for length in record.lengths]
    if longer_s := config.window.longer_s:
        # With `window.longer_s`, a clip may outlast its sample, so the sample's duration does not tell the clip's.
        # Count every clip as the longest that both the export and the dataset allow.
        durations_s = [min(durations_s[-1], max(longer_s, window_seconds(config)) + 1 / record.target.fps)]
    committed = committed_blocks(out, base.manifest.blocks)
    choice = select_export_clips(
        dataset, base, out, record.selection, record.where, durations_s, committed, is_saved=is_saved
    )
    return choice.blocks, choice


def read_chosen_clips(out: Path, record: ExportRecord, base: DatasetRecord) -> tuple[frozenset[str], ...] | None:
    """Return the ids of the clips that the export last chose in each block, or None if it has no condition or selection."""
    if not (record.where or record.selection):
        return None
    previous_choice = read_previous_choice(out, committed_blocks(out, base.manifest.blocks))
    return tuple(previous_choice.get(block, frozenset()) for block in range(base.manifest.blocks))


def _read_saved_condition(out: Path) -> str | None:
    """Return the condition that an export has stored, or None if it has none, or is new."""
    try:
        return read_record(out).where
    except FileNotFoundError:
        return None


def _find_matching_clips(
    dataset: Path, base: DatasetRecord, where: str, out: Path, *, is_saved: bool
) -> tuple[frozenset[str], ...]:
    """Return for each block the samples that meet ``where``, plus the dropped ones that met it when they were exported.

    Raises :class:`UserError` if no sample meets it and the export has no committed block.
    """
    from faceloom.shards.query.where import select_ids  # DuckDB is slow to import.

    table = SampleTable(dataset, base)
    previous_choice = read_previous_choice(out, committed_blocks(out, base.manifest.blocks))
    if not (matching_ids := frozenset(select_ids(table, where, is_saved=is_saved).to_pylist())) and not previous_choice:
        raise UserError(f"no sample matches the condition: {where}")
    dropped_ids = frozenset(table.read_left_out("not_dropped")["clip_id"].to_pylist())
    matching_ids = matching_ids.union(*(clip_ids & dropped_ids for clip_ids in previous_choice.values()))
    blocks = LedgerTable(dataset, range(base.manifest.blocks)).iter_samples()
    return tuple(matching_ids.intersection(rows["clip_id"].to_pylist()) for rows in blocks)


def selects_excluded_footage(dataset: Path, base: DatasetRecord, where: str) -> bool:
    """Return whether a condition is refused for a duplicate of a video that it excludes, or for a name of a person."""
    from faceloom.shards.query.where import select_ids  # DuckDB is slow to import.

    try:
        select_ids(SampleTable(dataset, base), where)
    except UserError as error:
        return isinstance(error, RefusedCondition)
    return False
