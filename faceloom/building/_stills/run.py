"""The step of a build that brings the stills of its dataset up to date. The export copies them from there."""

import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
from rich.console import Console

from faceloom._arrow.id_index import is_among
from faceloom.building._prompts.stills import caption_stills
from faceloom.curation._blame import is_defect
from faceloom.curation._pipeline.judged import SourceFinder
from faceloom.fingerprint import fingerprint
from faceloom.host._defects import identify_installation
from faceloom.host._plural import pluralize
from faceloom.managing._stills.needs import MAX_STILLS, StillsPlanner, StillsShortfall
from faceloom.managing._stills.runner import (
    NEAR_DUPLICATE_REASON,
    StillsJob,
    compute_still_id,
    find_sources,
    make_blank_still,
    run_stills_jobs,
)
from faceloom.managing._stills.summary import describe_stills
from faceloom.managing._stills.variety import are_near_duplicates
from faceloom.managing.captions._by_build import BUILD_SOURCE_PREFIX
from faceloom.managing.captions.store import Caption
from faceloom.runtime._runner import make_write_error
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._decisions.stills import (
    SCHEMA,
    STILLS_FOLDER,
    STILLS_NAME,
    STILLS_PER_PERSON_KEY,
    UNUSED_OUTCOME,
    StillRow,
    get_stills_per_person,
    read_stills,
    reject_still,
    remap_still_lanes,
    remove_unlisted_images,
    write_stills,
)
from faceloom.shards._format.inventory import has_file
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.photos import are_photos
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names

_SEARCHED, _COMPARED = b"searched", b"compared"
"""In the table's metadata: the stamps of the needs for which nothing more was found, and of the stills that differ."""
_FAILED_WITH = b"failed_with"
"""There, too: the id of the installation, if a row has failed by a defect in the code. Another installation tries again."""
_SAVE_EVERY_S, _SAVE_GROWTH = 60, 1.5
"""Each save writes all rows. So the pauses grow with the search, and all saves cost a few times the last."""


@dataclass(frozen=True)
class StillsRequest:
    """What a build adds to what its dataset remembers. A photo that is not in ``photo_captions`` keeps its caption."""

    stills: int | None = None
    photo_captions: Mapping[tuple[str, str], Caption | None] = field(default_factory=dict)
    retry_failed: bool = False
    ask_again: bool = False
    """Whether the captioner is asked where it has failed."""


@dataclass(frozen=True)
class StillsSummary:
    """The ``count`` of the stills that exports get, and the ``lines`` that tell of them."""

    count: int = 0
    lines: Sequence[str] = ()


def update_stills(
    dataset: Path, wishes: StillsRequest, address: str | None, console: Console | None = None
) -> StillsSummary:
    """Cut and caption the stills that are lacking. Raises :class:`UserError`; the same call resumes.

    Only for more than a little work is Ray started, or joined at ``address``.
    """
    if wishes.stills is None and not has_file(dataset, STILLS_NAME):
        return StillsSummary()
    try:
        with lease_for_writing(dataset, "build", "stills"), closing(_Update(dataset, wishes)) as update:
            update.search(address)
            while update.reject_alike():
                update.search(address)
            notes = update.caption(address, console)
            return update.report(notes)
    except OSError as error:
        raise make_write_error(dataset, error) from None


