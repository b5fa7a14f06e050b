"""The files of the footage that a build has not used: a line for each kind, with what to do."""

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

from faceloom.building._neighbours.folders import CAPTION, INFO_JSON_SUFFIX, SUBTITLE_SUFFIXES, FootageFolders
from faceloom.curation.manifest._audio_files import AUDIO_SUFFIXES
from faceloom.curation.manifest._listing import RAW_ADVICE, RAW_SUFFIXES
from faceloom.exports.plan import RECORD
from faceloom.host._plural import pluralize
from faceloom.shards._format.photos import PHOTO_SUFFIXES, is_photo
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage._archives.names import is_archive

_NAMED = 2
_MOST_ENDINGS = 6
_NO_VIDEO = "no video beside it has its name"
_GIVE_RATE = "give their rate, as in --set listing.frames_fps=25"
_FRAMES = f"taken for the frames of a video; {_GIVE_RATE}, or if they are photos, give each a {CAPTION} or another name"
_KINDS = {
    SUBTITLE_SUFFIXES: "subtitles are not read; words come from the audio, with --measure transcript",
    (CAPTION,): f"{_NO_VIDEO}; rename it if it is a caption",
    (INFO_JSON_SUFFIX,): f"{_NO_VIDEO}; rename it if it is about one",
    tuple(AUDIO_SUFFIXES): "audio that is paired with no video; give it the name of its video, or merge the two",
    (".part", ".ytdl", ".crdownload", ".partial", ".download", ".aria2"): "a download that is not complete; finish it",
    (".gz", ".xz"): "a single compressed file is not opened; unpack it",
    (".braw", ".r3d", ".crm", ".ari", ".nev"): "a camera's raw format is not read; export it as MP4 or ProRes",
    PHOTO_SUFFIXES: f"images are not read; photos are with --stills N, and numbered frames if you {_GIVE_RATE}",
    RAW_SUFFIXES: RAW_ADVICE,
    (".gif", ".exr", ".jxl", ".psd"): "this kind of image is not read; convert it to PNG, or to MP4 if it moves",
    (".csv", ".tsv", ".xlsx", ".json", ".jsonl", ".parquet"): (
        "no caption was taken from it; if it is a table, give it in place of the folder, or to `faceloom captions --table`"
    ),
}
ADVICE_BY_SUFFIX = {ending: advice for endings, advice in _KINDS.items() for ending in endings}
_CLUTTER = re.compile(r"\..*|thumbs\.db|desktop\.ini", re.IGNORECASE | re.DOTALL)
_OUTPUTS = ("manifest.parquet", "audit.html", "people.png")


