"""Finds the stills of one or a few people in a task, which writes their pictures into the dataset."""

import hashlib
import io
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import chain, islice
from pathlib import Path

import pyarrow as pa
import ray
from PIL import Image

from faceloom.curation._analyse.embeddings import normalise_box
from faceloom.curation._overlays.loops import choose_loop_times, find_loops
from faceloom.curation._pipeline.judged import COLUMNS, CuratedSource, SourceFinder, SourceOpener
from faceloom.curation._pipeline.pictures import read_source_frames
from faceloom.curation.config import recorded_config
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Box
from faceloom.managing._stills.checks import StillChecker, Unfit, check_face, crop_unfit_photo
from faceloom.managing._stills.cropping import FRAMINGS
from faceloom.managing._stills.frames import PeopleTableRow, StillCandidate, StillCandidateFinder
from faceloom.managing._stills.variety import StillCandidateQueue, are_near_duplicates, make_scene_thumbnail
from faceloom.runtime._nodes.needs import require_on_nodes
from faceloom.runtime._nodes.roster import is_checking_nodes
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.runtime.cluster import connect
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.stills import SCHEMA, STILLS_FOLDER, StillRow, reject_still
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import make_folder, map_parts, read_bytes, remove_files, write_atomic
from faceloom.storage.transfers import current
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

_FEW_PEOPLE = 4
"""For no more than these, starting Ray and the networks in each worker would take longer than the work."""
_TRIES_PER_STILL = 6
_FEWEST_TRIES = 20
_OPEN_SOURCES = 4
_MIN_TASKS, _MAX_PEOPLE_PER_TASK = 64, 16
"""People share a task if that leaves so many tasks, and one for every other block, since a cluster fits its footage."""
_TASK_BYTES = 3 << 29
"""For the networks and the largest photo."""
_DEATHS_AT_PICTURE = 2
_DEATHS_IN_TASK = 20
NEAR_DUPLICATE_REASON = "nearly_the_same", "another still has this pose in this scene"


@dataclass(frozen=True)
class StillsJob:
    """A person who should have ``wanted`` stills from these ``lanes``. ``ledgers`` has the sha256 of their blocks.

    ``kept`` are their rows of :func:`judge_stills`, and ``tried`` all rows of the lanes. A still whose id a reviewer has
    ``dropped``, perhaps in an earlier build, does not count. No rule holds for a photo that they have ``approved``.
    """

    wanted: int
    lanes: pa.Table
    ledgers: Mapping[int, str]
    kept: Sequence[StillRow]
    tried: Sequence[StillRow]
    dropped: frozenset[str]
    approved: frozenset[str]


def compute_still_id(source: CuratedSource, still: StillRow) -> str:
    """The id of a row. It stays if the file is renamed or cut again, so that decisions do."""
    file = source.find_checksum() or source.clip.source_key
    return fingerprint(file=file, time_s=still["time_s"], face=still["face"])[:16]


def make_blank_still(lane: PeopleTableRow) -> StillRow:
    """A row without an outcome, which has the id of its ``lane``."""
    return {name: lane.get(name) for name in SCHEMA.names} | {"still_id": lane["lane_id"]}


def find_sources(dataset: Path, finder: SourceFinder, lanes: pa.Table) -> dict[str, CuratedSource]:
    """By the id of each of ``lanes``. Each block is read by itself, because the catalogue needs the record of all."""
    clips = dict(zip(lanes["lane_id"].to_pylist(), lanes["clip_id"].to_pylist(), strict=True))
    parts = lanes.group_by("part", use_threads=False).aggregate([("clip_id", "list")]).to_pydict()
    asked = dict(zip(parts["part"], parts["clip_id_list"], strict=True))
    blocks = map_parts(dataset, lambda part: ClipTable(dataset, [part]).find(asked[part], COLUMNS), sorted(asked))
    rows = [row for block in blocks for row in block.values()]
    found = finder.find(rows, [row["part"] for row in rows])
    sources = {row["clip_id"]: source for row, source in zip(rows, found, strict=True)}
    return {lane: sources[clip] for lane, clip in clips.items()}


