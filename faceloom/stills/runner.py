"""Search for the stills of people, in tasks that write the images into the dataset.

For each person, the search lists candidates from the stored analysis of the footage. It then decodes and checks them
one at a time, photos first and otherwise in the order that adds the most variety, until there are enough. Each attempt
gives a row for ``stills.parquet``, which the caller writes.

A row's ``look`` is a thumbnail for comparing scenes. A *framing* is a wide, close or medium crop.
"""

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
from PIL import Image

from faceloom.curation.analysis.embeddings import normalise_box
from faceloom.curation.pipeline.curated_source import COLUMNS, CuratedSource, SourceFinder, SourceOpener
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Box
from faceloom.runtime.cluster import connect
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.runtime.nodes.roster import is_checking_nodes
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.stills import SCHEMA, STILLS_FOLDER, StillRow, reject_still
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.stills.checks import StillChecker, Unfit, check_face, crop_unfit_photo
from faceloom.stills.cropping import FRAMINGS
from faceloom.stills.frames import PeopleTableRow, StillCandidate, StillCandidateFinder
from faceloom.stills.loops import choose_loop_times, find_loops
from faceloom.stills.source_frames import read_source_frames
from faceloom.stills.variety import StillCandidateQueue, are_near_duplicates, make_scene_thumbnail
from faceloom.storage.disk_space import find_disk_fault
from faceloom.storage.transfers import current
from faceloom.storage.whole_files import make_folder, map_blocks, read_bytes, remove_files, write_atomic
from faceloom.weights.models import model_path
from faceloom.weights.node_models import bring_to_node

_MAX_PEOPLE_WITHOUT_RAY = 4
"""For no more people than this, starting Ray and loading the models in each worker would take longer than the work."""
_TRIES_PER_STILL = 6
"""The number of candidates that may be decoded for each wanted still. Photos and video frames are counted separately."""
_MIN_TRY_LIMIT = 20
"""The limit on decoded candidates is never lower than this."""
_MIN_GAP_TO_DROPPED_S = 1.0
"""A frame that replaces a dropped still is at least this far from it, so that it does not show the same moment."""
_MAX_OPEN_SOURCES = 4
MIN_TASKS = 64
"""Several people share a task only as far as that leaves at least this many tasks, and at least one task for every two
blocks. A dataset with many blocks is usually built on a large cluster, which needs more tasks to stay busy.
"""
MAX_PEOPLE_PER_TASK = 16
"""The maximum number of people who share a task."""
_TASK_BYTES = 3 << 29
"""The memory that a task reserves for the models and the largest photo: 1.5 GiB."""
_MAX_DEATHS_PER_IMAGE = 2
"""A candidate is given up once this many worker processes have died on it."""
_RETRIES_PER_PERSON = 20
"""How often Ray repeats a task whose worker has died, for each person in the task."""
NEAR_DUPLICATE_REASON = "nearly_the_same", "another still has this pose in this scene"
"""The rule name and the message for a candidate that is too similar to an existing still."""


@dataclass(frozen=True)
class StillsJob:
    """The search for one person's stills.

    Attributes:
        wanted: The number of stills that the person should have.
        face_tracks: The rows of ``people.parquet`` to search.
        ledgers: By block number, the SHA-256 of the block's file in the ledger.
        kept: The person's kept stills, as :func:`resolve_still_decisions` returns them.
        tried: The rows of all earlier attempts in these face tracks.
        dropped: The ids of the stills that a reviewer has dropped, perhaps in an earlier build. They do not count
            towards ``wanted``.
        approved: The ids of the stills that a reviewer has decided to keep. The photos among them are exempt from all
            filters.
    """

    wanted: int
    face_tracks: pa.Table
    ledgers: Mapping[int, str]
    kept: Sequence[StillRow]
    tried: Sequence[StillRow]
    dropped: frozenset[str]
    approved: frozenset[str]


def compute_still_id(source: CuratedSource, still: StillRow) -> str:
    """Return a still's id, which is a hash of its source file, its time and its face box.

    The file is identified by its checksum where that is known. The id, and with it a reviewer's decisions, then survive
    renaming the file or splitting it into other segments.
    """
    file_identity = source.find_checksum() or source.clip.source_key
    return fingerprint(file=file_identity, time_s=still["time_s"], face=still["face"])[:16]


