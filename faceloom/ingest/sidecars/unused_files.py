"""Report the files among the footage that a build has not used, with one line of advice for each kind.

``folders.others`` has the names of the files that are not videos, by folder. ``folders.root`` is the path of the
footage if that is a folder or an archive. If it is neither, only the files that were explicitly refused or given a note
are reported.
"""

import re
from array import array
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import compress
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation.manifest.audio_files import AUDIO_SUFFIXES
from faceloom.curation.manifest.listing_config import RAW_ADVICE, RAW_SUFFIXES
from faceloom.host.messages.plural import pluralize
from faceloom.ingest.sidecars.folders import CAPTION, INFO_JSON_SUFFIX, SUBTITLE_SUFFIXES, FootageFolders
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.photos import PHOTO_SUFFIXES, is_photo
from faceloom.storage.archives.names import is_archive

_MAX_NAMED_FILES = 2
_MAX_LISTED_SUFFIXES = 6
_NO_VIDEO_REASON = "no video in its folder has the same name"
_FRAME_RATE_ADVICE = "pass their frame rate, as in --set listing.frames_fps=25"
_NUMBERED_FRAMES_ADVICE = (
    f"these look like the numbered frames of a video; {_FRAME_RATE_ADVICE}, or if they are photos, rename them or add "
    f"a {CAPTION} file for each"
)
_ADVICE_BY_SUFFIX_GROUP = {
    SUBTITLE_SUFFIXES: "subtitles are not read; to transcribe the audio, pass --measure transcript",
    (CAPTION,): f"{_NO_VIDEO_REASON}; rename it if it is a caption",
    (INFO_JSON_SUFFIX,): f"{_NO_VIDEO_REASON}; rename it if it belongs to a video",
    tuple(AUDIO_SUFFIXES): "this audio file matches no video; give it the same name as its video, or merge the two",
    (".part", ".ytdl", ".crdownload", ".partial", ".download", ".aria2"): "this download is incomplete; finish it",
    (".gz", ".xz"): "single compressed files are not opened; unpack it",
    (".braw", ".r3d", ".crm", ".ari", ".nev"): "raw camera formats are not supported; export it as MP4 or ProRes",
    PHOTO_SUFFIXES: (
        f"images are not read by default; for photos, pass --stills N, and for numbered frames, {_FRAME_RATE_ADVICE}"
    ),
    RAW_SUFFIXES: RAW_ADVICE,
    (
        ".gif",
        ".exr",
        ".jxl",
        ".psd",
    ): "this image format is not supported; convert it to PNG, or to MP4 if it is animated",
    (".csv", ".tsv", ".xlsx", ".json", ".jsonl", ".parquet"): (
        "no captions were read from it; if it is a table, pass it instead of the folder, or to `faceloom captions "
        "--table`"
    ),
}
ADVICE_BY_SUFFIX = {suffix: advice for suffixes, advice in _ADVICE_BY_SUFFIX_GROUP.items() for suffix in suffixes}
_CLUTTER_PATTERN = re.compile(r"\..*|thumbs\.db|desktop\.ini", re.IGNORECASE | re.DOTALL)
_BUILD_OUTPUT_NAMES = ("manifest.parquet", "audit.html", "people.png")
"""The files that a build writes next to its ``dataset`` folder."""