class _Update:
    """The rows of the table while they change."""

    def __init__(self, dataset: Path, wishes: StillsRequest) -> None:
        self._dataset = dataset
        self._wishes = wishes
        self._stored = read_stills(dataset)
        self._wanted = get_stills_per_person(self._stored) if wishes.stills is None else wishes.stills
        self._cast = StillsPlanner(dataset, self._wanted)
        notes = self._stored.schema.metadata or {}
        is_spoilt = _has_defects(self._stored) and notes.get(_FAILED_WITH) != identify_installation().encode()
        retries = wishes.retry_failed or is_spoilt
        notes = {} if retries or not self._wanted else notes
        self._searched, self._compared = (set(notes.get(key, b"").decode().split()) for key in (_SEARCHED, _COMPARED))
        current = read_replaced(dataset).drop_replaced(self._cast.people)
        files = file_names(dataset / STILLS_FOLDER)
        self._rows = [
            row
            for row in self._follow_sources(current)  # pictures outlast --stills 0, because their footage may not
            if (row["file"] in files if row["file"] else self._wanted and not (retries and row["outcome"] == "failed"))
        ]
        for row in self._rows:
            if row["file"] and row["rule"] and row["still_id"] not in self._cast.approved:
                row |= reject_still(row, row["rule"], row["reason"])
        self._list_photos(current)

    def search(self, address: str | None) -> None:
        """Try frames and photos for everybody who needs some."""
        needs = [need for need in self._cast.find_shortfalls(self._table()) if need.stamp not in self._searched]
        if not needs:
            return
        photos = {row["lane_id"]: row for row in self._rows if row["time_s"] is None and not row["file"]}
        known = {row["still_id"] for row in self._rows}
        begun_s = time.monotonic()
        due_s = float(_SAVE_EVERY_S)
        for rows in run_stills_jobs(self._dataset, self._plan_jobs(needs), len(needs), address):
            for row in rows:
                if (old := photos.get(row["lane_id"])) is not None:
                    self._rows.append(row | {name: old[name] for name in ("caption", "caption_source")})
                    old["outcome"] = UNUSED_OUTCOME  # the new row takes its place in the table
                elif row["still_id"] not in known:
                    self._rows.append(row)
            if time.monotonic() - begun_s > due_s:
                self._save()
                due_s = _SAVE_GROWTH * (time.monotonic() - begun_s) + _SAVE_EVERY_S
        self._searched = {need.stamp for need in self._cast.find_shortfalls(self._table())}

    def reject_alike(self) -> bool:
        """A merge or a new photo brings together stills that no search has compared. Returns whether any had to go."""
        of_people = defaultdict[str, list[StillRow]](list)
        alike = set()
        compared = set()
        for row in self._choose():
            of_people[row["person"]].append(row)
        for rows in of_people.values():
            if _stamp(held := rows) not in self._compared:
                held = [row for row in rows if row["still_id"] in self._cast.approved]
                for row in (each for each in rows if each["still_id"] not in self._cast.approved):
                    # Keeping a second photo of a burst must not cost the first.
                    if any(
                        are_near_duplicates(row, other) for other in held if other["rule"] != NEAR_DUPLICATE_REASON[0]
                    ):
                        alike.add(row["still_id"])
                    else:
                        held.append(row)
            compared.add(_stamp(held))
        self._compared = compared
        self._rows = [
            reject_still(row, *NEAR_DUPLICATE_REASON) if row["file"] and row["still_id"] in alike else row
            for row in self._rows
        ]
        return bool(alike)

    def caption(self, address: str | None, console: Console | None) -> list[str]:
        """Describe the chosen stills that have no caption of the user's. Returns notes."""
        self._save()  # a captioner may take long
        chosen = {row["still_id"] for row in self._choose()}
        rows = [row for row in self._rows if row["file"] and row["still_id"] in chosen and not _has_own_caption(row)]
        return caption_stills(self._dataset, rows, console, address, again=self._wishes.ask_again)

    def report(self, notes: Sequence[str]) -> StillsSummary:
        """The result, with these ``notes``."""
        if not self._wanted:
            return StillsSummary()
        chosen = self._choose()
        table = self._table()
        cast = self._cast
        table = table.filter(is_among(table["lane_id"], cast.lane_ids))
        lines = [*describe_stills(self._dataset, table, chosen, cast.served), *notes]
        if cast.unserved:
            lines.append(
                f"note: a build has at most {MAX_STILLS:,} stills, so none were looked for of the "
                f"{pluralize(cast.unserved, 'person', 'people', grouped=True)} in the fewest shots; choose with --person"
            )
        return StillsSummary(len(chosen), lines)

    def close(self) -> None:
        """Store the rows, also after an error."""
        self._save()
        remove_unlisted_images(self._dataset, self._stored)

    def _save(self) -> None:
        if not (table := self._table()).equals(self._stored) or table.schema.metadata != self._stored.schema.metadata:
            write_stills(self._dataset, table)
            self._stored = table

    def _table(self) -> pa.Table:
        tried = {row["lane_id"] for row in self._rows if row["outcome"] != UNUSED_OUTCOME}
        rows = [row for row in self._rows if row["outcome"] != UNUSED_OUTCOME or row["lane_id"] not in tried]
        notes = {
            STILLS_PER_PERSON_KEY: str(self._wanted),
            _SEARCHED: " ".join(sorted(self._searched)),
            _COMPARED: " ".join(sorted(self._compared)),
        }
        if _has_defects(table := pa.Table.from_pylist(rows, SCHEMA)):
            notes[_FAILED_WITH] = identify_installation()
        return table.replace_schema_metadata(notes)

    def _choose(self) -> list[StillRow]:
        return [row for row in self._cast.judge(self._table()) if not row["left_out"]]

    def _follow_sources(self, current: pa.Table) -> Iterator[StillRow]:
        """The stored rows of the ``current`` lanes. If a source was decided again, they stay as long as its bytes do."""
        rows = remap_still_lanes(self._stored, self._cast.people, current)
        moved = pc.and_not(*(pc.is_in(current["lane_id"], each["lane_id"]) for each in (rows, self._stored)))
        lanes = current.filter(moved)
        sources = find_sources(self._dataset, SourceFinder(self._dataset), lanes) if len(lanes) else {}
        for row in rows.to_pylist():
            if row["lane_id"] not in sources or compute_still_id(sources[row["lane_id"]], row) == row["still_id"]:
                yield row

    def _list_photos(self, current: pa.Table) -> None:
        """Each gets a row with its caption, so that a review can take the next one without listing the footage."""
        known = {row["lane_id"] for row in self._rows}
        photos = current.filter(pc.and_(current["chosen"], are_photos(current["source_key"])))
        for lane in photos.slice(0, MAX_STILLS if self._wanted else 0).to_pylist():
            if lane["lane_id"] not in known:
                self._rows.append(make_blank_still(lane) | {"outcome": UNUSED_OUTCOME})
        captions = self._wishes.photo_captions
        for row in self._rows:
            if caption := captions.get(source := (row["dataset"], row["source_key"])):
                row |= {"caption": caption.text, "caption_source": caption.source}
            elif source in captions and _has_own_caption(row):
                row |= {"caption": None, "caption_source": None}

    def _plan_jobs(self, needs: Sequence[StillsShortfall]) -> Iterator[StillsJob]:
        ledger = DatasetRecord.load(self._dataset).ledger
        tried = defaultdict[str, list[StillRow]](list)
        for row in self._rows:
            if row["outcome"] != UNUSED_OUTCOME:
                tried[row["lane_id"]].append(row)
        verdicts = (each for each in self._cast.decisions if each.of == "still" and each.action != "caption")
        last = {place.sample: each.action for each in verdicts for place in each.places}
        dropped = frozenset(still for still, action in last.items() if still and action == "drop")
        for need in needs:
            rows = [row for lane in need.lanes["lane_id"].to_pylist() for row in tried.get(lane, ())]
            ledgers = {part: ledger[part] for part in need.lanes["part"].to_pylist() if part < len(ledger)}
            yield StillsJob(self._wanted, need.lanes, ledgers, need.kept, rows, dropped, self._cast.approved)


def _has_defects(rows: pa.Table) -> bool:
    return any(map(is_defect, rows["rule"].filter(pc.equal(rows["outcome"], "failed")).unique().to_pylist()))


def _stamp(stills: Sequence[StillRow]) -> str:
    return fingerprint(ids=sorted(row["still_id"] for row in stills))[:16]


def _has_own_caption(still: StillRow) -> bool:
    return bool(still["caption"]) and not (still["caption_source"] or "").startswith(BUILD_SOURCE_PREFIX)