def make_blank_still(face_track: PeopleTableRow) -> StillRow:
    """Return a row of ``stills.parquet`` for a face track, without an outcome and with the face track's id as its
    ``still_id``.
    """
    return {name: face_track.get(name) for name in SCHEMA.names} | {"still_id": face_track["lane_id"]}


def find_sources(dataset: Path, finder: SourceFinder, face_tracks: pa.Table) -> dict[str, CuratedSource]:
    """Return the source file of each face track, by face track id.

    Each block is read separately, because the catalogue (the cache of all blocks' tables) needs the record of all blocks.
    """
    entry_by_face_track = dict(zip(face_tracks["lane_id"].to_pylist(), face_tracks["clip_id"].to_pylist(), strict=True))
    grouped_ids = face_tracks.group_by("part", use_threads=False).aggregate([("clip_id", "list")]).to_pydict()
    entries_by_block = dict(zip(grouped_ids["part"], grouped_ids["clip_id_list"], strict=True))
    blocks = map_blocks(
        dataset,
        lambda block: LedgerTable(dataset, [block]).find(entries_by_block[block], COLUMNS),
        sorted(entries_by_block),
    )
    rows = [row for block in blocks for row in block.values()]
    found_sources = finder.find(rows, [row["part"] for row in rows])
    source_by_entry = {row["clip_id"]: source for row, source in zip(rows, found_sources, strict=True)}
    return {lane_id: source_by_entry[clip_id] for lane_id, clip_id in entry_by_face_track.items()}


