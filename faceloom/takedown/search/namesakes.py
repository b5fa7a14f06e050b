"""Keep a takedown from confusing different videos, or people, that have the same name.

The builds of ``jan/videos`` and ``feb/videos`` may both have a source ``videos/001.mp4``, whose entries then have the
same ids too. Only the checksums of the files tell them apart.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import combinations
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.people.decisions import apply_people_decisions
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.format.source_identity import pair_with_checksums, qualify_keys
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import PERSON_COLUMNS
from faceloom.shards.side_tables.relations import concat_relations, read_relations_table
from faceloom.takedown.rows import qualify_names


def look_up_relations(ledger: pa.Table, relations: Sequence[pa.Table]) -> pa.Table:
    """Return the relations of each ledger row's track, or a row of nulls where ``faceloom copies`` has not looked."""
    all_relations = concat_relations(relations)
    identities = pair_with_checksums(
        pa.chunked_array([get_track_ids(ledger), *all_relations["clip_id"].chunks]),
        pa.chunked_array([*ledger["file_checksum"].chunks, *all_relations["file_checksum"].chunks], pa.string()),
    )
    by_identity = pc.index_in(identities[: len(ledger)], identities[len(ledger) :])

    # A relation without a checksum applies to every track with its id.
    unchecked_ids = null_where(all_relations["file_checksum"].is_valid(), all_relations["clip_id"])
    return all_relations.take(pc.coalesce(by_identity, pc.index_in(get_track_ids(ledger), unchecked_ids)))


def refuse_namesakes(ledger: pa.Table, reasons: npt.NDArray[np.object_], originals: Mapping[int, Path]) -> None:
    """Raise :class:`UserError` if a source is about to be removed together with an unrelated namesake.

    Nothing says which of them the user means.
    Two sources are related if they have a version of the file or some footage in common, as a build and its backup do.
    For ``--same-person-as``, it is enough that they may show the same person.

    Args:
        reasons: The reason for removing each row, or an empty string if the row stays.
        originals: The datasets that the user has named and that were not copied from another of them, by their value
            of ``root``.
    """
    is_named = np.isin(reasons, ("source", "same person")) & np.isin(ledger["root"], list(originals))
    if len(originals) < 2 or not is_named.any():
        return
    named_rows = ledger.filter(is_named)
    tables = [table for root in originals.values() if (table := read_relations_table(root)) is not None]
    relations = look_up_relations(named_rows, tables)
    columns = {
        "name": qualify_keys(named_rows),
        "root": named_rows["root"],
        "file": named_rows["file_checksum"],
        "footage": _find_best_copies(named_rows, relations)["checksum"],
        "group": null_where(reasons[is_named] == "source", relations["person_group"]),
    }

    # Collect what identifies each name in each dataset. Nothing is known of a file that was never read.
    marks_by_name = defaultdict[str, dict[int, set[str]]](dict)
    for row in pa.table(columns).filter(pc.field("file").is_valid()).to_pylist():
        marks = marks_by_name[row["name"]].setdefault(row["root"], set())
        marks.update(filter(None, (row["file"], row["footage"], row["group"])))
    for name, marks_by_root in marks_by_name.items():
        for first, second in combinations(marks_by_root, 2):
            if marks_by_root[first].isdisjoint(marks_by_root[second]):
                raise UserError(
                    f"{name} refers to different videos in {originals[first]} and in {originals[second]}; pass only "
                    "the dataset that you mean, or run the command once for each"
                )


def refuse_ambiguous_people(ledger: pa.Table, roots: Sequence[Path], persons: Sequence[str]) -> None:
    """Raise :class:`UserError` if several lists of videos use one of the names ``persons`` for different people.

    They are the same person if ``people.parquet`` gives them one id, as after a reviewer has merged them.
    """
    for name in persons:
        choices = set[str]()
        tracks = set[str]()
        for column in PERSON_COLUMNS:
            rows = ledger.filter(pc.equal(ledger[column], name))
            choices.update(qualify_names(rows, column).to_pylist())
            tracks.update(get_track_ids(rows).to_pylist())
        if len(choices) > 1 and not any(_is_one_person(root, choices, tracks) for root in roots):
            raise UserError(f"--person {name} matches several people; pass one or more of {', '.join(sorted(choices))}")


def _is_one_person(root: Path, names: set[str], tracks: set[str]) -> bool:
    """Return whether the dataset has some of ``tracks`` from the list of each ``DATASET/NAME``, all of one person."""
    people = apply_people_decisions(read_people(root), read_decisions(root))
    people = people.filter(pc.is_in(people["track"], pa.array(tracks, pa.string())))
    return len(people["person"].unique()) == 1 and len(people["dataset"].unique()) == len(names)


def _find_best_copies(ledger: pa.Table, relations: pa.Table) -> pa.Table:
    """Return the ``track`` id and the file's ``checksum`` of the best version of each row's footage, which may be its own.

    Args:
        relations: The result of :func:`look_up_relations`.
    """
    return pa.table(
        {
            "track": pc.coalesce(relations["copy_of"], get_track_ids(ledger)),
            "checksum": pc.if_else(
                relations["copy_of"].is_valid(), relations["copy_of_checksum"], ledger["file_checksum"]
            ),
        }
    )
