"""The step of a build that brings the stills of its dataset up to date. The export copies them from there.

A *shortfall* is a person who needs more stills. A still is *approved* if a reviewer has kept it, which overrides the
filters for a photo.

Each update searches for stills until no person has near-duplicates, and then captions them. *Stamps* (short hashes) in
the table's metadata remember which searches and comparisons need not be repeated.

In a row of the table:

- ``file`` names the image, and is set only for a kept still.
- The outcome ``unused`` marks the *placeholder* of an untried photo.
- ``rule`` and ``reason`` name the filter that failed, or the error. A kept photo has them if it was approved despite
  that filter.
- ``dataset`` (a corpus name) and ``source_key`` identify the *source*, which is the video or photo.

A *chosen person* is one whom ``--person`` has not left out. A *chosen still* is a kept one that exports get. Face
tracks are *replaced* when their manifest entry is curated again. A *defect* is an unexpected error, and so probably a
bug in the code.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import is_among
from faceloom.builder.result import StillsSummary
from faceloom.curation.blame import is_defect
from faceloom.curation.pipeline.curated_source import SourceFinder
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.commands import escape_positional, format_command
from faceloom.host.messages.defects import identify_installation
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import make_write_error
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.stills import (
    SCHEMA,
    STILLS_FOLDER,
    STILLS_PER_PERSON_KEY,
    UNUSED_OUTCOME,
    StillRow,
    get_stills_per_person,
    read_stills,
    reject_still,
    remap_still_face_tracks,
    remove_unlisted_images,
    write_stills,
)
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.photos import are_photos
from faceloom.shards.format.source_identity import format_sources
from faceloom.shards.side_tables.caption_origins import BUILD_SOURCE_PREFIX
from faceloom.stills.captions import caption_stills
from faceloom.stills.needs import MAX_STILLS, StillsPlanner, StillsShortfall
from faceloom.stills.request import StillsRequest
from faceloom.stills.runner import (
    NEAR_DUPLICATE_REASON,
    StillsJob,
    compute_still_id,
    find_sources,
    make_blank_still,
    run_stills_jobs,
)
from faceloom.stills.variety import are_near_duplicates
from faceloom.storage.whole_files import file_names

_SEARCHED_KEY = b"searched"
"""The metadata key for the stamps of the shortfalls for which a search found nothing more."""
_COMPARED_KEY = b"compared"
"""The metadata key for the stamps of the sets of stills that have already been checked for near-duplicates."""
_FAILED_WITH_KEY = b"failed_with"
"""The metadata key for a hash of the versions of Faceloom, Python and the libraries. It is stored only if a row failed
because of a defect. If the hash differs in a later run, the bug may be fixed, so all failed rows are retried.
"""
_MIN_SAVE_INTERVAL_S = 60
"""The minimum time between two saves during a search."""
_SAVE_GROWTH = 1.5
"""The factor by which the elapsed time must grow between two saves.

