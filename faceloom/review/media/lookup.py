"""Find the files behind an item of the review page, and refuse what must not be shown. This runs in a worker process.

Every item belongs to a row of the ledger, whose file for one block is called a *fragment*.

A takedown leaves a *receipt*. Since a source frame shows everybody in it, no frames are shown of a source that has lost
samples. ``TakedownKeys`` is what the receipts exclude: ``has`` tests whether a row was taken down, and ``may_show``
whether its file may show somebody who was.

The lookup records the *version* (a value that changes with a file) of the files that a result depends on, so that the
server can tell when its cached result is out of date.
"""

import math
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page.timelines.build import flag_removed_samples
from faceloom.audit.sheets.face_paths import FacePath, look_up_face_paths, match_face_path
from faceloom.audit.sources import WITHHELD_NOTE, explain_unreadable, get_container_path
from faceloom.curation.accounting import table as time_table
from faceloom.curation.analysis.interlacing import detect_interlacing_around
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline import curated_source
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.errors import UserError
from faceloom.exports.files import find_exported_file
from faceloom.exports.record import read_record
from faceloom.exports.targets.target import ASIDE, ClipPart, Target
from faceloom.exports.tars.tars import read_packed_file
from faceloom.exports.updates.retrimmed import find_exported_twins
from faceloom.host.messages.commands import quote_path
from faceloom.review.media.jobs import FileVersion, MediaRequest, read_file_version
from faceloom.review.media.migrations import list_unreceipted_blocks
from faceloom.shards.dataset import index_path, ledger_path, tar_path
from faceloom.shards.decisions.decisions import FaceSpan
from faceloom.shards.decisions.places import (
    SPAN_LEDGER_COLUMNS,
    FaceSpanIndex,
    extract_sample_spans,
    iter_ledger_fragments,
)
from faceloom.shards.decisions.stills import STILL_FILE, STILLS_FOLDER
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.index import LayerIndex, read_field, read_index
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables import analysis, receipts
from faceloom.shards.side_tables.people import EMBEDDINGS_TABLE
from faceloom.shards.side_tables.sources import SOURCES_NAME
from faceloom.storage.atomic_replace import RECEIPTS_FOLDER
from faceloom.storage.transfers import StorageConfig, download
from faceloom.storage.urls import is_remote
from faceloom.video.errors import FetchError, SourceChangedError, UnpairedError
from faceloom.video.probe import Probe

_LEDGER_COLUMNS = [
    *dict.fromkeys(
        [
            *receipts.COLUMNS,
            *time_table.COLUMNS,
            *SPAN_LEDGER_COLUMNS,
            *curated_source.COLUMNS,
            "combed_share",
            "prefer_audio_file",
        ]
    )
]
SAMPLE_FILE = "sample.mp4"
"""The name of the copy of a sample's video in the request's folder."""
_MAX_SOURCE_COPIES = 2
"""The number of recently used remote sources of which a worker keeps a local copy."""
_FACE_BOX_TOLERANCE = 0.002
"""How much two boxes of the same face may differ, as a fraction of the frame. Boxes are rounded."""