class UnusedFiles:
    """Records which files were used and why others were refused, and reports the files that are left over."""

    def __init__(self, folders: FootageFolders) -> None:
        self._folders = folders
        self._used_hashes = array("q")
        """The hashes of the used paths. They take a twentieth of the memory of the paths."""
        self._refusal_by_path: dict[str, str] = {}
        self._notes: dict[str, dict[str, None]] = {}
        """The paths to which each note applies, as an ordered set, by the note's text."""

    def mark_used(self, path: str) -> None:
        """Record that a file was used, so that it is not reported as unused unless it is also refused."""
        self._used_hashes.append(hash(path))

    def mark_refused(self, path: str, reason: str) -> None:
        """Record why a file is not used. The first reason for a file stays.

        Args:
            reason: The cause and the fix. Files are grouped by this text, so it should have few variants.
        """
        self._refusal_by_path.setdefault(path, reason)

    def clear_refusal(self, path: str) -> None:
        """Forget a file's refusal, because the file has turned out to have another use."""
        self._refusal_by_path.pop(path, None)

    def add_note(self, path: str, text: str) -> None:
        """Record a note about a file that is used. Files with the same note share one line of the report."""
        self._notes.setdefault(text, {})[path] = None

    def format_lines(self, manifest: Path) -> Iterator[str]:
        """Yield the report: the notes, one line for each reason why files were not used, and a count of the other files.

        Args:
            manifest: The build's local manifest. A file that it names in any column counts as used.
        """
        yield from (f"note: {self.format_first_paths(paths)}: {text}" for text, paths in self._notes.items())

        # Find the files that were neither used nor refused, and that the manifest does not name.
        is_leftover = ~np.isin(np.fromiter(map(hash, self.list_files()), np.int64), self._used_hashes)
        leftover_paths = dict.fromkeys(
            path for path in compress(self.list_files(), is_leftover) if path not in self._refusal_by_path
        )
        for text in _iter_manifest_strings(manifest) if leftover_paths else ():
            leftover_paths.pop(text, None)
            leftover_paths.pop(f"{self._folders.root}/{text}", None)

        # Group the refused files by their reason, and the leftover ones by the advice for their suffix. Files without
        # any advice are only counted.
        paths_by_reason: dict[str, list[str]] = {}
        counts_by_suffix: Counter[str] = Counter()
        for path, reason in self._refusal_by_path.items():
            paths_by_reason.setdefault(self._get_ingest_advice(path) or reason, []).append(path)
        photos_by_stem = {path.rpartition(".")[0]: path for path in leftover_paths if is_photo(path)}
        for path in leftover_paths:
            # A photo's caption is reported with the same reason as the photo.
            path_or_photo = photos_by_stem.get(path.removesuffix(CAPTION), path)

            # This run lists photos as sources, so an image that is left over was taken for a numbered frame of a video.
            if self._folders.survey.photos and is_photo(path_or_photo):
                paths_by_reason.setdefault(_NUMBERED_FRAMES_ADVICE, []).append(path)
            elif advice := self._get_ingest_advice(path) or ADVICE_BY_SUFFIX.get(_get_suffix(path_or_photo)):
                paths_by_reason.setdefault(advice, []).append(path)
            else:
                counts_by_suffix[_get_suffix(path_or_photo)] += 1

        for reason, paths in paths_by_reason.items():
            yield f"not used: {self.format_first_paths(paths)}: {reason}"
        if counts_by_suffix:
            counts = [
                f"{count:,} {self._folders.format_path(suffix)}"
                for suffix, count in counts_by_suffix.most_common(_MAX_LISTED_SUFFIXES)
            ]
            files_text = pluralize(counts_by_suffix.total(), "other file", grouped=True)
            ellipsis = ", …" * (len(counts_by_suffix) > _MAX_LISTED_SUFFIXES)
            yield (
                f"not used: {files_text} ({', '.join(counts)}{ellipsis}); if one of them is a video, rename it with a "
                "video file extension"
            )

    def _get_ingest_advice(self, path: str) -> str | None:
        """Return the advice to use ``faceloom ingest`` if a file is a table of a known corpus, otherwise None."""
        owner = next((corpus for corpus in self._folders.corpora if corpus.has_table(path)), None)
        return (
            None
            if owner is None
            else f"the tables of this public dataset are read only by `faceloom ingest {owner.dataset.name}`"
        )

    def format_first_paths(self, paths: Iterable[str]) -> str:
        """Format the first few paths for a message, followed by the number of further ones."""
        all_paths = list(paths)
        more_text = f" and {len(all_paths) - _MAX_NAMED_FILES:,} more" if len(all_paths) > _MAX_NAMED_FILES else ""
        return ", ".join(map(self._folders.format_path, all_paths[:_MAX_NAMED_FILES])) + more_text

    def list_files(self) -> Iterator[str]:
        """Yield the paths of the footage folder's files that may be reported as unused.

        This excludes videos, hidden files, Faceloom's own output, and archives, on which the listing reports itself.
        """
        names_by_folder = self._folders.others
        root = self._folders.root or ""
        output_folders = {
            folder for folder, names in names_by_folder.items() if _is_output_folder(folder, names, names_by_folder)
        }
        for folder in sorted(names_by_folder):
            # Skip the folders that are, or lie in, an output of Faceloom. The first part is empty and stands for the
            # root, which is not skipped.
            relative_parts = folder[len(root) :].split("/")
            if any(
                root + "/".join(relative_parts[:depth]) in output_folders for depth in range(2, len(relative_parts) + 1)
            ):
                continue
            if not any(name.startswith(".") for name in relative_parts):
                skipped_names = _BUILD_OUTPUT_NAMES if f"{folder}/dataset" in output_folders else ()
                names = (
                    name
                    for name in names_by_folder[folder]
                    if name not in skipped_names and not _CLUTTER_PATTERN.fullmatch(name)
                )
                yield from (f"{folder}/{name}" for name in names if not is_archive(name))


def _is_output_folder(folder: str, names: list[str], folders: Mapping[str, list[str]]) -> bool:
    """Return whether a folder is a dataset or an export that Faceloom has written."""
    return (RECORD_NAME in names and f"{folder}/ledger" in folders) or (
        EXPORT_RECORD_NAME in names and f"{folder}/outcomes" in folders
    )


def _get_suffix(path: str) -> str:
    """Return the lower-case suffix under which a file is reported, or "without extension"."""
    name = path.rpartition("/")[2].lower()
    if name.endswith(INFO_JSON_SUFFIX):
        return INFO_JSON_SUFFIX
    _, dot, suffix = name.rpartition(".")
    return ".part" if suffix.startswith("part-frag") else f".{suffix}" if dot else "without extension"


def _iter_manifest_strings(manifest: Path) -> Iterator[str]:
    """Yield the strings in all columns of a manifest, including those in lists."""
    with pq.ParquetFile(manifest) as file:
        for batch in file.iter_batches():
            for column in batch.columns:
                cells = pc.list_flatten(column) if pa.types.is_list(column.type) else column
                if pa.types.is_string(cells.type):
                    yield from cells.drop_null().unique().to_pylist()