Each save writes all rows. With growing pauses, all saves together cost only a few times as much as the last.
"""

_MAX_LISTED_RULES = 4


def update_stills(
    dataset: Path, request: StillsRequest, address: str | None, console: Console | None = None
) -> StillsSummary:
    """Find, crop and caption the stills that the dataset lacks, and delete the images that its table no longer names.

    Ray is started, or joined at ``address``, to search for the stills of more than a few people (of two or more, if
    there is an ``address``), or to run a local captioning model.

    Raises:
        UserError: If the step cannot finish. The same call resumes it.
    """
    if not request.applies_to(dataset):
        return StillsSummary()
    try:
        # Lock the dataset's stills in the name of the command ``build``.
        with lease_for_writing(dataset, "build", "stills"), closing(_StillsUpdate(dataset, request)) as update:
            update.search(address)

            # Rejecting near-duplicates leaves people short of stills again.
            while update.reject_alike():
                update.search(address)
            notes = update.caption(address, console)
            return update.report(notes)
    except OSError as error:
        raise make_write_error(dataset, error) from None


class _StillsUpdate:
    """Holds the rows of the table of stills while they are updated. :meth:`close` saves them.

    Attributes:
        _request: What this run asks for.
        _stored: The table as it was last read or written.
        _stills_per_person: The number of stills that each person should get.
        _planner: Knows the dataset's people and review decisions, and finds who lacks stills.
        _searched: The stamps of the shortfalls for which a search found nothing more.
        _compared: The stamps of the sets of stills that have been checked for near-duplicates.
    """

    def __init__(self, dataset: Path, request: StillsRequest) -> None:
        self._dataset = dataset
        self._request = request
        self._stored = read_stills(dataset)
        self._stills_per_person = get_stills_per_person(self._stored) if request.stills is None else request.stills
        self._planner = StillsPlanner(dataset, self._stills_per_person)

        # Forget the earlier searches if failures are retried, or if no stills are wanted.
        metadata = self._stored.schema.metadata or {}
        has_outdated_defects = (
            _has_defects(self._stored) and metadata.get(_FAILED_WITH_KEY) != identify_installation().encode()
        )
        should_retry = request.retry_failed or has_outdated_defects
        metadata = {} if should_retry or not self._stills_per_person else metadata
        self._searched, self._compared = (
            set(metadata.get(key, b"").decode().split()) for key in (_SEARCHED_KEY, _COMPARED_KEY)
        )

        # Keep the rows whose image exists. A row without an image is kept while stills are wanted, unless it is
        # retried.
        current_face_tracks = read_replaced(dataset).drop_replaced(self._planner.people)
        image_files = file_names(dataset / STILLS_FOLDER)
        self._rows = [
            row
            for row in self._iter_valid_rows(
                current_face_tracks
            )  # Images survive --stills 0, because their footage may not.
            if (
                row["file"] in image_files
                if row["file"]
                else self._stills_per_person and not (should_retry and row["outcome"] == "failed")
            )
        ]

        # A photo that fails a filter was kept only because it was approved. Reject it if the approval was withdrawn.
        for row in self._rows:
            if row["file"] and row["rule"] and row["still_id"] not in self._planner.approved:
                row |= reject_still(row, row["rule"], row["reason"])
        self._register_photos(current_face_tracks)

    def search(self, address: str | None) -> None:
        """Try photos and frames for each person who needs stills, unless the same search has already been made."""
        shortfalls = [
            shortfall
            for shortfall in self._planner.find_shortfalls(self._table())
            if shortfall.stamp not in self._searched
        ]
        if not shortfalls:
            return

        pending_photos = {row["lane_id"]: row for row in self._rows if row["time_s"] is None and not row["file"]}
        known_ids = {row["still_id"] for row in self._rows}
        start_s = time.monotonic()
        next_save_s = float(_MIN_SAVE_INTERVAL_S)

        # A photo's new row inherits the caption of its earlier row. Other rows are added unless they are already there.
        for rows in run_stills_jobs(self._dataset, self._plan_jobs(shortfalls), len(shortfalls), address):
            for row in rows:
                if (photo_row := pending_photos.get(row["lane_id"])) is not None:
                    self._rows.append(row | {name: photo_row[name] for name in ("caption", "caption_source")})
                    photo_row["outcome"] = UNUSED_OUTCOME  # The new row takes its place in the table.
                elif row["still_id"] not in known_ids:
                    self._rows.append(row)
            if time.monotonic() - start_s > next_save_s:
                self._save()
                next_save_s = _SAVE_GROWTH * (time.monotonic() - start_s) + _MIN_SAVE_INTERVAL_S

        # Whoever still lacks stills has now been searched in vain.
        self._searched = {shortfall.stamp for shortfall in self._planner.find_shortfalls(self._table())}

    def reject_alike(self) -> bool:
        """Reject the chosen stills that are near-duplicates of another still of the same person, and return whether
        there were any.

        A merge of two people, or a new photo, brings together stills that no search has compared. Approved stills
        always stay.
        """
        rows_by_person = defaultdict[str, list[StillRow]](list)
        duplicate_ids = set()
        compared_stamps = set()
        for row in self._list_chosen():
            rows_by_person[row["person"]].append(row)
        for rows in rows_by_person.values():
            # Skip a set that was compared before. Otherwise start from the approved stills, and add each other one
            # unless it resembles one that stays.
            if _hash_still_ids(kept_rows := rows) not in self._compared:
                kept_rows = [row for row in rows if row["still_id"] in self._planner.approved]
                for row in (candidate for candidate in rows if candidate["still_id"] not in self._planner.approved):
                    # Approving a second photo of a burst must not cause the first one to be rejected, so do not compare
                    # with photos that were approved despite being near-duplicates. ``NEAR_DUPLICATE_REASON`` is (rule,
                    # message).
                    if any(
                        are_near_duplicates(row, other)
                        for other in kept_rows
                        if other["rule"] != NEAR_DUPLICATE_REASON[0]
                    ):
                        duplicate_ids.add(row["still_id"])
                    else:
                        kept_rows.append(row)
            compared_stamps.add(_hash_still_ids(kept_rows))
        self._compared = compared_stamps
        self._rows = [
            reject_still(row, *NEAR_DUPLICATE_REASON) if row["file"] and row["still_id"] in duplicate_ids else row
            for row in self._rows
        ]
        return bool(duplicate_ids)

    def caption(self, address: str | None, console: Console | None) -> list[str]:
        """Generate captions for the chosen stills that have none from the user, and return the notes to print."""
        self._save()  # Save first, because a captioner may take long.
        chosen_ids = {row["still_id"] for row in self._list_chosen()}
        rows = [
            row for row in self._rows if row["file"] and row["still_id"] in chosen_ids and not _has_user_caption(row)
        ]
        return caption_stills(self._dataset, rows, console, address, retry_failed=self._request.ask_again)

    def report(self, notes: Sequence[str]) -> StillsSummary:
        """Return the number of chosen stills and the summary's lines, which include ``notes``."""
        if not self._stills_per_person:
            return StillsSummary()
        chosen_rows = self._list_chosen()
        table = self._table()
        planner = self._planner

        # Count only the face tracks of chosen people that are neither replaced nor dropped.
        table = table.filter(is_among(table["lane_id"], planner.face_track_ids))
        lines = [*describe_stills(self._dataset, table, chosen_rows, planner.served), *notes]

        # ``served`` people get stills. The ``unserved`` ones, who have the fewest face tracks, get none because of the
        # limit.
        if planner.unserved:
            lines.append(
                f"note: a build is limited to {MAX_STILLS:,} stills, so there are none of the "
                f"{pluralize(planner.unserved, 'person', 'people', grouped=True)} with the fewest shots; select "
                "people with --person"
            )
        return StillsSummary(len(chosen_rows), lines)

    def close(self) -> None:
        """Save the rows, and delete the images that they do not name. This also runs after an error."""
        self._save()
        remove_unlisted_images(self._dataset, self._stored)

    def _save(self) -> None:
        """Write the table if its rows or its metadata have changed."""
        if not (table := self._table()).equals(self._stored) or table.schema.metadata != self._stored.schema.metadata:
            write_stills(self._dataset, table)
            self._stored = table

    def _table(self) -> pa.Table:
        """Return the current rows as a table with its metadata. Placeholder rows of face tracks that have been tried
        are omitted.
        """
        tried_face_tracks = {row["lane_id"] for row in self._rows if row["outcome"] != UNUSED_OUTCOME}
        rows = [
            row for row in self._rows if row["outcome"] != UNUSED_OUTCOME or row["lane_id"] not in tried_face_tracks
        ]
        metadata = {
            STILLS_PER_PERSON_KEY: str(self._stills_per_person),
            _SEARCHED_KEY: " ".join(sorted(self._searched)),
            _COMPARED_KEY: " ".join(sorted(self._compared)),
        }
        if _has_defects(table := pa.Table.from_pylist(rows, SCHEMA)):
            metadata[_FAILED_WITH_KEY] = identify_installation()
        return table.replace_schema_metadata(metadata)

    def _list_chosen(self) -> list[StillRow]:
        """Return the rows of the stills that exports get, with their ``person``, after applying the review decisions."""
        # ``left_out`` is the reason why exports skip a still, such as that it was dropped or that its person has
        # enough.
        return [row for row in self._planner.judge(self._table()) if not row["left_out"]]

    def _iter_valid_rows(self, current_face_tracks: pa.Table) -> Iterator[StillRow]:
        """Yield the stored rows whose face tracks still exist, with the face tracks' current ids.

        If a source was curated again and its face tracks got new ids, their rows stay only if the file's bytes are the
        same.
        """
        rows = remap_still_face_tracks(self._stored, self._planner.people, current_face_tracks)

        # Find the face tracks whose ids occur in the rows only after the remapping. A still's id is a hash of its source
        # file, its time and its face box, so computing it again for those face tracks shows whether the file is the same.
        has_new_id = pc.and_not(
            *(pc.is_in(current_face_tracks["lane_id"], table["lane_id"]) for table in (rows, self._stored))
        )
        renamed_face_tracks = current_face_tracks.filter(has_new_id)
        sources = (
            find_sources(self._dataset, SourceFinder(self._dataset), renamed_face_tracks)
            if len(renamed_face_tracks)
            else {}
        )
        for row in rows.to_pylist():
            if row["lane_id"] not in sources or compute_still_id(sources[row["lane_id"]], row) == row["still_id"]:
                yield row

    def _register_photos(self, current_face_tracks: pa.Table) -> None:
        """Add a placeholder row for each new photo of a chosen person, and apply the user's photo captions to the rows.

        With these rows, a review can move on to the next photo without listing the footage.
        """
        known_face_tracks = {row["lane_id"] for row in self._rows}
        photos = current_face_tracks.filter(
            pc.and_(current_face_tracks["chosen"], are_photos(current_face_tracks["source_key"]))
        )
        for face_track in photos.slice(0, MAX_STILLS if self._stills_per_person else 0).to_pylist():
            if face_track["lane_id"] not in known_face_tracks:
                self._rows.append(make_blank_still(face_track) | {"outcome": UNUSED_OUTCOME})
        captions = self._request.photo_captions
        for row in self._rows:
            if caption := captions.get(source := (row["dataset"], row["source_key"])):
                row |= {"caption": caption.text, "caption_source": caption.source}
            elif source in captions and _has_user_caption(row):
                row |= {"caption": None, "caption_source": None}

    def _plan_jobs(self, shortfalls: Sequence[StillsShortfall]) -> Iterator[StillsJob]:
        """Yield one search job for each shortfall, with the rows that were already tried and the reviewers' decisions."""
        # These are the checksums of the dataset's result tables, indexed by block number.
        ledger = DatasetRecord.load(self._dataset).ledger
        tried_rows = defaultdict[str, list[StillRow]](list)
        for row in self._rows:
            if row["outcome"] != UNUSED_OUTCOME:
                tried_rows[row["lane_id"]].append(row)

        # For a decision on a still, ``place.sample`` is the still's id. The last decision other than a caption counts.
        still_decisions = (
            decision for decision in self._planner.decisions if decision.of == "still" and decision.action != "caption"
        )
        last_actions = {place.sample: decision.action for decision in still_decisions for place in decision.places}
        dropped_ids = frozenset(still_id for still_id, action in last_actions.items() if still_id and action == "drop")
        for shortfall in shortfalls:
            rows = [
                row
                for face_track in shortfall.face_tracks["lane_id"].to_pylist()
                for row in tried_rows.get(face_track, ())
            ]
            ledgers = {
                block: ledger[block] for block in shortfall.face_tracks["part"].to_pylist() if block < len(ledger)
            }
            yield StillsJob(
                self._stills_per_person,
                shortfall.face_tracks,
                ledgers,
                shortfall.kept,
                rows,
                dropped_ids,
                self._planner.approved,
            )


