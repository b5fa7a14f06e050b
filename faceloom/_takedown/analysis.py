"""Removes clips from the stored analysis.

Its rows are not kept by person: the census has everybody in the picture, and a track has the faces beside it. So a source
that loses anything loses its whole analysis. Only the embeddings of the lanes that stay are kept, so that these stay
the same people.
"""

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from logging import getLogger
from pathlib import Path

import pyarrow as pa

from faceloom._takedown.lanes import LostLanes
from faceloom._takedown.survey import TakedownSurvey
from faceloom.shards._format.catalogue_files import erase_blocks
from faceloom.shards._format.spreading import count_shard_bytes, map_large_parts
from faceloom.shards._side_tables.analysis import (
    ANALYSIS_FOLDER,
    EXPORT_TABLE,
    AnalysisError,
    BlockAnalysis,
    check_export_table,
    read_columns,
    read_record,
    read_table,
    record_path,
    table_path,
)
from faceloom.shards._side_tables.people import EMBEDDINGS_TABLE
from faceloom.shards.dataset import LEDGER_FOLDER, ledger_path
from faceloom.storage._whole_files import part_numbers, read_bytes, remove_files, remove_temporaries

logger = getLogger("faceloom.shards.takedown")

ClipIdsByBlock = Mapping[int, Collection[str]]
"""Ids of clips, by the number of their block."""


def group_clips_by_block(rows: pa.Table) -> dict[int, set[str]]:
    """The clips of the manifest that ``rows`` of a ledger, with their ``part``, belong to."""
    clips: dict[int, set[str]] = {}
    for row in rows.select(["part", "clip_id", "of_clip"]).to_pylist():
        clips.setdefault(row["part"], set()).add(row["of_clip"] or row["clip_id"])
    return clips


def find_analysed_clips(survey: TakedownSurvey, clips: ClipIdsByBlock) -> ClipIdsByBlock:
    """Those of ``clips`` that have more than embeddings in the analysis, or may have, because it is damaged."""
    root = survey.root
    parts = sorted(clips.keys() & survey.records.keys())
    blocks = ((part, set(clips[part])) for part in parts)
    found = map_large_parts(
        [root], partial(_find_stored, root), blocks, len(parts), count_shard_bytes(survey.record, parts)
    )
    return {part: stored for part, stored in zip(parts, found, strict=True) if stored}


def _find_stored(root: Path, block: tuple[int, set[str]]) -> set[str]:
    part, clips = block
    stored: set[str] = set()
    try:
        record = read_record(root, part)
        for name in sorted(record.tables):
            ids = read_columns(root, name, part, record, ["clip_id"])["clip_id"]
            if name != EMBEDDINGS_TABLE:
                stored |= clips.intersection(ids.unique().to_pylist())
            if stored == clips:
                break
    except AnalysisError:
        return clips
    return stored


def remove_untrusted_analysis(survey: TakedownSurvey) -> None:
    """Delete each file of the suspect blocks that no whole record of a committed block vouches for: it may hold anybody.

    That is what killed runs leave, what is damaged or foreign, and what a takedown by an older version has left behind.
    """
    root = survey.root
    parts = sorted(survey.suspect)
    for folder in (root / ANALYSIS_FOLDER, *(root / ANALYSIS_FOLDER / name for name in survey.tables)):
        remove_temporaries(folder)
    blocks = ((part, {name for name, found in survey.tables.items() if part in found}) for part in parts)
    whole = map_large_parts(
        [root], partial(_clean, root), blocks, len(parts), count_shard_bytes(survey.record, parts), root
    )
    damaged = [part for part, is_whole in zip(parts, whole, strict=True) if not is_whole]
    erase_blocks(root, survey.committed.intersection(damaged))
    _remove_damaged(survey, damaged)


def _clean(root: Path, block: tuple[int, set[str]]) -> bool:
    """Whether the analysis of a block is whole. If so, it loses the tables that its record does not list."""
    part, tables = block
    try:
        record = read_record(root, part)
        for name in record.tables:
            read_table(root, name, part, record)
    except AnalysisError:
        return False
    unlisted = tables - record.tables.keys()
    if EXPORT_TABLE in unlisted and _has_whole_export_table(root, part):
        unlisted.remove(EXPORT_TABLE)
    remove_files([table_path(root, name, part) for name in unlisted])
    return True


def _remove_damaged(survey: TakedownSurvey, parts: Iterable[int]) -> None:
    for part in parts:
        remove_files([record_path(survey.root, part)])
        remove_files([table_path(survey.root, name, part) for name, found in survey.tables.items() if part in found])
        survey.records.pop(part, None)
        if part in survey.committed:
            logger.warning(
                "deleted the analysis of block %d of %s, which was damaged or out of date", part, survey.root
            )


def _has_whole_export_table(root: Path, part: int) -> bool:
    try:
        check_export_table(root, part)
    except AnalysisError:
        return False
    return True


def prepare_analysis_without(
    survey: TakedownSurvey, prepared: Path, clips: ClipIdsByBlock, lost: LostLanes | None = None
) -> None:
    """Write into ``prepared`` the analysis without ``clips``, and a new record for each ledger fragment that is there.

    Their embeddings stay, but for those of the ``lost`` lanes.
    The export's checksums of these blocks are deleted at once. Without them, a later build only encodes its videos again.
    """
    root = survey.root
    fragments = set(part_numbers(prepared / LEDGER_FOLDER))
    parts = sorted(fragments.union(clips, lost.doubtful_parts if lost else ()).intersection(survey.records))
    blocks = ((part, clips.get(part, ()), part in fragments) for part in parts)
    work = partial(_prepare_block, root, prepared, set(survey.tables), lost)
    whole = map_large_parts([prepared], work, blocks, len(parts), count_shard_bytes(survey.record, parts), prepared)
    _remove_damaged(survey, [part for part, is_whole in zip(parts, whole, strict=True) if not is_whole])


def _prepare_block(
    root: Path, prepared: Path, tables: set[str], lost: LostLanes | None, job: tuple[int, Collection[str], bool]
) -> bool:
    """False if the block's analysis is damaged."""
    part, clips, has_new_fragment = job
    try:
        block = BlockAnalysis(root, part)
    except AnalysisError:
        return False
    remove_files([table_path(root, name, part) for name in tables - block.record.tables.keys()])
    left_of = {EMBEDDINGS_TABLE: lost.filter_embeddings if lost else lambda rows: rows}
    block.write_without(clips, prepared, read_bytes(ledger_path(prepared, part)) if has_new_fragment else None, left_of)
    return True
