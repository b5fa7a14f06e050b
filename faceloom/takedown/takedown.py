"""Carry out a takedown that :func:`faceloom.takedown.plan.find` has planned, and write its receipts.

:func:`take_down` calls the steps in ``erasure/``, and must run within :func:`reserved`. Only the shards that hold
removed samples are rewritten, and the other samples in them keep their bytes. Each dataset changes all at once (see
:mod:`faceloom.storage.atomic_replace`).
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from logging import getLogger
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation.card.card import update_card
from faceloom.errors import UserError
from faceloom.runtime.jobs.lease_file import read_holder
from faceloom.shards.catalogue.files import list_catalogue_tables
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import lease_for_decisions
from faceloom.shards.decisions.sample_places import SAMPLE_SPANS_TABLE
from faceloom.shards.format.leases import lease_for_takedown
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.captions import CAPTIONS
from faceloom.shards.side_tables.measures import catalogue_measures
from faceloom.shards.side_tables.receipts import Receipt, TakedownKeys, read_takedown_keys, write_receipt
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER, discard_prepared
from faceloom.storage.whole_files import file_names
from faceloom.takedown.erasure.removal import (
    remove_analysed,
    remove_ledger_rows,
    remove_stray_blocks,
    remove_stray_stills,
    remove_strays,
    rename_groups,
)
from faceloom.takedown.findings import Findings
from faceloom.takedown.search.doubts import MAY_BE_PERSON_REASON

logger = getLogger(__name__)

_TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


@contextmanager
def reserved(roots: Sequence[Path]) -> Iterator[None]:
    """Hold the datasets' leases (lock files) during the ``with`` block, to keep other runs away.

    Files that an interrupted command has staged but not committed are discarded.

    Raises:
        UserError: If a run or a review is at work on one of the datasets, or a dataset cannot be loaded.
    """
    with ExitStack() as leases:
        for root in roots:
            if (
                (holder := read_holder(lease_for_decisions(root, "takedown").path))
                and holder.alive
                and holder.doing == "review"
            ):
                raise UserError(
                    f"{root} is being reviewed ({holder}), and a takedown must change the review decisions; stop the "
                    "review with Ctrl-C (its decisions are already saved), then run the same command again"
                )
        for root in roots:
            DatasetRecord.load(root)
            leases.enter_context(lease_for_takedown(root))
            discard_prepared(root)
        yield


def take_down(findings: Findings, reason: str) -> dict[Path, str]:
    """Remove what a takedown's plan has found, one dataset after the other. Call this within :func:`reserved`.

    If it is interrupted, each dataset is left either as it was or as it will be, and the same request continues the work.

    Every dataset, even one that gets no receipt, also loses the data that belongs to no ledger row, the analysis and
    the blocks of layers that cannot be trusted, and the stills whose face tracks are gone. In ``relations.parquet``, a
    ``person_group`` whose name is the id of a removed track gets a new name.

    Args:
        reason: The user's reason, which is stored in the receipts.

    Returns:
        The path of each new receipt relative to its dataset, by dataset. A dataset that needs no change has no entry.

    Raises:
        UserError: If a dataset is damaged or cannot be written.
    """
    digest = findings.request.digest
    # ``faceloom copies`` groups the tracks that may show one person, and uses the id of one of them as the group's
    # name. Rename the groups whose name is a removed id. A group that ``--same-person-as`` removes as a whole (the
    # reason "same person") keeps its name, so that an interrupted request still finds all its samples.
    ungrouped_rows = (
        dataset_findings.rows.filter(pc.field("why") != "same person") for dataset_findings in findings.found
    )
    removed_tracks = {track for rows in ungrouped_rows for track in get_track_ids(rows).to_pylist()}
    removed_tracks.update(
        face_track.track
        for dataset_findings in findings.found
        for face_track in dataset_findings.face_tracks
        if face_track.track
    )
    for dataset_findings in findings.found:
        rename_groups(dataset_findings.root, removed_tracks)

    receipt_paths = {}
    catalogue_tables = {
        dataset_findings.root: list_catalogue_tables(dataset_findings.root) for dataset_findings in findings.found
    }
    for dataset_findings in findings.found:
        keys = findings.keys if dataset_findings.keys is None else dataset_findings.keys
        # A receipt lists the keys of the videos whose checksums are unknown. Each known checksum gives a ``size`` key.
        # If the receipt has no such key, readers assume that no video's checksum is known, so the list can stay empty.
        keys_without_checksums = (
            keys & findings.keys_without_checksums if TakedownKeys(keys).knows("size") else frozenset()
        )
        receipt = Receipt(
            when=_now(),
            reason=reason,
            request=digest,
            clips=dataset_findings.clips,
            samples=dataset_findings.samples,
            files=(),
            keys=tuple(sorted(keys)),
            keys_without_checksums=tuple(sorted(keys_without_checksums)),
            requested_keys=None if findings.requested_keys is None else tuple(sorted(findings.requested_keys)),
            links=dataset_findings.links,
            decisions=dataset_findings.decisions,
            removed_decisions=() if dataset_findings.reviewed is None else dataset_findings.reviewed.removed,
            complete=False,  # It stays False until the dataset's derivatives are cleaned too.
            unsearched=tuple(sorted({key for gap in dataset_findings.gaps for key in gap.keys})),
            runs=dataset_findings.runs,
        )
        # The name is taken if the same request was made within the same second.
        while receipt.name in file_names(dataset_findings.root / RECEIPTS_FOLDER):
            later_time = datetime.fromisoformat(receipt.when) + timedelta(seconds=1)
            receipt = receipt.model_copy(update={"when": later_time.strftime(_TIME_FORMAT)})

        remove_strays(dataset_findings.root, dataset_findings.survey)
        remove_stray_blocks(dataset_findings.root, dataset_findings.stray_blocks)

        # There are three cases that need a receipt. The dataset loses rows or face tracks, or has tracks to withhold.
        # Or it loses only analysis or decisions. Or it loses nothing, but lacks some of the keys, which keep the
        # footage out of later runs.
        if dataset_findings.changes:
            # The analysis may store a second embedding for a face track (``stranger``), of another face that appeared
            # in it. If the face track may show the removed person, that embedding may be theirs, so it is erased.
            # Training runs that are already reading the dataset must skip the samples of all doubtful tracks, including
            # those that only have the person in their crop or audio.
            doubtful_face_tracks = [
                doubt.face_track for doubt in dataset_findings.doubts if doubt.reason == MAY_BE_PERSON_REASON
            ]
            withheld_face_tracks = [doubt.face_track for doubt in dataset_findings.doubts]
            receipt = remove_ledger_rows(
                dataset_findings.root,
                dataset_findings.rows,
                receipt,
                dataset_findings.analysed,
                dataset_findings.face_tracks,
                doubtful_face_tracks,
                dataset_findings.reviewed,
                dataset_findings.survey,
                withheld_face_tracks,
            )
        elif dataset_findings.analysed or dataset_findings.decisions:
            receipt = remove_analysed(
                dataset_findings.root,
                dataset_findings.analysed,
                receipt,
                dataset_findings.reviewed,
                dataset_findings.survey,
            )
        elif (stored_keys := read_takedown_keys(dataset_findings.root)).find_lacking(
            keys
        ) or not stored_keys.keys_without_checksums.issuperset(keys_without_checksums):
            write_receipt(dataset_findings.root, receipt)
        else:
            continue
        receipt_paths[dataset_findings.root] = f"{RECEIPTS_FOLDER}/{receipt.name}"

    for dataset_findings in findings.found:
        remove_stray_stills(dataset_findings.root)
        _fill_catalogue(dataset_findings.root, catalogue_tables[dataset_findings.root])
        _update_card(dataset_findings.root)
    return receipt_paths


def _fill_catalogue(root: Path, table_names: Collection[str]) -> None:
    """Update the catalogue tables that readers and the next takedown need. Do nothing if there was no catalogue.

    The ledger's table is always updated, and those of spans, captions, face tracks and measures if the dataset had them
    before. The next build updates the rest. A failure is only logged, because a stale catalogue merely costs time.

    Args:
        table_names: The tables that the catalogue had before the takedown.
    """
    if not table_names:
        return
    from faceloom.people.face_tracks import FACE_TRACKS_CATALOGUE_TABLE

    try:
        Catalogue(root).update(
            [
                LEDGER_CATALOGUE_TABLE,
                *(
                    table
                    for table in (SAMPLE_SPANS_TABLE, CAPTIONS, FACE_TRACKS_CATALOGUE_TABLE)
                    if table.name in table_names
                ),
            ]
        )
        if any(name.startswith("measure_") for name in table_names):
            # Measures are columns that were added to the finished dataset. The lambda writes the catalogue's files in
            # this process, instead of on a cluster.
            catalogue_measures(root, lambda store, volumes, _: map(store, volumes))
    except (UserError, OSError) as error:
        logger.warning(
            "the catalogue (a cache) of %s was not updated, which only makes reading slower: %s", root, error
        )


def _update_card(root: Path) -> None:
    """Update the dataset card of a complete dataset. Log a warning if that raises a :class:`UserError`."""
    record = DatasetRecord.load(root)
    try:
        if record.complete:
            update_card(root, record)
    except UserError as error:  # Damage in other blocks must not stop a takedown.
        logger.warning("the dataset card of %s was not updated: %s", root, error)


def _now() -> str:
    """Return the current time in UTC, as receipts store it."""
    return datetime.now(UTC).strftime(_TIME_FORMAT)
