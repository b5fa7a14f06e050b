"""What a build does with the files beside its videos: when it lists the footage, and when the samples are made."""

import json
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._text.captions import choose_headings
from faceloom.building._neighbours.captions import (
    CAPTION_FILES_SCHEMA,
    DatasetSourceKey,
    get_label_caption,
    is_json,
    read_caption,
    sync_sidecar_captions,
)
from faceloom.building._neighbours.downloads import add_download_info, read_download_info
from faceloom.building._neighbours.folders import CAPTION, INFO_JSON_SUFFIX, SUBTITLE_SUFFIXES, FootageFolders
from faceloom.building._neighbours.keys import KeyedCaptionFinder, is_auxiliary_video
from faceloom.building._neighbours.metadata import MetadataCaptions
from faceloom.building._neighbours.readings import SidecarReadCache
from faceloom.building._neighbours.siblings import find_sibling_captions
from faceloom.building._neighbours.unused import ADVICE_BY_SUFFIX, UnusedFiles
from faceloom.building._sources.tables import take_rows
from faceloom.curation.manifest._beside import BesideConfig
from faceloom.curation.manifest._listing import PLAIN_LISTING, ListingConfig
from faceloom.curation.manifest.clips import open_manifest
from faceloom.host._plural import pluralize
from faceloom.managing.captions.store import Caption
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.photos import is_photo
from faceloom.shards._side_tables.sources import hash_sources

_OFF = "this build does not read it ({}=false, as in builds of earlier versions); build into a new --out, with --reuse"
_OF_MANIFEST = "a manifest is taken as it is; fill in its column licence, or give the folder"
_SECOND = "its video has another such file; keep one"
_APART = "this build reads no captions from a folder of their own; add --set listing.all_shapes=true"
_ELSEWHERE = "its video has a caption elsewhere, which wins; keep one"
_UNREAD = "it is not searched for a caption, because another file or your table comes first"
_OUTRANKED = "its captions are not used where a video has a text file, which wins"
_AUXILIARY = (
    "taken for a control, mask, pose or face video, which gets no clip's caption; move it away if it is no footage"
)
_SHARED = "every video with its key gets this caption; check that it is true of each"
_ROWS = 8192


