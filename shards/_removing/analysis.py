"""Removes clips from the stored analysis.

Its rows are not kept by person: the census has everybody in the picture, and a track has the faces beside it. So a source
that loses anything loses its whole analysis. Only the embeddings of the lanes that stay are kept, so that these stay
the same people.
"""

from collections.abc import Collection, Mapping
from logging import getLogger
from pathlib import Path

import pyarrow as pa

from faceloom.shards._format.analysis import (
    EXPORT_TABLE,
    AnalysisError,
    BlockAnalysis,
    analysed_parts,
    analysis_folders,
    check_export_table,
    parts_in,
    read_record,
    read_table,
    remove_analysis,
    table_path,
)
from faceloom.shards._format.people import EMBEDDINGS_TABLE
from faceloom.shards._format.storage import file_names, read_bytes, remove_temporaries
from faceloom.shards._removing.lanes import LostLanes
from faceloom.shards.dataset import LEDGER_FOLDER, ledger_path

logger = getLogger("faceloom.shards.takedown")

ByBlock = Mapping[int, Collection[str]]
"""Ids of clips, by the number of their block."""


def clips_by_block(rows: pa.Table) -> dict[int, set[str]]:
    """The clips of the manifest that ``rows`` of a ledger, with their ``part``, belong to."""
    clips: dict[int, set[str]] = {}
    for row in rows.select(["part", "clip_id", "of_clip"]).to_pylist():
        clips.setdefault(row["part"], set()).add(row["of_clip"] or row["clip_id"])
    return clips


def with_analysis(root: Path, clips: ByBlock) -> ByBlock:
    """Those of ``clips`` that have more than embeddings in the analysis of ``root``, or may have, because it is damaged."""
    found = {}
    for part in sorted(clips.keys() & set(analysed_parts(root))):
        try:
            block = BlockAnalysis(root, part)
            stored = {clip for clip in clips[part] if block.table_names(clip) - {EMBEDDINGS_TABLE}}
        except AnalysisError:
            stored = set(clips[part])
        if stored:
            found[part] = stored
    return found


def remove_untrusted(root: Path) -> None:
    """Delete each file of the analysis that no whole record of a committed block vouches for: it may hold anybody.

    That is what killed runs leave, what is damaged or foreign, and what a takedown by an older version has left behind.
    Reads the whole analysis.
    """
    folders = analysis_folders(root)
    for folder in folders:
        remove_temporaries(folder)
    tables = {folder.name: set(parts_in(folder)) for folder in folders[1:]}
    fragments = file_names(root / LEDGER_FOLDER)
    for part in sorted(set(analysed_parts(root)).union(*tables.values())):
        try:
            record = read_record(root, part)
            for name in record.tables:
                read_table(root, name, part, record)
        except AnalysisError:
            remove_analysis(root, part)
            if ledger_path(root, part).name in fragments:
                logger.warning("deleted the analysis of block %d of %s, which was damaged or out of date", part, root)
            continue
        for name in tables.keys() - record.tables.keys():
            if part in tables[name] and not (name == EXPORT_TABLE and _has_whole_export_table(root, part)):
                table_path(root, name, part).unlink()


def _has_whole_export_table(root: Path, part: int) -> bool:
    try:
        check_export_table(root, part)
    except AnalysisError:
        return False
    return True


def prepare_without(root: Path, prepared: Path, clips: ByBlock, lost: LostLanes | None = None) -> None:
    """Write into ``prepared`` the analysis without ``clips``, and a new record for each ledger fragment that is there.

    Their embeddings stay, but for those of the ``lost`` lanes.
    The export's checksums of these blocks are deleted at once. Without them, a later build only encodes its videos again.
    """
    fragments = file_names(prepared / LEDGER_FOLDER)
    left_of = {EMBEDDINGS_TABLE: lost.embeddings_left if lost else lambda rows: rows}
    for part in analysed_parts(root):
        new = ledger_path(prepared, part)
        if part not in clips and new.name not in fragments and not (lost and part in lost.doubtful_parts):
            continue
        try:
            block = BlockAnalysis(root, part)
        except AnalysisError:
            remove_analysis(root, part)
            continue
        table_path(root, EXPORT_TABLE, part).unlink(missing_ok=True)
        block.write_without(clips.get(part, ()), prepared, read_bytes(new) if new.name in fragments else None, left_of)