class UnusedFiles:
    """Learns which files were used, and why others were not."""

    def __init__(self, folders: FootageFolders) -> None:
        self._folders = folders
        self._used = array("q")
        """The hashes of the paths, which take a twentieth of their memory."""
        self._refused: dict[str, str] = {}
        self._notes: dict[str, dict[str, None]] = {}

    def mark_used(self, path: str) -> None:
        """Do not name the file, unless it is refused."""
        self._used.append(hash(path))

    def mark_refused(self, path: str, reason: str) -> None:
        """Name the file. ``reason`` has the cause and the fix, and is one of a few texts."""
        self._refused.setdefault(path, reason)

    def clear_refusal(self, path: str) -> None:
        """Forget a refusal, because the file has another use."""
        self._refused.pop(path, None)

    def add_note(self, path: str, text: str) -> None:
        """Say something about a file that is used."""
        self._notes.setdefault(text, {})[path] = None

    def format_lines(self, manifest: Path) -> Iterator[str]:
        """The list. A file counts as used if any column of the local ``manifest`` names it."""
        yield from (f"note: {self.format_first_paths(paths)}: {text}" for text, paths in self._notes.items())
        is_left = ~np.isin(np.fromiter(map(hash, self.list_files()), np.int64), self._used)
        left = dict.fromkeys(path for path in compress(self.list_files(), is_left) if path not in self._refused)
        for text in _texts(manifest) if left else ():
            left.pop(text, None)
            left.pop(f"{self._folders.root}/{text}", None)
        kinds: dict[str, list[str]] = {}
        others: Counter[str] = Counter()
        for path, reason in self._refused.items():
            kinds.setdefault(self._name_ingest(path) or reason, []).append(path)
        photos = {path.rpartition(".")[0]: path for path in left if is_photo(path)}
        for path in left:
            path_or_photo = photos.get(path.removesuffix(CAPTION), path)  # a caption shares the fate of its photo
            if self._folders.survey.photos and is_photo(path_or_photo):
                kinds.setdefault(_FRAMES, []).append(path)
            elif advice := self._name_ingest(path) or ADVICE_BY_SUFFIX.get(_ending(path_or_photo)):
                kinds.setdefault(advice, []).append(path)
            else:
                others[_ending(path_or_photo)] += 1
        for reason, paths in kinds.items():
            yield f"not used: {self.format_first_paths(paths)}: {reason}"
        if others:
            counts = [
                f"{count:,} {self._folders.format_path(ending)}" for ending, count in others.most_common(_MOST_ENDINGS)
            ]
            files = pluralize(others.total(), "other file", grouped=True)
            more = ", …" * (len(others) > _MOST_ENDINGS)
            yield f"not used: {files} ({', '.join(counts)}{more}); if one is a video, give it a video's extension"

    def _name_ingest(self, path: str) -> str | None:
        """The advice for a table of a known corpus."""
        owner = next((corpus for corpus in self._folders.corpora if corpus.has_table(path)), None)
        return None if owner is None else f"only `faceloom ingest {owner.dataset.name}` reads this corpus's tables"

    def format_first_paths(self, paths: Iterable[str]) -> str:
        """The first names, and how many there are."""
        every = list(paths)
        more = f" and {len(every) - _NAMED:,} more" if len(every) > _NAMED else ""
        return ", ".join(map(self._folders.format_path, every[:_NAMED])) + more

    def list_files(self) -> Iterator[str]:
        """All but videos, hidden files, what Faceloom has written, and archives, of which the listing tells."""
        folders = self._folders.others
        root = self._folders.root or ""
        ours = {folder for folder, names in folders.items() if _is_output(folder, names, folders)}
        for folder in sorted(folders):
            below = folder[len(root) :].split("/")
            if any(root + "/".join(below[:depth]) in ours for depth in range(2, len(below) + 1)):
                continue
            if not any(name.startswith(".") for name in below):
                skipped = _OUTPUTS if f"{folder}/dataset" in ours else ()
                names = (name for name in folders[folder] if name not in skipped and not _CLUTTER.fullmatch(name))
                yield from (f"{folder}/{name}" for name in names if not is_archive(name))


def _is_output(folder: str, names: list[str], folders: Mapping[str, list[str]]) -> bool:
    """Whether the folder is a dataset or an export."""
    return (RECORD_NAME in names and f"{folder}/ledger" in folders) or (
        RECORD in names and f"{folder}/outcomes" in folders
    )


def _ending(path: str) -> str:
    name = path.rpartition("/")[2].lower()
    if name.endswith(INFO_JSON_SUFFIX):
        return INFO_JSON_SUFFIX
    _, dot, ending = name.rpartition(".")
    return ".part" if ending.startswith("part-frag") else f".{ending}" if dot else "without extension"


def _texts(manifest: Path) -> Iterator[str]:
    """Every text in the manifest, also in lists."""
    with pq.ParquetFile(manifest) as file:
        for batch in file.iter_batches():
            for column in batch.columns:
                cells = pc.list_flatten(column) if pa.types.is_list(column.type) else column
                if pa.types.is_string(cells.type):
                    yield from cells.drop_null().unique().to_pylist()