class SidecarFiles:
    """The files beside the videos of ``footage``, which was listed as the local file ``manifest``.

    Unless the footage ``is_manifest`` itself, this adds the licences and addresses of downloads to ``manifest``. Raises
    :class:`UserError` if that cannot be read. What an earlier run into ``dataset`` has read is not read again.
    """

    def __init__(
        self,
        footage: Path,
        manifest: Path,
        config: BesideConfig,
        *,
        is_manifest: bool,
        dataset: Path | None = None,
        join: Callable[[], object] | None = None,
        listing: ListingConfig = PLAIN_LISTING,
    ) -> None:
        self._config = config
        self._folders = FootageFolders(footage, listing)
        self._unused = UnusedFiles(self._folders)
        self.corpora = self._folders.corpora
        """The known corpora in a folder, which are read as plain videos."""
        reads_details = config.downloads and not is_manifest
        self._details = SidecarReadCache(dataset, "details", self._folders, read_download_info, join)
        self._texts = SidecarReadCache(
            dataset, "captions", self._folders, partial(read_caption, by_form=config.by_form), join
        )
        self._detailed = np.empty(0, np.uint64)
        if reads_details:
            self._detailed = add_download_info(manifest, self._folders, self._unused, self._details)
        self._manifest = open_manifest(manifest).file if is_manifest else manifest
        if is_manifest:
            self._folders.survey.open_containing_archives(self._videos())
        self._notes: list[str] = []
        self.photo_captions: dict[DatasetSourceKey, Caption | None] = {}
        """After :meth:`apply`: from the text file or the list; see :attr:`Captioned.of_photos`."""
        refused = {
            CAPTION: None if config.captions else _OFF.format("beside.captions"),
            INFO_JSON_SUFFIX: None
            if reads_details
            else _OF_MANIFEST
            if config.downloads
            else _OFF.format("beside.downloads"),
            SUBTITLE_SUFFIXES[0]: ADVICE_BY_SUFFIX[SUBTITLE_SUFFIXES[0]],
        }
        apart = find_sibling_captions(self._folders, self._videos)
        own = str(footage.absolute())
        off = refused[CAPTION] or (None if config.metadata else _OFF.format("beside.metadata"))
        keys = KeyedCaptionFinder(self._folders)
        tables = MetadataCaptions(self._folders, self._unused, self._videos, own, off, by_form=config.by_form)
        auxiliary: list[str] = []

        def find_caption(video: str, is_labelled: bool) -> tuple[str | None, str | None]:
            """Its ``path`` and ``text`` in :data:`CAPTION_FILES_SCHEMA`. Also tells ``unused`` of all files beside the video."""
            found = {kind: self._folders.find_sidecars(video, kind) for kind in refused}
            for path in filterfalse(is_json, apart.get(video, ())):
                if not listing.all_shapes and not found[CAPTION]:
                    self._unused.mark_refused(path, _APART)
                elif path not in found[CAPTION]:
                    found[CAPTION].append(path)
            found[CAPTION] = [path for path in found[CAPTION] if path != own]  # a list of clips
            for kind, paths in found.items():
                for number, path in enumerate(paths):
                    if reason := refused[kind] or (_SECOND if number else None):
                        self._unused.mark_refused(path, reason)
                    else:
                        self._unused.mark_used(path)
            more = [path for path in (*keys.find(video), *filter(is_json, apart.get(video, ()))) if path != own]
            table, text = tables.captions.get(video, (None, None))
            if len(more) > 1 and not (off or found[CAPTION] or table or is_labelled) and all(map(is_json, more)):
                more.sort(key=_lacks_caption)
            # Most JSON files have no caption, so they are read only if nothing else has one.
            ranked = [] if off else [*filterfalse(is_json, more), table, *([] if is_labelled else more)]
            best = next(filter(None, [*found[CAPTION], *ranked]), None)
            for path in more:
                if path == best:
                    self._unused.mark_used(path)
                    self._unused.clear_refusal(path)
                elif path not in found[CAPTION] and (path not in found[INFO_JSON_SUFFIX] or (off and not best)):
                    self._unused.mark_refused(path, off or (_UNREAD if is_json(path) else _ELSEWHERE))
            if table and table != best:
                self._unused.add_note(table, _OUTRANKED)
            if not (best or is_labelled) and is_auxiliary_video(video.removeprefix(self._folders.root or "")):
                auxiliary.append(video)
            return best, json.dumps([text, None], ensure_ascii=False) if table and table == best else None

        self._captions = files = self._list_captions(find_caption)
        if not off and files["path"].null_count < len(files):
            for note, paths in ((_AUXILIARY, auxiliary), (_SHARED, keys.shared)):
                for path in paths:
                    self._unused.add_note(path, note)
        if tables.is_partial:  # its captions would look deleted
            self._captions = files.filter(pc.or_(files["path"].is_valid(), files["photo"]))
        if is_manifest:
            self._note_labels(own)

    def format_plan_lines(self) -> Iterator[str]:
        """What can be said before any caption is read."""
        are_photos = np.asarray(self._captions["photo"], bool)
        if photos := are_photos.sum():
            yield f"photos: {photos:,} of the clips; they give only stills, and no forecast counts them"
        captioned = are_photos[np.asarray(self._captions["path"].is_valid(), bool)]
        kinds = Counter("photo" if each else "video" for each in captioned)
        for kind, count in kinds.items() if self._config.captions else ():
            yield f"captions: {pluralize(count, f'{kind} has', f'{kind}s have', grouped=True)} a text file or metadata"
        yield from self.format_lines()

    def apply(self, dataset: Path) -> None:
        """Give the complete ``dataset`` the captions as they are now, and what listing has learnt."""
        self._folders.survey.answers.store()
        if len(self._detailed):
            self._store_details(dataset)
        if not self._config.captions:
            return
        done = sync_sidecar_captions(dataset, self._captions, self._unused, self._texts)
        self.photo_captions = done.of_photos
        if done.from_files:
            samples = pluralize(done.samples, "sample", grouped=True)
            self._notes.append(f"captions: from text files for {done.from_files:,} of {samples}")
        if done.of_long_videos:
            self._notes.append(
                f"note: {self._unused.format_first_paths(done.of_long_videos)}: every sample of a long video gets this caption; "
                "check that it is true of each"
            )

    def add_captions(self, dataset: Path) -> None:
        """Give the captions that are found, and remove none: a build may have searched more folders."""
        sync_sidecar_captions(
            dataset, self._captions.filter(self._captions["path"].is_valid()), self._unused, self._texts
        )

    def format_lines(self) -> Iterator[str]:
        """What was used, and what was not."""
        yield from self._notes
        if unlisted := self._folders.unlisted:
            yield f"note: {min(unlisted)} cannot be listed, so the files beside its videos are not read; fix its permissions"
        yield from self._unused.format_lines(self._manifest)

    def _note_labels(self, manifest: str) -> None:
        """Name the captions that the first rows of a manifest have under another label."""
        with suppress(ValueError, TypeError, AttributeError):  # edited labels may be any text
            labels = next(self._batches(["labels"]))["labels"].drop_null()[:100].to_pylist()
            rows = [json.loads(each) for each in labels if not get_label_caption(each)]
            for name in choose_headings(sorted({key for row in rows for key in row}), rows)[0][:1]:
                self._unused.add_note(
                    manifest, f"the label {name!r} is not used as the caption; run `faceloom ingest` again"
                )

    def _batches(self, columns: list[str]) -> Iterator[pa.RecordBatch]:
        with pq.ParquetFile(self._manifest) as file:
            yield from file.iter_batches(_ROWS, columns=columns)

    def _videos(self) -> Iterator[str]:
        """The path of each clip."""
        return (video for batch in self._batches(["path"]) for video in batch["path"].to_pylist())

    def _list_captions(self, find: Callable[[str, bool], tuple[str | None, str | None]]) -> pa.Table:
        """The :data:`CAPTION_FILES_SCHEMA`. Of the clips of a source, the last counts."""
        tables = []
        for batch in self._batches(["dataset", "source_key", "path", "labels"]):
            videos = batch["path"].to_pylist()
            keys = batch["source_key"].to_pylist()
            labelled = pc.match_substring(batch["labels"], '"caption":"', ignore_case=True).fill_null(False)
            paths, texts = zip(*map(find, videos, labelled.to_pylist()), strict=True)
            files = pa.table([hash_sources(batch), paths, texts, [*map(is_photo, keys)]], CAPTION_FILES_SCHEMA)
            # In a folder that cannot be listed, a caption would look deleted.
            tables.append(files.filter([video.rpartition("/")[0] not in self._folders.unlisted for video in videos]))
        files = pa.concat_tables(tables)
        from_end = np.unique(np.asarray(files["source"])[::-1], return_index=True)[1]
        return take_rows(files, np.sort(len(files) - 1 - from_end)).combine_chunks()

    def _store_details(self, dataset: Path) -> None:
        """Remember nothing of a video that was taken down."""
        with lease_for_writing(dataset, "build", "build"):
            sources = [
                np.unique(hash_sources(rows)) for rows in ClipTable(dataset).iter_batches(["dataset", "source_key"])
            ]
            self._details.store(np.isin(self._detailed, np.concatenate([self._detailed[:0], *sources])))


def _lacks_caption(path: str) -> bool:
    """Whether a local file is known to have none. A remote one would cost a request in every run."""
    with suppress(OSError):
        return "://" not in path and read_caption(path, 0)[0] is None
    return False