def run_stills_jobs(
    dataset: Path, jobs: Iterator[StillsJob], count: int, address: str | None
) -> Iterator[list[StillRow]]:
    """The new and changed rows of each of so many jobs. Raises :class:`UserError` and ``OSError``."""
    if count > _FEW_PEOPLE or (address and count > 1):
        connect(address)
    make_folder(dataset / STILLS_FOLDER)
    require_on_nodes("output", dataset)
    if is_checking_nodes() and (first := next(jobs, None)):
        sources = find_sources(dataset, SourceFinder(dataset), first.lanes.slice(0, 1))
        require_on_nodes("source", *(source.clip.path for source in sources.values()))
        jobs = chain([first], jobs)
    record = DatasetRecord.load(dataset)
    size = min(_MAX_PEOPLE_PER_TASK, max(1, count // max(_MIN_TASKS, record.manifest.blocks // 2)))
    run = partial(_run_task, dataset.absolute(), json.dumps(record.config), SourceFinder(dataset))
    shares = iter(lambda: list(islice(jobs, size)), [])
    tasks = -(-count // size)
    done = map_tasks(run, shares, "task", tasks, memory_bytes=_TASK_BYTES, retries=size * _DEATHS_IN_TASK)
    return chain.from_iterable(done)


@lru_cache(maxsize=1)
def _load_checker(settings: str) -> StillChecker:
    return StillChecker(recorded_config(json.loads(settings)))


def _run_task(dataset: Path, settings: str, finder: SourceFinder, jobs: Sequence[StillsJob]) -> list[list[StillRow]]:
    def search(job: StillsJob) -> list[StillRow]:
        with closing(SourceOpener(current().config, _OPEN_SOURCES)) as opener:
            return _StillsSearch(dataset, settings, job, finder, opener).run()

    return list(map(search, jobs))


def _name_attempt() -> bytes:
    """After a death, Ray repeats a task under its id. After an outage, whose mark cannot be removed, it gets another."""
    is_worker = is_connected() and ray.get_runtime_context().worker.mode == ray.WORKER_MODE
    return ((is_worker and ray.get_runtime_context().get_task_id()) or "x").encode()


class _StillsSearch:
    def __init__(
        self, dataset: Path, settings: str, job: StillsJob, finder: SourceFinder, opener: SourceOpener
    ) -> None:
        self._sources = find_sources(dataset, finder, job.lanes)
        self._dataset = dataset
        self._settings = settings
        self._job = job
        self._opener = opener
        self._config = recorded_config(json.loads(settings))
        self._new: list[StillRow] = []
        self._stickers: dict[tuple[str, float], list[Box]] = {}
        self._held = [row for row in job.kept if not row["left_out"] or row["still_id"] in job.dropped]
        """No new still may be like one of these."""

    def run(self) -> list[StillRow]:
        """Photos first, which also take the places of frames."""
        approved, frames = self._list_frames()
        for frame in approved:
            self._try(frame, [row for row in self._held if row["time_s"] is None])
        for of_photos in (True, False):
            held = [row for row in self._held if row["time_s"] is None or not of_photos]
            self._fill(StillCandidateQueue([each for each in frames if (each.time_s is None) == of_photos]), held)
        return self._new

    def _list_frames(self) -> tuple[list[StillCandidate], list[StillCandidate]]:
        """The approved photos, and the others that are worth decoding. A lane without any gets a row that says why."""
        bring_to_node({"face_landmarker": "census"})
        canonical = read_geometry(model_path("face_landmarker", "census"))
        finder = StillCandidateFinder(self._dataset, self._config, canonical, self._job.ledgers)
        rows = *self._job.tried, *self._job.kept
        known = {row["still_id"] for row in rows if not (row["outcome"] == "rejected" and self._is_approved(row))}
        approved = []
        frames = []
        unfit = {}
        for frame in self._find(finder, self._job.lanes.to_pylist()):
            if (row := self._begin_row(frame))["still_id"] in known:
                continue
            known.add(row["still_id"])  # a list may name the same footage twice
            if self._is_approved(row):
                approved.append(frame)
                continue
            try:
                check_face(frame, self._config)
                frames.append(frame)
            except Exception as error:
                unfit[row["lane_id"]] = _give_up(row, error)
        hopeful = {each.lane["lane_id"] for each in frames} | {row["lane_id"] for row in self._job.tried}
        self._new += [row for lane, row in unfit.items() if lane not in hopeful]
        return approved, frames

    def _find(self, finder: StillCandidateFinder, lanes: Sequence[PeopleTableRow]) -> list[StillCandidate]:
        try:
            return list(finder.find(lanes))
        except (UserError, OSError):
            raise
        except Exception as error:
            if lanes[1:]:
                return [frame for lane in lanes for frame in self._find(finder, [lane])]
            (lane,) = lanes
            time_s = None if lane["t1_s"] == PHOTO_DURATION_S else lane["t0_s"]
            self._new.append(_give_up(make_blank_still(lane) | {"time_s": time_s}, error))
            return []

    def _is_approved(self, row: StillRow) -> bool:
        return row["time_s"] is None and row["still_id"] in self._job.approved

    def _fill(self, queue: StillCandidateQueue, held: list[StillRow]) -> None:
        job = self._job
        for row in (*held, *(each for each in job.tried if each["outcome"] == "failed")):
            queue.record_attempt(row)
        for _ in range(max(_FEWEST_TRIES, _TRIES_PER_STILL * job.wanted)):
            if sum(row["still_id"] not in job.dropped for row in held) >= job.wanted or not (frame := queue.pop()):
                return
            queue.record_attempt(row := self._try(frame, held))
            if row["outcome"] == "kept":
                held.append(row)

    def _try(self, frame: StillCandidate, held: Sequence[StillRow]) -> StillRow:
        """A mark counts the processes that have died at this picture. It goes with the unlisted files at the latest."""
        row = self._begin_row(frame)
        checker = _load_checker(self._settings)
        folder = self._dataset / STILLS_FOLDER
        mark = folder / f"{row['still_id']}.txt"
        attempt = _name_attempt()
        deaths = 0
        with suppress(FileNotFoundError):
            deaths = read_bytes(mark).count(attempt)
        if deaths >= _DEATHS_AT_PICTURE:
            row = reject_still(
                row, "WorkerDied", "the process died at this picture, perhaps for lack of memory", "failed"
            )
        else:
            write_atomic(mark, attempt * (deaths + 1))
            try:
                data = self._cut(frame, row, held, checker)
            except Exception as error:
                row = _give_up(row, error)
            else:
                row |= {"outcome": "kept", "file": f"{row['still_id']}.jpg", "sha256": hashlib.sha256(data).hexdigest()}
                write_atomic(folder / row["file"], data)
                self._held.append(row)
            remove_files([mark])
        self._new.append(row)
        return row

    def _cut(self, frame: StillCandidate, row: StillRow, held: Sequence[StillRow], checker: StillChecker) -> bytes:
        """The JPEG file. What is found is added to ``row``. Raises :class:`Unfit`, and like :func:`read_source_frames`."""
        source = self._sources[row["lane_id"]]
        times_s = [frame.time_s or 0.0] if frame.overlays else frame.near_s
        pictures = [*read_source_frames(self._opener, source, times_s, decomb=frame.is_combed)]
        picture = pictures[len(pictures) // 2]
        row["look"] = make_scene_thumbnail(picture, frame.face.box)
        try:
            if any(are_near_duplicates(row, other) for other in held):
                raise Unfit(*NEAR_DUPLICATE_REASON)
            room = checker.find_clear_region(frame, pictures, row["statistics"], partial(self._find_stickers, frame))
            for turn in range(len(held), len(held) + len(FRAMINGS)):
                crop = checker.crop(frame, picture, room, turn, row["statistics"])
                if not any(are_near_duplicates(row | _describe_crop(crop), other) for other in held):
                    break
            else:
                raise Unfit(*NEAR_DUPLICATE_REASON)
        except Unfit as fault:
            if not self._is_approved(row):
                raise
            row["rule"], row["reason"] = fault.args
            crop = crop_unfit_photo(frame)
        x0, y0, x1, y1 = crop
        row |= _describe_crop(crop)
        # Only pixels are encoded, so nothing else of the source's file is passed on.
        Image.fromarray(picture[y0:y1, x0:x1]).save(stream := io.BytesIO(), "JPEG", quality=98, subsampling=0)
        return stream.getvalue()

    def _find_stickers(self, frame: StillCandidate) -> list[Box]:
        if frame.time_s is None:
            return []
        lane = frame.lane["lane_id"]
        times_s = choose_loop_times(frame.time_s, frame.lane["t0_s"], frame.lane["t1_s"])
        if (key := (lane, times_s[0])) not in self._stickers:
            pictures = read_source_frames(self._opener, self._sources[lane], times_s)
            self._stickers[key] = find_loops(pictures, frame.face.box)
        return self._stickers[key]

    def _begin_row(self, frame: StillCandidate) -> StillRow:
        row = make_blank_still(frame.lane) | {
            "time_s": frame.time_s,
            "face": normalise_box(frame.face.box, frame.size),
            "statistics": {**frame.statistics},
        }
        return row | {"still_id": compute_still_id(self._sources[frame.lane["lane_id"]], row)}


def _describe_crop(crop: list[int]) -> StillRow:
    return {"crop": crop, "width": crop[2] - crop[0], "height": crop[3] - crop[1]}


def _give_up(row: StillRow, error: Exception) -> StillRow:
    if isinstance(error, Unfit):
        return reject_still(row, *error.args)
    return reject_still(row, type(error).__name__, str(error) or type(error).__name__, "failed")
