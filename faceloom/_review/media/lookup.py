"""Finds the files behind an item of the review page, and refuses what must not be shown. It runs in a worker."""

import math
from contextlib import ExitStack, suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._review.media.jobs import FileVersion, MediaRequest, read_file_version
from faceloom.audit.page._sources import WITHHELD_NOTE, explain_unreadable, get_container_path
from faceloom.audit.page._timelines import flag_removed_samples
from faceloom.curation._analyse.combs import detect_interlacing_around
from faceloom.curation._clock import StepClock
from faceloom.curation._pipeline import judged
from faceloom.curation._pipeline.fetch import FetchError, SourceChangedError, _LastSourceCache
from faceloom.curation._time import table as time_table
from faceloom.curation.footage._soundtrack.audio_file import UnpairedError
from faceloom.curation.footage.video import Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.exports._files import find_exported_file
from faceloom.exports._packing.tars import read_packed_video
from faceloom.exports._updating.recut import find_exported_twins
from faceloom.exports.plan import RECORD, read_record
from faceloom.exports.targets import ASIDE, Part, Target
from faceloom.host._commands import quote_path
from faceloom.shards._decisions.decisions import FaceSpan
from faceloom.shards._decisions.places import (
    SPAN_LEDGER_COLUMNS,
    FaceSpanIndex,
    extract_sample_spans,
    iter_ledger_fragments,
)
from faceloom.shards._decisions.stills import STILL_FILE, STILLS_FOLDER
from faceloom.shards._side_tables import analysis, receipts
from faceloom.shards._side_tables.people import EMBEDDINGS_TABLE
from faceloom.shards._side_tables.sources import SOURCES_NAME
from faceloom.shards.dataset import index_path, ledger_path, tar_path
from faceloom.shards.index import LayerIndex, read_field, read_index
from faceloom.shards.schema import FRAMES
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import StorageConfig, download

_COLUMNS = [
    *dict.fromkeys([*receipts.COLUMNS, *time_table.COLUMNS, *SPAN_LEDGER_COLUMNS, *judged.COLUMNS, "combed_share"])
]
SAMPLE_FILE = "sample.mp4"
_COPIES = 2
_SAME_PLACE = 0.002  # of the frame; boxes are rounded