def _has_defects(rows: pa.Table) -> bool:
    """Return whether any row has failed because of a defect in the code."""
    return any(map(is_defect, rows["rule"].filter(pc.equal(rows["outcome"], "failed")).unique().to_pylist()))


def _hash_still_ids(stills: Sequence[StillRow]) -> str:
    """Return a short hash of a set of stills, which does not depend on their order."""
    return fingerprint(ids=sorted(row["still_id"] for row in stills))[:16]


def _has_user_caption(still: StillRow) -> bool:
    """Return whether a still has a caption that the build did not generate."""
    return bool(still["caption"]) and not (still["caption_source"] or "").startswith(BUILD_SOURCE_PREFIX)


def describe_stills(dataset: Path, table: pa.Table, chosen: Sequence[StillRow], num_people: int) -> Iterator[str]:
    """Yield the summary lines: how many stills there are, how many people have too few, and what failed.

    Args:
        table: The contents of ``stills.parquet``, with one row per attempt. ``time_s`` is None for a photo, and
            ``rule`` names the filter that has rejected an image.
        chosen: The rows that exports get, each with its ``person``.
        num_people: The number of people who should have stills.
    """
    num_wanted = get_stills_per_person(table)
    counts_by_person = Counter(row["person"] for row in chosen)
    num_photos = sum(row["time_s"] is None for row in chosen)
    line = "stills: none"
    if chosen:
        counts_by_kind = {"photo": num_photos, "video frame": len(chosen) - num_photos}
        counts_text = " and ".join(
            pluralize(number, noun, grouped=True) for noun, number in counts_by_kind.items() if number
        )
        line = f"stills: {counts_text} of {pluralize(len(counts_by_person), 'person', 'people', grouped=True)}"
    if num_lacking := num_people - sum(number >= num_wanted for number in counts_by_person.values()):
        line += f"; {pluralize(num_lacking, 'person has', 'people have', grouped=True)} fewer than {num_wanted}"
    yield line

    # ``--stills`` turns on ``short_shots`` only in a new build. Without it, people in very short shots were never
    # found.
    if num_lacking and not DatasetRecord.load(dataset).config["people"].get("short_shots"):
        yield (
            "  this build was started without --stills; a new build with --reuse also searches the shots that "
            "are too short for a sample"
        )

    table = with_columns(table, source_key=format_sources(table))
    rejected_rows = (
        table.filter(pc.field("outcome") == "rejected").select(["still_id", "source_key", "time_s", "rule"]).to_pylist()
    )
    used_sources = set(table.filter(pc.field("outcome") == "kept")["source_key"].to_pylist())
    # A photo has a row for each face, and counts as rejected only if none of them was kept. Rejecting frames is the
    # usual way to find good ones, so they are reported only if somebody has too few stills.
    rule_by_photo = {
        row["source_key"]: row["rule"]
        for row in rejected_rows
        if row["time_s"] is None and row["source_key"] not in used_sources
    }
    rule_by_frame = {row["still_id"]: row["rule"] for row in rejected_rows if row["time_s"] is not None and num_lacking}
    for noun, rule_by_name in {"photo": rule_by_photo, "frame": rule_by_frame}.items():
        if rule_counts := Counter(rule_by_name.values()).most_common():
            counts_text = ", ".join(
                [f"{rule} {number:,}" for rule, number in rule_counts[:_MAX_LISTED_RULES]]
                + ["…"] * (len(rule_counts) > _MAX_LISTED_RULES)
            )
            example_name = next(name for name, rule in rule_by_name.items() if rule == rule_counts[0][0])
            command = format_command("explain", dataset, *escape_positional(example_name))
            yield (
                f"  {pluralize(len(rule_by_name), noun, grouped=True)} rejected ({counts_text}); to see why for "
                f"one of them, run: {command}"
            )

    if len(failed_rows := table.filter(pc.field("outcome") == "failed")):
        sources_text = pluralize(len(failed_rows["source_key"].unique()), "file", grouped=True)
        yield f"  {sources_text} could not be read ({failed_rows['reason'][0]}); to try again, add --retry-failed"
