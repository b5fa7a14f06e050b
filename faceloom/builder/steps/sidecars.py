"""Handle the sidecar files of a build: the captions, tables and download details next to its videos.

When the footage is listed, download details are copied into the manifest, and the caption file of each video or photo
is chosen. Once the samples exist, those files are read and their captions stored.

``config`` is the section ``beside`` of the settings. With ``captions``, a ``.txt`` file is its video's caption. With
``metadata``, captions also come from tables, JSON files and files that share the video's *key*, as ``k.caption.txt``
does with ``k.video.mp4``. An entry's *labels* are the JSON object with the other columns of the user's list of videos.
An *auxiliary* video is a mask, a pose rendering or the like.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import filterfalse
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.manifest.listing_config import PLAIN_LISTING, ListingConfig
from faceloom.curation.manifest.sidecar_config import BesideConfig
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.ingest.changes.tables import take_rows
from faceloom.ingest.sidecars.captions import (
    CAPTION_FILES_SCHEMA,
    DatasetSourceKey,
    SidecarSyncResult,
    get_label_caption,
    is_declared_caption,
    is_json,
    read_caption,
    sync_sidecar_captions,
    unpack_answer,
)
from faceloom.ingest.sidecars.downloads import add_download_info, read_download_info
from faceloom.ingest.sidecars.folders import (
    CAPTION,
    INFO_JSON_SUFFIX,
    SUBTITLE_SUFFIXES,
    FootageFolders,
    read_small_file,
)
from faceloom.ingest.sidecars.keys import KeyedCaptionFinder, is_auxiliary_video
from faceloom.ingest.sidecars.metadata import MetadataCaptions
from faceloom.ingest.sidecars.readings import SidecarReadCache, parse_read_result
from faceloom.ingest.sidecars.siblings import find_sibling_captions
from faceloom.ingest.sidecars.unused_files import ADVICE_BY_SUFFIX, UnusedFiles
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.photos import is_photo
from faceloom.shards.side_tables.captions import Caption
from faceloom.shards.side_tables.sources import hash_sources
from faceloom.text.captions import choose_headings
from faceloom.text.encoding import NOT_UNICODE_REASON, NotUnicode, decode_text

_DISABLED_REASON = (
    "this build does not read such files (it was begun with {}=false); build into a new --out, with --reuse"
)
_READY_MANIFEST_REASON = "a manifest is used unchanged; fill in its licence column, or pass the folder instead"
_SECOND_FILE_REASON = "its video has a second file of this kind; keep only one"
_CAPTION_ELSEWHERE_REASON = "its video has another caption, which takes precedence; keep only one"
_UNREAD_JSON_REASON = "it was not searched for a caption, because another file or your table takes precedence"
_OUTRANKED_TABLE_NOTE = "its captions are ignored for videos that have a text file, which takes precedence"
_AUXILIARY_VIDEO_NOTE = (
    "this looks like a control, mask, pose or face video, so it does not get the main video's caption; move it away "
    "if it is not footage"
)
_SHARED_CAPTION_NOTE = "every video with the same base name gets this caption; check that it describes each of them"
_BATCH_ROWS = 8192
_MAX_PLANNED_READS = 1000
"""How many caption files are checked before the videos are processed. Reading all of a large corpus would be slow."""
_MAX_CHECKED_BYTES = 1 << 20


class SidecarFiles:
    """The sidecar files of a build's footage, and the record of which were used.

    The constructor chooses each source's caption file. If ``config.downloads`` is set, it also adds the licences and
    addresses of downloads to the manifest.

    Args:
        footage: What the user passed: a folder, an archive, a list of videos or a single video.
        manifest: The local file in which the footage was listed.
        is_manifest: Whether the footage is itself a ready-made manifest, which is then never changed.
        dataset: The dataset that caches what was read, so that unchanged files are not read again.
        join: Connects to the build's cluster if that is running, so that it can read many files.

    Raises:
        UserError: If the manifest cannot be read, if a table such as ``metadata.csv`` has captions that cannot be
            used, or if one of the first local caption files is not Unicode.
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
        """The known public corpora in the footage's folder. The build reads them as plain videos."""
        reads_details = config.downloads and not is_manifest
        self._download_cache = SidecarReadCache(dataset, "details", self._folders, read_download_info, join)
        self._texts = SidecarReadCache(dataset, "captions", self._folders, read_caption, join)
        """The cache of what the caption files contain."""
        self._download_sources = np.empty(0, np.uint64)
        """The hash of the source for each answer in ``_download_cache``."""
        if reads_details:
            self._download_sources = add_download_info(manifest, self._folders, self._unused, self._download_cache)
        self._manifest = open_manifest(manifest).file if is_manifest else manifest
        if is_manifest:
            self._folders.survey.open_containing_archives(self._iter_video_paths())
        self._notes: list[str] = []
        self.photo_captions: dict[DatasetSourceKey, Caption | None] = {}
        """The caption of each photo, from its text file or the list of videos, or None. :meth:`apply` fills this in."""
        # For each kind of sidecar, the reason why this build does not read it, or None if it does.
        refusal_by_kind = {
            CAPTION: None if config.captions else _DISABLED_REASON.format("beside.captions"),
            INFO_JSON_SUFFIX: None
            if reads_details
            else _READY_MANIFEST_REASON
            if config.downloads
            else _DISABLED_REASON.format("beside.downloads"),
            SUBTITLE_SUFFIXES[0]: ADVICE_BY_SUFFIX[SUBTITLE_SUFFIXES[0]],
        }

        # Prepare the other places in which a caption may be: folders of captions, files with the video's key, and
        # tables. A refusal is the reason why such files are not read, or None if they are.
        sibling_captions = find_sibling_captions(self._folders, self._iter_video_paths)
        footage_path = str(footage.absolute())
        metadata_refusal = refusal_by_kind[CAPTION] or (
            None if config.metadata else _DISABLED_REASON.format("beside.metadata")
        )
        keyed_finder = KeyedCaptionFinder(self._folders)
        tables = MetadataCaptions(self._folders, self._unused, self._iter_video_paths, footage_path, metadata_refusal)
        auxiliary_videos: list[str] = []
        self._outranked_paths: set[str] = set()
        """The caption files of the videos that have a caption in the manifest, which takes precedence."""

        def find_caption(video: str, is_labelled: bool) -> tuple[str | None, str | None, str]:
            """Choose a video's caption file, and record which of its sidecars are used or refused.

            ``NAME.caption.txt`` wins, then a text file with the video's name, one in a folder of captions, one with its
            key, a table, and last a JSON file.

            Args:
                is_labelled: Whether the manifest already has a caption for the video.

            Returns:
                The ``path``, ``text`` and ``subtitles`` of :data:`CAPTION_FILES_SCHEMA`.
            """
            # Collect the files with the video's name, and append the text files from folders of captions.
            sidecars = {kind: self._folders.find_sidecars(video, kind) for kind in refusal_by_kind}
            for path in filterfalse(is_json, sibling_captions.get(video, ())):
                if path not in sidecars[CAPTION]:
                    sidecars[CAPTION].append(path)
            # The footage itself may be a .txt list of videos, which is no caption.
            sidecars[CAPTION] = [path for path in sidecars[CAPTION] if path != footage_path]

            # Only the first file of each kind is used.
            for kind, paths in sidecars.items():
                for rank, path in enumerate(paths):
                    if reason := refusal_by_kind[kind] or (_SECOND_FILE_REASON if rank else None):
                        self._unused.mark_refused(path, reason)
                    else:
                        self._unused.mark_used(path)

            # The other candidates are the files with the video's key, and the JSON files in folders of captions.
            extra_paths = [
                path
                for path in (*keyed_finder.find(video), *filter(is_json, sibling_captions.get(video, ())))
                if path != footage_path
            ]
            table, text = tables.captions.get(video, (None, None))

            # If only several JSON files are left to choose from, try first those that may have a caption.
            if (
                len(extra_paths) > 1
                and not (metadata_refusal or sidecars[CAPTION] or table or is_labelled)
                and all(map(is_json, extra_paths))
            ):
                extra_paths.sort(key=_lacks_caption)
            # Most JSON files have no caption, so they are read only if nothing else has one.
            fallbacks = (
                []
                if metadata_refusal
                else [*filterfalse(is_json, extra_paths), table, *([] if is_labelled else extra_paths)]
            )
            declared_paths = [] if metadata_refusal else [*filter(is_declared_caption, extra_paths)]
            best_path = next(filter(None, [*declared_paths, *sidecars[CAPTION], *fallbacks]), None)
            if declared_paths and sidecars[CAPTION] and sidecars[CAPTION][0] != best_path:
                self._unused.mark_refused(sidecars[CAPTION][0], _CAPTION_ELSEWHERE_REASON)

            # A text file that is a transcript must not hide the caption in a table.
            subtitles = self._describe_subtitles(sidecars[SUBTITLE_SUFFIXES[0]]) if best_path else ""
            if table and best_path and best_path != table and not is_declared_caption(best_path):
                with suppress(OSError):
                    caption, reason = read_caption(best_path, 0, subtitles)
                    if caption is None and reason:
                        self._unused.mark_refused(best_path, reason)
                        best_path = table

            # An unusable table does no harm to a video whose caption would outrank it anyway.
            if (
                tables.unusable
                and not is_labelled
                and (not best_path or best_path == table or is_json(best_path) or _lacks_caption(best_path))
            ):
                tables.refuse_lost_caption(video)

            # Report the candidates that lost. A file that is also the video's text file was recorded above. So was one
            # with its download details, which is reported only if the settings kept it from giving the sole caption.
            for path in extra_paths:
                if path == best_path:
                    self._unused.mark_used(path)
                    self._unused.clear_refusal(path)
                elif path not in sidecars[CAPTION] and (
                    path not in sidecars[INFO_JSON_SUFFIX] or (metadata_refusal and not best_path)
                ):
                    self._unused.mark_refused(
                        path, metadata_refusal or (_UNREAD_JSON_REASON if is_json(path) else _CAPTION_ELSEWHERE_REASON)
                    )
            if table and table != best_path:
                self._unused.add_note(table, _OUTRANKED_TABLE_NOTE)
            if best_path and is_labelled:
                self._outranked_paths.add(best_path)
            if not (best_path or is_labelled) and is_auxiliary_video(video.removeprefix(self._folders.root or "")):
                auxiliary_videos.append(video)

            # A table's caption is already known, so pass it on as `[caption, note]`, the form in which a file's result
            # is cached.
            answer = json.dumps([text, None], ensure_ascii=False) if table and table == best_path else None
            return best_path, answer, subtitles

        self._captions = files = self._list_caption_files(find_caption)
        """The caption file of each source, in :data:`CAPTION_FILES_SCHEMA`."""
        # Remote files cost a request each, so they are checked only when :meth:`apply` reads them anyway.
        first_paths = files["path"].filter(files["text"].is_null()).drop_null()[:_MAX_PLANNED_READS].to_pylist()
        self._refuse_undecodable(path for path in first_paths if "://" not in path and _is_undecodable(path))

        # These notes matter only if some video has a caption file.
        if not metadata_refusal and files["path"].null_count < len(files):
            for note, paths in ((_AUXILIARY_VIDEO_NOTE, auxiliary_videos), (_SHARED_CAPTION_NOTE, keyed_finder.shared)):
                for path in paths:
                    self._unused.add_note(path, note)
        # The captions of an unreadable table would look deleted. Omit the videos without a file, so theirs are left
        # alone.
        if tables.is_partial:
            self._captions = files.filter(pc.or_(files["path"].is_valid(), files["photo"]))
        if is_manifest:
            self._note_unused_caption_label(footage_path)

    def _refuse_undecodable(self, paths: Iterable[str]) -> None:
        """Raise :class:`UserError` if a video depends on one of these caption files, which are not Unicode."""
        if needed_paths := [path for path in dict.fromkeys(paths) if path not in self._outranked_paths]:
            raise UserError(
                f"the caption in {self._unused.format_first_paths(needed_paths)} cannot be used: {NOT_UNICODE_REASON}, "
                "or move the file away if it is not a caption"
            )

    def _describe_subtitles(self, paths: list[str]) -> str:
        """Return the argument ``subtitles`` of :func:`read_caption`, with paths that other nodes can resolve too."""
        versions = {
            path if "://" in path else str(Path(path).absolute()): self._folders.survey.version(path) for path in paths
        }
        return json.dumps(versions) if versions else ""

    def format_plan_lines(self) -> Iterator[str]:
        """Yield the plan's lines on the numbers of photos and caption files, and on the files known so far to be unused."""
        are_photos = np.asarray(self._captions["photo"], bool)
        if num_photos := are_photos.sum():
            yield (
                f"photos: {num_photos:,} of the inputs; they can only become stills, and the forecast does not "
                "include them"
            )
        if self._config.captions:
            files = self._captions.filter(self._captions["path"].is_valid())
            unread = (
                files.filter(files["text"].is_null()).group_by(["path", "subtitles"], use_threads=False).aggregate([])
            )
            unusable_paths = pa.array(self._find_unusable_captions(unread[:_MAX_PLANNED_READS]), pa.large_string())
            usable_are_photos = files["photo"].filter(pc.invert(pc.is_in(files["path"], unusable_paths))).to_pylist()
            remark = f"; only {_MAX_PLANNED_READS:,} files were checked" * (len(unread) > _MAX_PLANNED_READS)
            for kind, count in Counter(
                "photo" if is_photo_source else "video" for is_photo_source in usable_are_photos
            ).items():
                count_text = pluralize(count, f"{kind} has", f"{kind}s have", grouped=True)
                yield f"captions: {count_text} a text file or metadata{remark}"
        yield from self.format_lines()

    def _find_unusable_captions(self, files: pa.Table) -> list[str]:
        """Read some caption files, record why any of them is refused, and return those that give no caption.

        The videos' durations are not known yet, so the lower limit on the words about a long video is not applied.

        Args:
            files: The columns ``path`` and ``subtitles`` of :data:`CAPTION_FILES_SCHEMA`.
        """
        paths = files["path"]
        questions = pa.table({"path": paths, "seconds": np.zeros(len(paths)), "subtitles": files["subtitles"]})
        answers = self._texts.read_files(questions)
        result = SidecarSyncResult()
        unusable_paths = [
            path
            for path, answer in zip(paths.to_pylist(), answers.to_pylist(), strict=True)
            if unpack_answer(path, parse_read_result(answer), result) is None
        ]
        for path, reason in result.refused.items():
            self._unused.mark_refused(path, reason)
        return unusable_paths

    def apply(self, dataset: Path) -> None:
        """Store the caches of what was listed and read, and update the captions of a complete dataset to match the files.

        Without ``beside.captions``, the captions stay as they are.

        Raises:
            UserError: If a caption file is not Unicode.
        """
        # These are the results of opening files during the listing, such as the members of archives.
        self._folders.survey.answers.store()
        if len(self._download_sources):
            self._store_download_cache(dataset)
        if not self._config.captions:
            return
        result = sync_sidecar_captions(dataset, self._captions, self._unused, self._texts)
        self._refuse_undecodable(path for path, reason in result.refused.items() if reason == NOT_UNICODE_REASON)
        self.photo_captions = result.of_photos
        if result.from_files:
            samples_text = pluralize(result.samples, "sample", grouped=True)
            self._notes.append(f"captions: from text files for {result.from_files:,} of {samples_text}")
        if result.of_long_videos:
            self._notes.append(
                f"note: {self._unused.format_first_paths(result.of_long_videos)}: every sample of this long video "
                "gets the same caption; check that it describes each of them"
            )

    def add_captions(self, dataset: Path) -> None:
        """Store the captions that were found, but leave the sources without a caption file alone.

        Their captions may come from a build that searched more folders.
        """
        sync_sidecar_captions(
            dataset, self._captions.filter(self._captions["path"].is_valid()), self._unused, self._texts
        )

    def format_lines(self) -> Iterator[str]:
        """Yield the lines that report which sidecar files were used, and why others were not."""
        yield from self._notes
        if unlisted := self._folders.unlisted:
            yield (
                f"note: {min(unlisted)} cannot be listed, so the sidecar files of its videos are not read; fix its "
                "permissions"
            )
        yield from self._unused.format_lines(self._manifest)

    def _note_unused_caption_label(self, manifest: str) -> None:
        """Add a note if the manifest's first labelled rows seem to have captions under a label other than ``caption``.

        Args:
            manifest: The path by which the note refers to the manifest.
        """
        # Labels that were edited by hand need not be JSON objects.
        with suppress(ValueError, TypeError, AttributeError):
            labels = next(self._iter_batches(["labels"]))["labels"].drop_null()[:100].to_pylist()
            rows = [json.loads(row_labels) for row_labels in labels if not get_label_caption(row_labels)]
            for name in choose_headings(sorted({key for row in rows for key in row}), rows)[0][:1]:
                self._unused.add_note(
                    manifest, f"the label {name!r} is not used as the caption; run `faceloom ingest` again"
                )

    def _iter_batches(self, columns: list[str]) -> Iterator[pa.RecordBatch]:
        """Yield some columns of the manifest in batches."""
        with pq.ParquetFile(self._manifest) as file:
            yield from file.iter_batches(_BATCH_ROWS, columns=columns)

    def _iter_video_paths(self) -> Iterator[str]:
        """Yield the path of each entry in the manifest."""
        return (video for batch in self._iter_batches(["path"]) for video in batch["path"].to_pylist())

    def _list_caption_files(self, find_caption: Callable[[str, bool], tuple[str | None, str | None, str]]) -> pa.Table:
        """Return the caption file of each source, in :data:`CAPTION_FILES_SCHEMA`. A source's last entry decides.

        Args:
            find_caption: Maps a video's path, and whether the manifest has a caption for it, to its ``path``,
                ``text`` and ``subtitles``.
        """
        tables = []
        for batch in self._iter_batches(["dataset", "source_key", "path", "labels"]):
            videos = batch["path"].to_pylist()
            source_keys = batch["source_key"].to_pylist()
            are_labelled = pc.match_substring(batch["labels"], '"caption":"', ignore_case=True).fill_null(False)
            paths, texts, subtitles = zip(
                *map(find_caption, videos, are_labelled.to_pylist(), strict=False), strict=True
            )
            are_photos = [*map(is_photo, source_keys)]
            files = pa.table([hash_sources(batch), paths, texts, subtitles, are_photos], CAPTION_FILES_SCHEMA)
            # Omit the videos in folders that cannot be listed, because their captions would look deleted.
            tables.append(files.filter([video.rpartition("/")[0] not in self._folders.unlisted for video in videos]))
        files = pa.concat_tables(tables)

        # `np.unique` finds first occurrences, so search the reversed rows to get the last row of each source.
        indices_from_end = np.unique(np.asarray(files["source"])[::-1], return_index=True)[1]
        return take_rows(files, np.sort(len(files) - 1 - indices_from_end)).combine_chunks()

    def _store_download_cache(self, dataset: Path) -> None:
        """Cache the download details of only the dataset's sources, so that nothing remains of a taken-down video."""
        with lease_for_writing(dataset, "build", "build"):
            sources = [
                np.unique(hash_sources(rows)) for rows in LedgerTable(dataset).iter_batches(["dataset", "source_key"])
            ]
            self._download_cache.store(
                np.isin(self._download_sources, np.concatenate([self._download_sources[:0], *sources]))
            )


def _is_undecodable(path: str) -> bool:
    """Return whether a small, readable file is not Unicode text."""
    try:
        with suppress(OSError):
            decode_text(read_small_file(path, _MAX_CHECKED_BYTES) or b"")
    except NotUnicode:
        return True
    return False


def _lacks_caption(path: str) -> bool:
    """Return whether a local file is known to hold no caption.

    A remote file is not checked, as that costs a request in every run.
    """
    with suppress(OSError):
        return "://" not in path and read_caption(path, 0)[0] is None
    return False