class MediaLookup:
    """The item of a ``job``, with its ``row`` of the ledger. ``versions`` has the files that were looked at so far.

    Only the ledger leads to files. Raises :class:`UserError` if it does not have the item, or if that was taken down.
    Close it before a result is used.
    """

    def __init__(self, job: MediaRequest) -> None:
        self._reading = ExitStack()
        self._opened: tuple[Clip, _LastSourceCache] | None = None
        self.job = job
        self.versions = dict[Path, FileVersion]()
        root = job.dataset
        item = job.item
        self._version = self._record_version(ledger_path(root, item.part))
        self._takedowns = self._record_version(root / receipts.RECEIPTS_FOLDER)
        self._kept_out = _kept_out(root, self._takedowns)
        at = -1
        if self._version is not None:
            self._rows = _fragment(root, item.part, self._version)
            at = pc.index(self._rows["clip_id"], item.clip_id).as_py()
        if at < 0:
            raise UserError("the dataset does not have this clip; reload the page")
        self.row: dict[str, Any] = self._rows.slice(at, 1).to_pylist()[0]
        if self._kept_out.has(self.row):
            raise UserError("it was taken down")

    @property
    def is_sample(self) -> bool:
        """Whether the item is a sample. If not, it is a time in the source."""
        return self.job.item.t0_s is None and self.row["outcome"] == "kept"

    @property
    def span(self) -> tuple[float, float | None]:
        """The time of an item that is no sample, counted from the source's first frame. None is the end."""
        item = self.job.item
        return (self.row["t0_s"], self.row["t1_s"]) if item.t0_s is None else (item.t0_s, item.t1_s)

    def read_sample_field(self, name: str, sample: str | None = None) -> bytes:
        """A field of the item's sample, or of another ``sample`` of its part. Raises :class:`DamageError`."""
        root = self.job.dataset
        part = self.job.item.part
        index = _index(index_path(root, part), self._record_version(index_path(root, part)))
        try:
            return read_field(tar_path(root, part), index.entry(sample or self.row["clip_id"], name))
        except KeyError:
            raise UserError(
                f"its sample has no {name}; see what is damaged: faceloom verify {quote_path(root)}"
            ) from None

    def read_added_field(self, layer: str, name: str) -> bytes:
        """The same from ``layer``, if ``faceloom add`` has made that."""
        root = self.job.dataset
        part = self.job.item.part
        if (version := self._record_version(index := index_path(root, part, layer))) is not None:
            with suppress(KeyError):
                return read_field(tar_path(root, part, layer), _index(index, version).entry(self.row["clip_id"], name))
        return self.read_sample_field(name)

    def copy_sample_video(self) -> Path:
        """The video of the item's sample, copied into the job's folder."""
        path = self.job.folder / SAMPLE_FILE
        path.write_bytes(self.read_sample_field("video.mp4"))
        return path

    def find_still_file(self, name: str) -> Path:
        """The picture of a still. Raises :class:`UserError` for a name or a link that leads out of the dataset."""
        file = self.job.dataset / STILLS_FOLDER / name
        if is_remote(file):
            if not STILL_FILE.fullmatch(name) or (copy := self._download(file)) is None:
                raise UserError(f"the dataset has no still {name}; run `build` again, which cuts it anew")
            return copy
        self._record_version(file)
        if not file.resolve().is_relative_to(self.job.dataset.resolve()):
            raise UserError(f"{file} leads out of the dataset, so it is not shown")
        return file

    def find_overlapping_sample(self) -> str | None:
        """A sample that shows the item's face during its time."""
        samples = extract_sample_spans(self._kept_out.without(self._rows), self.job.item.part)
        t0_s, t1_s = self.span
        source = {"dataset": self.row["dataset"], "source": self.row["source_key"]}
        found = FaceSpanIndex(samples).find_overlapping(
            FaceSpan(**source, t0_s=t0_s, t1_s=t1_s, face=self.job.item.face)
        )
        return samples["clip_id"][int(found[len(found) // 2])].as_py() if len(found) else None

    def find_best_look(self) -> tuple[float, list[float]] | None:
        """When and where the stored analysis saw the item's face best, if that was during the item's time."""
        item = self.job.item
        (t0_s, t1_s) = self.span
        for lane in _lanes(self.job.dataset, item.part, self._version).get(item.clip_id, ()):
            is_own = item.face and lane["face"] and np.allclose(lane["face"], item.face, atol=_SAME_PLACE)
            if is_own and lane["best_box"] and t0_s <= lane["best_s"] < (t1_s or math.inf):
                return lane["best_s"], lane["best_box"]
        return None

    def find_exported_video(self) -> Path | None:
        """The sample's video in the export. Raises :class:`UserError` for a link that leads out of it."""
        return self.find_exported("video")

    def find_exported_audio(self) -> Path | None:
        """The same for its WAV file."""
        return self.find_exported("sound")

    def open_showable_source(self) -> Probe:
        """As :meth:`open_source`, unless its frames may show somebody who was taken down."""
        root = self.job.dataset
        name = (self.row["dataset"], self.row["source_key"])
        if (
            self._kept_out.may_show(self.row)
            or name in _with_losses(root, self.job.item.part, self._version)
            or name in _with_unnamed_losses(root, self._takedowns)
        ):
            raise UserError(WITHHELD_NOTE)
        return self.open_source(fetch=True)

    def open_source(self, *, fetch: bool = False) -> Probe:
        """The item's source. Raises :class:`UserError` if it is gone or remote, :class:`VideoError` if changed or damaged.

        A remote dataset can ``fetch`` one from its own kind of storage.
        """
        root = self.job.dataset
        opener = _opener(self.job.folder.parent)
        (source,) = _finder(root, read_file_version(root / SOURCES_NAME)).find([self.row], [self.job.item.part])
        if why := self._check_source(source.clip.path, fetch):
            raise UserError(why)
        try:
            probed, sources = self._reading.enter_context(opener.open(source))
        except FetchError as error:
            raise UserError(str(error)) from None
        except SourceChangedError:
            opener.close()  # a copy would hide that the file is restored
            raise
        self._opened = source.clip, sources
        return probed

    def with_audio_file(self, probed: Probe) -> Probe:
        """The source ``probed`` with its audio file; as it is if it has none that is here, fits and was judged."""
        assert self._opened is not None
        clip, sources = self._opened
        if clip.audio_path:
            with suppress(UnpairedError, SourceChangedError, FetchError):
                return (
                    probed
                    if self._check_source(clip.audio_path, fetch=True)
                    else sources.with_audio(clip, probed, StepClock())
                )
        return probed

    def decomb(self, probed: Probe, frames: np.ndarray) -> Probe:
        """The source ``probed`` without combs in these ascending ``frames``, if curation has found any."""
        return detect_interlacing_around(probed, frames) if self.row.get("combed_share") else probed

    def close(self) -> None:
        """Raise :class:`SourceChangedError` if the source has changed while it was read."""
        self._reading.close()

    def _check_source(self, path: str, fetch: bool) -> str:
        """Why it cannot be read; empty if that is worth a try."""
        holder = get_container_path(path)
        root = self.job.dataset
        if fetch and is_remote(root) and holder.startswith("".join(str(root).partition("://")[:2])):
            return ""
        self._record_version(Path(holder))
        return explain_unreadable(path, f"its source {path}")

    def find_exported(self, part: Part) -> Path | None:
        """As :meth:`find_exported_video`, for any file of the clip."""
        if (export := self.job.export) is None:
            return None
        clip: str = self.row["clip_id"]
        target = _target(export, read_file_version(export / RECORD))
        if target is not None and part not in target.parts:
            return None
        if (file := self._open_exported(export, target, part, clip, self.job.item.part)) is None:
            # The record is written again when clips have been added.
            twin = _twins(self.job.dataset, export, self._record_version(export / RECORD)).get(clip)
            return self._open_exported(export, target, part, twin["clip_id"], twin["part"]) if twin else None
        return file

    def _open_exported(self, export: Path, target: Target | None, part: Part, clip: str, block: int) -> Path | None:
        if target is not None and target._packed:
            self._record_version(export / RECORD)
            if data := read_packed_video(export, block, clip, part):
                (copy := self.job.folder / Path(target.file(part, "fetched")).name).write_bytes(data)
                return copy
        if not is_remote(export):
            file = find_exported_file(export, part, clip)
            return file and self._resolve_inside_export(export, file)
        if target is None or Path(clip).name != clip:
            return None
        name = target.file(part, clip)
        return self._download(export / name) or self._download(export / ASIDE / name)

    def _download(self, file: Path) -> Path | None:
        """A copy in the job's folder, which the server's cache limits; None if there is no such file."""
        if self._record_version(file) is None:
            return None
        download(file, copy := self.job.folder / f"fetched-{len(self.versions)}{file.suffix}")
        return copy

    def _resolve_inside_export(self, export: Path, file: Path) -> Path:
        self._record_version(file)
        if not (real := file.resolve()).is_relative_to(export.resolve()):
            raise UserError(f"{file} is reached by a link that leads out of the export, so it is not shown")
        return real

    def _record_version(self, path: Path) -> FileVersion:
        if path not in self.versions:
            self.versions[path] = read_file_version(path)
        return self.versions[path]


# A version is an argument only so that a changed file is read again.


@lru_cache(maxsize=64)
def _fragment(root: Path, part: int, _: FileVersion) -> pa.Table:
    return next(iter_ledger_fragments(root, _COLUMNS, [part]))[1]


@lru_cache(maxsize=1)
def _target(export: Path, version: FileVersion) -> Target | None:
    return None if version is None else read_record(export).target


@lru_cache(maxsize=1)
def _twins(root: Path, export: Path, _: FileVersion) -> dict[str, dict[str, Any]]:
    return find_exported_twins(root, export)


@lru_cache(maxsize=64)
def _index(path: Path, _: FileVersion) -> LayerIndex:
    return read_index(path)


@lru_cache(maxsize=64)
def _lanes(root: Path, part: int, _: FileVersion) -> dict[str, list[dict[str, Any]]]:
    """The lanes of the stored analysis by clip; none if it is missing or damaged."""
    lanes: dict[str, list[dict[str, Any]]] = {}
    with suppress(analysis.AnalysisError):
        if EMBEDDINGS_TABLE in (record := analysis.read_record(root, part)).tables:
            columns = ["clip_id", "face", "best_s", "best_box"]
            for lane in analysis.read_columns(root, EMBEDDINGS_TABLE, part, record, columns).to_pylist():
                lanes.setdefault(lane["clip_id"], []).append(lane)
    return lanes


@lru_cache(maxsize=1)
def _kept_out(root: Path, _: FileVersion) -> receipts.KeptOut:
    return receipts.kept_out(root)


@lru_cache(maxsize=64)
def _with_losses(root: Path, part: int, version: FileVersion) -> set[tuple[str, str]]:
    return _losing(_fragment(root, part, version))


@lru_cache(maxsize=1)
def _with_unnamed_losses(root: Path, _: FileVersion) -> set[tuple[str, str]]:
    """Receipts of released versions name no files. Any part may then be the one that shows what a source has lost."""
    if all(receipts.KeptOut(frozenset(each.keys)).knows("file") for each in receipts.read_receipts(root)):
        return set()
    return {name for _part, rows in iter_ledger_fragments(root, _COLUMNS) for name in _losing(rows)}


def _losing(rows: pa.Table) -> set[tuple[str, str]]:
    """Dataset and key of the sources that have lost samples in these ``rows`` of the ledger."""
    stretches = time_table.build_stretch_table(rows, FRAMES, {})
    lost = stretches.filter(flag_removed_samples(stretches, rows))
    return set(zip(lost["dataset"].to_pylist(), lost["source_key"].to_pylist(), strict=True))


@lru_cache(maxsize=1)
def _finder(root: Path, _: FileVersion) -> judged.SourceFinder:
    return judged.SourceFinder(root)


@lru_cache(maxsize=1)
def _opener(cache: Path) -> judged.SourceOpener:
    """Its copies lie in the server's ``cache``, because a worker is killed at the end."""
    return judged.SourceOpener(StorageConfig(scratch=str(cache)), _COPIES)