def run_stills_jobs(
    dataset: Path, jobs: Iterator[StillsJob], num_jobs: int, address: str | None
) -> Iterator[list[StillRow]]:
    """Run the jobs, and return an iterator over each job's new and changed rows.

    Ray is started or joined if there are more than a few jobs, or if there are several and ``address`` is given.

    Args:
        address: The address of the Ray cluster to use, if any.

    Raises:
        UserError: If, for example, a file of the dataset is damaged or Ray fails.
        OSError: If a file cannot be read or written.
    """
    if num_jobs > _MAX_PEOPLE_WITHOUT_RAY or (address and num_jobs > 1):
        connect(address)
    make_folder(dataset / STILLS_FOLDER)

    # Every node of a cluster must be able to write to the dataset and to read the footage. One source stands for all.
    require_on_nodes("output", dataset)
    if is_checking_nodes() and (first_job := next(jobs, None)):
        sources = find_sources(dataset, SourceFinder(dataset), first_job.face_tracks.slice(0, 1))
        require_on_nodes("source", *(source.clip.path for source in sources.values()))
        jobs = chain([first_job], jobs)

    record = DatasetRecord.load(dataset)
    jobs_per_task = min(MAX_PEOPLE_PER_TASK, max(1, num_jobs // max(MIN_TASKS, record.manifest.blocks // 2)))
    run_task = partial(_run_task, dataset.absolute(), json.dumps(record.config), SourceFinder(dataset))

    # Take the jobs lazily, ``jobs_per_task`` at a time, until the list is empty.
    job_batches = iter(lambda: list(islice(jobs, jobs_per_task)), [])
    num_tasks = -(-num_jobs // jobs_per_task)
    task_results = map_tasks(
        run_task, job_batches, "task", num_tasks, memory_bytes=_TASK_BYTES, retries=jobs_per_task * _RETRIES_PER_PERSON
    )
    return chain.from_iterable(task_results)


@lru_cache(maxsize=1)
def _load_checker(config_json: str) -> StillChecker:
    """Return the checker for a configuration. It is cached, so that a process loads the models only once."""
    return StillChecker(recorded_config(json.loads(config_json)))


def _run_task(dataset: Path, config_json: str, finder: SourceFinder, jobs: Sequence[StillsJob]) -> list[list[StillRow]]:
    """Search for the stills of a few people in turn, and return the new and changed rows for each."""

    def search(job: StillsJob) -> list[StillRow]:
        with closing(SourceOpener(current().config, _MAX_OPEN_SOURCES)) as opener:
            return _StillsSearch(dataset, config_json, job, finder, opener).run()

    return list(map(search, jobs))


def _name_attempt() -> bytes:
    """Return the Ray task id, or ``x`` outside a worker. Each attempt at an image adds this token to the image's marker
    file, so the number of tokens that it finds there is the number of attempts that died.

    After a worker has died, Ray repeats its task under the same id. After a storage outage, which also leaves the
    marker behind, the task gets a new id, so that outages do not count as deaths.
    """
    is_worker = is_connected() and ray.get_runtime_context().worker.mode == ray.WORKER_MODE
    return ((is_worker and ray.get_runtime_context().get_task_id()) or "x").encode()


class _StillsSearch:
    """The search for one person's stills. ``config_json`` is the dataset's recorded configuration."""

    def __init__(
        self, dataset: Path, config_json: str, job: StillsJob, finder: SourceFinder, opener: SourceOpener
    ) -> None:
        self._sources = find_sources(dataset, finder, job.face_tracks)
        self._dataset = dataset
        self._config_json = config_json
        self._job = job
        self._opener = opener
        self._config = recorded_config(json.loads(config_json))
        self._new_rows: list[StillRow] = []
        self._sticker_cache: dict[tuple[str, float], list[Box]] = {}
        self._existing_stills = [row for row in job.kept if not row["left_out"] or row["still_id"] in job.dropped]
        """The stills that a new one must not resemble. They include those that a reviewer has dropped."""

    def run(self) -> list[StillRow]:
        """Search for stills, write their images, and return the new and changed rows.

        Approved photos come first, then the other photos, and then video frames. A photo competes only with other
        photos, so it can take the place of an existing video frame.
        """
        approved_photos, candidates = self._list_candidates()
        for photo in approved_photos:
            self._try_candidate(photo, [row for row in self._existing_stills if row["time_s"] is None])
        for is_photo_pass in (True, False):
            existing_stills = [row for row in self._existing_stills if row["time_s"] is None or not is_photo_pass]
            self._fill_quota(
                StillCandidateQueue(
                    [candidate for candidate in candidates if (candidate.time_s is None) == is_photo_pass]
                ),
                existing_stills,
            )
        self._replace_dropped_frames(candidates)
        return self._new_rows

    def _replace_dropped_frames(self, candidates: Sequence[StillCandidate]) -> None:
        """Fill the gaps that dropped video frames have left, with frames of other moments that may resemble them.

        The footage of one scene often has no further pose, so the search for different stills finds nothing.
        """
        dropped_frames = [
            row for row in self._job.kept if row["still_id"] in self._job.dropped and row["time_s"] is not None
        ]
        if not dropped_frames:
            return
        tried_ids = {row["still_id"] for row in self._new_rows}
        other_moments = [
            candidate
            for candidate in candidates
            if candidate.time_s is not None
            and self._make_row(candidate)["still_id"] not in tried_ids
            and not any(
                row["source_key"] == candidate.face_track["source_key"]
                and abs(row["time_s"] - candidate.time_s) < _MIN_GAP_TO_DROPPED_S
                for row in dropped_frames
            )
        ]
        self._fill_quota(
            StillCandidateQueue(other_moments), [row for row in self._existing_stills if row not in dropped_frames]
        )

    def _list_candidates(self) -> tuple[list[StillCandidate], list[StillCandidate]]:
        """Return the untried candidates: the approved photos, and the others that pass the checks that need no pixels.

        A new face track whose candidates all fail those checks gets a row that says why.
        """
        # The landmark model's file contains the reference face mesh for head poses. ``census`` names the step that
        # needs it, in errors.
        bring_to_node({"face_landmarker": "census"})
        canonical = read_geometry(model_path("face_landmarker", "census"))
        finder = StillCandidateFinder(self._dataset, self._config, canonical, self._job.ledgers)

        # Skip whatever was tried before, except for a rejected photo that a reviewer has approved since.
        earlier_rows = *self._job.tried, *self._job.kept
        known_ids = {
            row["still_id"] for row in earlier_rows if not (row["outcome"] == "rejected" and self._is_approved(row))
        }

        approved_photos = []
        candidates = []
        rejection_by_face_track = {}
        for candidate in self._find_candidates(finder, self._job.face_tracks.to_pylist()):
            if (row := self._make_row(candidate))["still_id"] in known_ids:
                continue
            known_ids.add(row["still_id"])  # A manifest may list the same footage twice.
            if self._is_approved(row):
                approved_photos.append(candidate)
                continue
            try:
                check_face(candidate, self._config)
                candidates.append(candidate)
            except Exception as error:
                rejection_by_face_track[row["lane_id"]] = _make_unsuccessful_row(row, error)

        covered_face_tracks = {viable.face_track["lane_id"] for viable in candidates} | {
            row["lane_id"] for row in self._job.tried
        }
        self._new_rows += [
            row for lane_id, row in rejection_by_face_track.items() if lane_id not in covered_face_tracks
        ]
        return approved_photos, candidates

    def _find_candidates(
        self, finder: StillCandidateFinder, face_tracks: Sequence[PeopleTableRow]
    ) -> list[StillCandidate]:
        """Return the candidates in some face tracks.

        :class:`UserError` and ``OSError`` are passed on. After any other error, each face track is tried separately,
        and one that fails gets a row with the error.
        """
        try:
            return list(finder.find(face_tracks))
        except UserError, OSError:
            raise
        except Exception as error:
            if face_tracks[1:]:
                return [
                    candidate for face_track in face_tracks for candidate in self._find_candidates(finder, [face_track])
                ]
            (face_track,) = face_tracks
            time_s = None if face_track["t1_s"] == PHOTO_DURATION_S else face_track["t0_s"]
            self._new_rows.append(_make_unsuccessful_row(make_blank_still(face_track) | {"time_s": time_s}, error))
            return []

    def _is_approved(self, row: StillRow) -> bool:
        """Return whether a row is a photo that a reviewer has approved."""
        return row["time_s"] is None and row["still_id"] in self._job.approved

    def _fill_quota(self, queue: StillCandidateQueue, existing_stills: list[StillRow]) -> None:
        """Try candidates from the queue until there are enough stills, or the queue or the limit on attempts is
        exhausted.

        Args:
            existing_stills: The stills that the candidates compete with. New stills are appended.
        """
        job = self._job

        # Tell the queue of the existing stills, so that it prefers different ones, and of earlier errors, so that it
        # gives up those face tracks.
        for row in (*existing_stills, *(tried_row for tried_row in job.tried if tried_row["outcome"] == "failed")):
            queue.record_attempt(row)
        for _ in range(max(_MIN_TRY_LIMIT, _TRIES_PER_STILL * job.wanted)):
            if sum(row["still_id"] not in job.dropped for row in existing_stills) >= job.wanted or not (
                candidate := queue.pop()
            ):
                return
            queue.record_attempt(row := self._try_candidate(candidate, existing_stills))
            if row["outcome"] == "kept":
                existing_stills.append(row)

    def _try_candidate(self, candidate: StillCandidate, existing_stills: Sequence[StillRow]) -> StillRow:
        """Decode and check one candidate, write its image if it passes, and record and return its row.

        A marker file is written before the attempt and removed after it, so it stays if the process dies. When Ray
        repeats the task, the marker tells how often that has happened, and the candidate is given up after
        :data:`_MAX_DEATHS_PER_IMAGE` deaths. Markers that are left over are deleted at the end of the update, with the
        images that the table does not name.
        """
        row = self._make_row(candidate)
        checker = _load_checker(self._config_json)
        folder = self._dataset / STILLS_FOLDER
        marker = folder / f"{row['still_id']}.txt"

        attempt_id = _name_attempt()
        num_deaths = 0
        with suppress(FileNotFoundError):
            num_deaths = read_bytes(marker).count(attempt_id)

        if num_deaths >= _MAX_DEATHS_PER_IMAGE:
            row = reject_still(
                row, "WorkerDied", "the process died at this picture, perhaps for lack of memory", "failed"
            )
        else:
            write_atomic(marker, attempt_id * (num_deaths + 1))
            try:
                jpeg = self._extract(candidate, row, existing_stills, checker)
            except Exception as error:
                row = _make_unsuccessful_row(row, error)
            else:
                row |= {"outcome": "kept", "file": f"{row['still_id']}.jpg", "sha256": hashlib.sha256(jpeg).hexdigest()}
                write_atomic(folder / row["file"], jpeg)
                self._existing_stills.append(row)
            remove_files([marker])
        self._new_rows.append(row)
        return row

    def _extract(
        self, candidate: StillCandidate, row: StillRow, existing_stills: Sequence[StillRow], checker: StillChecker
    ) -> bytes:
        """Decode, check and crop a candidate, and return it as a JPEG file.

        The scene thumbnail, the measurements and the crop are added to ``row`` in place. An approved photo that fails a
        filter is cropped all the same, and its row records the failure.

        Raises:
            Unfit: If the candidate fails a filter, or resembles an existing still in every framing.
            VideoError: If the source cannot be read, or is not the one that was curated.
            FetchError: If the storage does not deliver the source.
        """
        source = self._sources[row["lane_id"]]

        # If the overlays are not yet known, the search for them needs the neighbouring frames too.
        times_s = [candidate.time_s or 0.0] if candidate.overlays else candidate.near_s
        frames = [*read_source_frames(self._opener, source, times_s, decomb=candidate.is_combed)]
        image = frames[len(frames) // 2]
        row["look"] = make_scene_thumbnail(image, candidate.face.box)

        try:
            if any(are_near_duplicates(row, other) for other in existing_stills):
                raise Unfit(*NEAR_DUPLICATE_REASON)
            region = checker.find_clear_region(
                candidate, frames, row["statistics"], partial(self._find_stickers, candidate)
            )

            # Successive stills start with successive framings. Try each framing once, until the crop differs from all
            # existing stills.
            for turn in range(len(existing_stills), len(existing_stills) + len(FRAMINGS)):
                crop = checker.crop(candidate, image, region, turn, row["statistics"])
                if not any(are_near_duplicates(row | _describe_crop(crop), other) for other in existing_stills):
                    break
            else:
                raise Unfit(*NEAR_DUPLICATE_REASON)
        except Unfit as failure:
            if not self._is_approved(row):
                raise
            row["rule"], row["reason"] = failure.args
            crop = crop_unfit_photo(candidate)

        x0, y0, x1, y1 = crop
        row |= _describe_crop(crop)
        # Only the pixels are encoded, so no metadata of the source file is passed on.
        Image.fromarray(image[y0:y1, x0:x1]).save(stream := io.BytesIO(), "JPEG", quality=98, subsampling=0)
        return stream.getvalue()

    def _find_stickers(self, candidate: StillCandidate) -> list[Box]:
        """Return the boxes of looping animations, such as stickers, around a video frame. A photo has none."""
        if candidate.time_s is None:
            return []
        lane_id = candidate.face_track["lane_id"]
        times_s = choose_loop_times(candidate.time_s, candidate.face_track["t0_s"], candidate.face_track["t1_s"])
        if (key := (lane_id, times_s[0])) not in self._sticker_cache:
            frames = read_source_frames(self._opener, self._sources[lane_id], times_s)
            self._sticker_cache[key] = find_loops(frames, candidate.face.box)
        return self._sticker_cache[key]

    def _make_row(self, candidate: StillCandidate) -> StillRow:
        """Return a row without an outcome for a candidate, with its id, time, face box and statistics."""
        row = make_blank_still(candidate.face_track) | {
            "time_s": candidate.time_s,
            "face": normalise_box(candidate.face.box, candidate.size),
            "statistics": {**candidate.statistics},
        }
        return row | {"still_id": compute_still_id(self._sources[candidate.face_track["lane_id"]], row)}


def _describe_crop(crop: list[int]) -> StillRow:
    """Return the columns ``crop``, ``width`` and ``height`` for a crop ``[x0, y0, x1, y1]``."""
    return {"crop": crop, "width": crop[2] - crop[0], "height": crop[3] - crop[1]}


def _make_unsuccessful_row(row: StillRow, error: Exception) -> StillRow:
    """Return a copy of a row that is marked as ``rejected`` if the error is :class:`Unfit`, and as ``failed`` otherwise.

    A disk fault is raised instead, because it says nothing about the still.
    """
    if find_disk_fault(error):
        raise error
    if isinstance(error, Unfit):
        return reject_still(row, *error.args)
    return reject_still(row, type(error).__name__, str(error) or type(error).__name__, "failed")