class MediaLookup:
    """Finds and opens the files for one media request. It reaches them only through the item's row of the ledger.

    Close it before using a result, because that checks that the source has not changed while it was read.

    Attributes:
        job: The request, which names the item.
        row: The item's row of the ledger.
        versions: The versions of the files and folders that were recorded so far.

    Raises:
        UserError: If the ledger does not have the item, or if it was taken down.
    """

    def __init__(self, job: MediaRequest) -> None:
        self._reading = ExitStack()
        self._opened_source: tuple[Clip, LastSourceCache] | None = None
        self.job = job
        self.versions = dict[Path, FileVersion]()
        root = job.dataset
        item = job.item
        self._ledger_version = self._record_version(ledger_path(root, item.block))
        self._receipts_version = self._record_version(root / RECEIPTS_FOLDER)
        self._kept_out = _read_kept_out(root, self._receipts_version)

        row_index = -1
        if self._ledger_version is not None:
            self._ledger_rows = _read_ledger_fragment(root, item.block, self._ledger_version)
            row_index = pc.index(self._ledger_rows["clip_id"], item.clip_id).as_py()
        if row_index < 0:
            raise UserError("this item is not in the dataset; reload the page")
        self.row: dict[str, Any] = self._ledger_rows.slice(row_index, 1).to_pylist()[0]
        if self._kept_out.has(self.row):
            raise UserError("this footage was taken down")

    @property
    def is_sample(self) -> bool:
        """Whether the item names a kept sample and has no time span of its own."""
        return self.job.item.t0_s is None and self.row["outcome"] == "kept"

    @property
    def span(self) -> tuple[float, float | None]:
        """The start and end of an item that is not a sample, in seconds from the source's first frame.

        An item without times has those of its ledger row. An end of None stands for the end of the source.
        """
        item = self.job.item
        return (self.row["t0_s"], self.row["t1_s"]) if item.t0_s is None else (item.t0_s, item.t1_s)

    def read_sample_field(self, name: str, sample_id: str | None = None) -> bytes:
        """Read one field, such as ``meta.json``, of the item's sample.

        Args:
            sample_id: The id of another sample in the same block, to read from instead.

        Raises:
            UserError: If the sample lacks the field.
            DamageError: If the tar or its index is missing or damaged.
        """
        root = self.job.dataset
        block = self.job.item.block
        index = _read_tar_index(index_path(root, block), self._record_version(index_path(root, block)))
        try:
            return read_field(tar_path(root, block), index.entry(sample_id or self.row["clip_id"], name))
        except KeyError:
            raise UserError(
                f"the sample has no {name}; to see what is damaged, run: faceloom verify {quote_path(root)}"
            ) from None

    def read_added_field(self, layer: str, name: str) -> bytes:
        """Read a field of the item's sample from a layer that ``faceloom add`` has made, or else from the sample itself.

        A layer is a group of fields with its own tars.
        """
        root = self.job.dataset
        block = self.job.item.block
        if (version := self._record_version(layer_index_path := index_path(root, block, layer))) is not None:
            with suppress(KeyError):
                return read_field(
                    tar_path(root, block, layer),
                    _read_tar_index(layer_index_path, version).entry(self.row["clip_id"], name),
                )
        return self.read_sample_field(name)

    def copy_sample_video(self) -> Path:
        """Copy the video of the item's sample into the request's folder, and return its path."""
        path = self.job.folder / SAMPLE_FILE
        path.write_bytes(self.read_sample_field("video.mp4"))
        return path

    def find_still_file(self, name: str) -> Path:
        """Return the local path of a still's image, downloading it if the dataset is remote.

        Raises:
            UserError: If the name or a link leads out of the dataset, or a remote dataset lacks the file.
        """
        file = self.job.dataset / STILLS_FOLDER / name
        if is_remote(file):
            if not STILL_FILE.fullmatch(name) or (local_copy := self._download(file)) is None:
                raise UserError(
                    f"the still {name} is missing from the dataset; run `faceloom build` again to recreate it"
                )
            return local_copy
        self._record_version(file)
        if not file.resolve().is_relative_to(self.job.dataset.resolve()):
            raise UserError(f"{file} is a link to a file outside the dataset, so it is not shown")
        return file

    def find_overlapping_sample(self) -> str | None:
        """Return the id of a sample in the item's block that shows the item's face during its time span, or None.

        If there are several, this is the middle one of those found.
        """
        samples = extract_sample_spans(self._kept_out.without(self._ledger_rows), self.job.item.block)
        t0_s, t1_s = self.span
        source = {"dataset": self.row["dataset"], "source": self.row["source_key"]}
        overlapping_rows = FaceSpanIndex(samples).find_overlapping(
            FaceSpan(**source, t0_s=t0_s, t1_s=t1_s, face=self.job.item.face)
        )
        return (
            samples["clip_id"][int(overlapping_rows[len(overlapping_rows) // 2])].as_py()
            if len(overlapping_rows)
            else None
        )

    def find_best_look(self) -> tuple[float, list[float]] | None:
        """Return the time and the face box at which curation saw the item's face best, according to the stored analysis.

        Returns None if the analysis has no such moment within the item's time span. The analysis is what curation
        stored about shots and faces. Each face track in it has a box for its whole time (``face``), and its best moment
        (``best_s``) with the box at that moment (``best_box``).
        """
        item = self.job.item
        (t0_s, t1_s) = self.span
        for face_track in _read_analysed_face_tracks(self.job.dataset, item.block, self._ledger_version).get(
            item.clip_id, ()
        ):
            is_same_face = (
                item.face
                and face_track["face"]
                and np.allclose(face_track["face"], item.face, atol=_FACE_BOX_TOLERANCE)
            )
            if is_same_face and face_track["best_box"] and t0_s <= face_track["best_s"] < (t1_s or math.inf):
                return face_track["best_s"], face_track["best_box"]
        return None

    def find_face_path(self) -> FacePath | None:
        """Return the positions of the item's face over time, or None if the stored analysis does not have them."""
        item = self.job.item
        t0_s, t1_s = self.span
        if item.face is None or t1_s is None:
            return None
        paths = _read_face_paths(self.job.dataset, item.block, item.clip_id, self._ledger_version)
        return match_face_path(paths, item.face, (t0_s + t1_s) / 2)

    def find_visible_span(self) -> tuple[float, float | None]:
        """Return the longest part of the item's time span that shows its face, or the whole span if none is known."""
        t0_s, t1_s = self.span
        path = self.find_face_path()
        return (path.find_visible_span(t0_s, t1_s) if path and t1_s is not None else None) or (t0_s, t1_s)

    def find_exported_video(self) -> Path | None:
        """Return a local path of the sample's exported video, or None. Raise :class:`UserError` if a link leads out of
        the export.
        """
        return self.find_exported("video")

    def find_exported_audio(self) -> Path | None:
        """Return a local path of the sample's exported WAV file, or None. Raise :class:`UserError` if a link leads out
        of the export.
        """
        return self.find_exported("sound")

    def open_showable_source(self) -> Probe:
        """Open the item's source in order to show its frames, and return its probe. A remote source is fetched if that
        is allowed.

        Raises:
            UserError: If its frames may show somebody who was taken down, or if it is gone or cannot be fetched.
            VideoError: If it has changed or is damaged.
        """
        root = self.job.dataset
        source_name = (self.row["dataset"], self.row["source_key"])

        # Check the receipts first, because the other two checks read the ledger.
        if (
            self._kept_out.may_show(self.row)
            or source_name in _find_sources_with_removals(root, self.job.item.block, self._ledger_version)
            or source_name in _find_sources_with_unreceipted_removals(root, self._receipts_version)
        ):
            raise UserError(WITHHELD_NOTE)
        return self.open_source(fetch=True)

    def open_source(self, *, fetch: bool = False) -> Probe:
        """Open the item's source and return its probe, without checking whether its frames may be shown.

        Args:
            fetch: Allow a remote source, if the dataset is remote and in the same kind of storage.

        Raises:
            UserError: If the source is gone, or is remote and may not or cannot be fetched.
            VideoError: If it has changed or is damaged.
        """
        root = self.job.dataset
        opener = _get_source_opener(self.job.folder.parent)
        (source,) = _get_source_finder(root, read_file_version(root / SOURCES_NAME)).find(
            [self.row], [self.job.item.block]
        )
        if reason := self._explain_unreadable_source(source.clip.path, fetch):
            raise UserError(reason)
        try:
            probed, source_cache = self._reading.enter_context(opener.open(source))
        except FetchError as error:
            raise UserError(str(error)) from None
        except SourceChangedError:
            opener.close()  # A cached copy would hide that the original file has been restored.
            raise
        self._opened_source = source.clip, source_cache
        return probed

    def with_audio_file(self, probed: Probe) -> Probe:
        """Return the probe of the opened source with its separate audio file attached. :meth:`open_source` must be
        called first.

        The probe is returned unchanged if there is no audio file, or if that is unavailable, does not fit the video, or
        is not the one that was curated.
        """
        assert self._opened_source is not None
        clip, source_cache = self._opened_source
        clip = replace(clip, prefer_audio_file=self.row.get("prefer_audio_file"))

        # ``with_audio`` records its timings in a ``StepClock``, which is discarded here.
        if clip.audio_path:
            with suppress(UnpairedError, SourceChangedError, FetchError):
                return (
                    probed
                    if self._explain_unreadable_source(clip.audio_path, fetch=True)
                    else source_cache.with_audio(clip, probed, StepClock())
                )
        return probed

    def decomb(self, probed: Probe, frames: np.ndarray) -> Probe:
        """Return a probe that deinterlaces the ascending frame indices ``frames``, or ``probed`` itself if curation
        found no interlacing.
        """
        # ``combed_share`` is the fraction of frames that curation found interlaced. It is missing if curation did not
        # check.
        return detect_interlacing_around(probed, frames) if self.row.get("combed_share") else probed

    def close(self) -> None:
        """Release the source. Raise :class:`SourceChangedError` if it has changed while it was read."""
        self._reading.close()

    def _explain_unreadable_source(self, path: str, fetch: bool) -> str:
        """Return why a source cannot be read, or an empty string if it is worth trying.

        Args:
            fetch: Accept a remote source that has the same URL scheme as the remote dataset.
        """
        container_path = get_container_path(path)
        root = self.job.dataset
        if fetch and is_remote(root) and container_path.startswith("".join(str(root).partition("://")[:2])):
            return ""
        self._record_version(Path(container_path))
        return explain_unreadable(path, f"the source video {path}")

    def find_exported(self, part: ClipPart) -> Path | None:
        """Return a local path of one of the sample's files in the export, or None if there is no such file or no export.

        Args:
            part: The kind of file, such as ``"video"`` or ``"control"``.

        Raises:
            UserError: If a link leads out of the export.
        """
        if (export := self.job.export) is None:
            return None
        clip_id: str = self.row["clip_id"]
        target = _read_export_target(export, read_file_version(export / EXPORT_RECORD_NAME))
        if target is not None and part not in target.parts:
            return None
        if (file := self._fetch_exported_file(export, target, part, clip_id, self.job.item.block)) is None:
            # The export may have the sample under the id of its earlier version, its "twin". The export's record is
            # written again when clips have been added, so its version also shows when the missing file may have
            # appeared.
            twin = _read_exported_twins(
                self.job.dataset, export, self._record_version(export / EXPORT_RECORD_NAME)
            ).get(clip_id)
            return self._fetch_exported_file(export, target, part, twin["clip_id"], twin["part"]) if twin else None
        return file

    def _fetch_exported_file(
        self, export: Path, target: Target | None, part: ClipPart, clip_id: str, block: int
    ) -> Path | None:
        """Return a local path of an exported file, or None. A file in a shard or a remote export is copied to the
        request's folder.

        Args:
            target: The export's format, or None if the export has no record.
            part: The kind of file, such as ``"video"``.
            block: The number of the sample's block, by which its shard is found.
        """
        # This format packs its clips into tars (shards). Until they are packed, they are loose files, which are tried
        # next.
        if target is not None and target.packed:
            self._record_version(export / EXPORT_RECORD_NAME)
            if data := read_packed_file(export, block, clip_id, part):
                (local_copy := self.job.folder / Path(target.file(part, "fetched")).name).write_bytes(data)
                return local_copy
        if not is_remote(export):
            file = find_exported_file(export, part, clip_id)
            return file and self._resolve_inside_export(export, file)

        # The export is remote, so the file's name comes from the format. Refuse an id that would lead into another
        # folder.
        if target is None or Path(clip_id).name != clip_id:
            return None
        name = target.file(part, clip_id)

        # The subfolder ``ASIDE`` holds the clips that were set aside, such as dropped ones, which the page still shows.
        return self._download(export / name) or self._download(export / ASIDE / name)

    def _download(self, file: Path) -> Path | None:
        """Download a file into the request's folder and return the copy, or return None if the file does not exist.

        The server's cache limits the total size of these folders.
        """
        if self._record_version(file) is None:
            return None
        download(file, local_copy := self.job.folder / f"fetched-{len(self.versions)}{file.suffix}")
        return local_copy

    def _resolve_inside_export(self, export: Path, file: Path) -> Path:
        """Record the version of an exported file, and return its real path. Raise :class:`UserError` if that is outside
        the export.
        """
        self._record_version(file)
        if not (real_path := file.resolve()).is_relative_to(export.resolve()):
            raise UserError(f"{file} is reached through a link that points outside the export, so it is not shown")
        return real_path

    def _record_version(self, path: Path) -> FileVersion:
        """Return the version of a path, reading it into :attr:`versions` the first time that it is asked for."""
        if path not in self.versions:
            self.versions[path] = read_file_version(path)
        return self.versions[path]


# The following functions cache their results. Their version arguments are part of the cache key, so that a changed file
# is read again.


@lru_cache(maxsize=64)
def _read_ledger_fragment(root: Path, block: int, _: FileVersion) -> pa.Table:
    """Read the ledger rows of one block."""
    return next(iter_ledger_fragments(root, _LEDGER_COLUMNS, [block]))[1]


@lru_cache(maxsize=1)
def _read_export_target(export: Path, version: FileVersion) -> Target | None:
    """Return the export's format, or None if ``version`` says that its record does not exist."""
    return None if version is None else read_record(export).target


@lru_cache(maxsize=1)
def _read_exported_twins(root: Path, export: Path, _: FileVersion) -> dict[str, dict[str, Any]]:
    """Map the id of each sample that the export has under an earlier id to the row of that earlier sample."""
    return find_exported_twins(root, export)


@lru_cache(maxsize=64)
def _read_tar_index(path: Path, _: FileVersion) -> LayerIndex:
    """Read the index of the fields in one tar of samples."""
    return read_index(path)


@lru_cache(maxsize=64)
def _read_analysed_face_tracks(root: Path, block: int, _: FileVersion) -> dict[str, list[dict[str, Any]]]:
    """Return the face tracks in a block's stored analysis by ``clip_id``, or an empty mapping if it is missing or damaged."""
    face_tracks_by_entry: dict[str, list[dict[str, Any]]] = {}
    with suppress(analysis.AnalysisError):
        if EMBEDDINGS_TABLE in (record := analysis.read_record(root, block)).tables:
            columns = ["clip_id", "face", "best_s", "best_box"]
            for face_track in analysis.read_columns(root, EMBEDDINGS_TABLE, block, record, columns).to_pylist():
                face_tracks_by_entry.setdefault(face_track["clip_id"], []).append(face_track)
    return face_tracks_by_entry


@lru_cache(maxsize=256)
def _read_face_paths(root: Path, block: int, clip_id: str, _: FileVersion) -> list[FacePath]:
    """Read the positions of all faces in one manifest entry from the stored analysis."""
    return look_up_face_paths(root, block, clip_id)


@lru_cache(maxsize=1)
def _read_kept_out(root: Path, _: FileVersion) -> receipts.TakedownKeys:
    """Read from the takedown receipts which footage must stay out of the dataset."""
    return receipts.read_takedown_keys(root)


@lru_cache(maxsize=64)
def _find_sources_with_removals(root: Path, block: int, version: FileVersion) -> set[tuple[str, str]]:
    """Return the ``(dataset, source_key)`` of each source that has lost samples, according to one block of the ledger."""
    return _list_sources_with_removals(_read_ledger_fragment(root, block, version))


@lru_cache(maxsize=1)
def _find_sources_with_unreceipted_removals(root: Path, _: FileVersion) -> set[tuple[str, str]]:
    """Return the ``(dataset, source_key)`` of each source that has lost samples, although no receipt may name its file."""
    fragments = iter_ledger_fragments(root, _LEDGER_COLUMNS, list_unreceipted_blocks(root))
    return {source_name for _block, rows in fragments for source_name in _list_sources_with_removals(rows)}


def _list_sources_with_removals(rows: pa.Table) -> set[tuple[str, str]]:
    """Return the ``(dataset, source_key)`` of each source from which samples were removed, according to these ledger
    rows.
    """
    stretches = time_table.build_stretch_table(rows, FRAMES, {})
    removed_stretches = stretches.filter(flag_removed_samples(stretches, rows))
    return set(zip(removed_stretches["dataset"].to_pylist(), removed_stretches["source_key"].to_pylist(), strict=True))


@lru_cache(maxsize=1)
def _get_source_finder(root: Path, _: FileVersion) -> curated_source.SourceFinder:
    """Return the object that finds the current path of the source of a ledger row."""
    return curated_source.SourceFinder(root)


@lru_cache(maxsize=1)
def _get_source_opener(cache_folder: Path) -> curated_source.SourceOpener:
    """Return this worker's opener of sources.

    Its copies of remote sources go into the server's cache folder, because a worker is killed at the end and cannot
    clean up.
    """
    return curated_source.SourceOpener(StorageConfig(scratch=str(cache_folder)), _MAX_SOURCE_COPIES)
