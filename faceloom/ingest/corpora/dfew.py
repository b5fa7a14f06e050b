"""The adapter for DFEW, whose videos come from films and have an emotion label from the votes of ten people.

The layout follows the README that comes with the data. There are two kinds of label files:

- ``Annotation/annotation.xlsx`` has all 16372 videos, with the votes for seven emotions and the label, which is 0 if no
  emotion has enough votes.
- ``EmoLabel_DataSplit`` has 11697 of the 12059 videos with a single label, split into train and test in five ways,
  which are called *sets*. The authors' detector found no face in the other 362.

The videos of 224 px are not used, because nothing sharp can be cropped from them.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from zipfile import BadZipFile, ZipFile

from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.manifest.entries import Entry, Ignored, LeftOut, Notice
from faceloom.errors import UserError
from faceloom.ingest.corpora.annotations import csv_rows
from faceloom.ingest.corpora.table import DFEW
from faceloom.ingest.tree import Tree, read_tree
from faceloom.storage.location import AnyPath, location

_EMOTIONS = ("happy", "sad", "neutral", "angry", "surprise", "disgust", "fear")
"""The emotions of the labels 1 to 7."""
_SMALL_VIDEOS_PREFIX = "clip_224x224"
"""How the names of the folders with the videos of 224 px begin."""
WORKBOOK = "Annotation/annotation.xlsx"
_WORKBOOK_MAX_BYTES = 256 << 20
"""The largest unpacked size of the workbook that is read."""
_NUMBER_COLUMNS = ("order", "clip_name", "video_name")
"""The names of the column with the video's number: in the workbook, in its README, and in the splits."""
# The README says train(single_labeled), the archive has train(single-labeled).
SPLIT_FILE_PATTERN = re.compile(r"EmoLabel_DataSplit/(train|test)(?:\(single[-_]labeled\))?/set_([1-5])\.csv", re.ASCII)
_SET_NUMBERS = range(1, 6)

_WORKBOOK_ONLY_NOTE = (
    f"videos without a single label, or in which the authors detected no face, are listed only in {WORKBOOK}"
)
_BAD_ROW_REASON = "a row without a valid video number and label"
_NO_VIDEO_REASON = "a labelled video that is missing from Clip/original"


@dataclass
class _ClipAnnotation:
    """What the label files say about one video.

    Attributes:
        where: The first row that mentions the video, as ``file:line``.
        labels: The distinct labels that the files give it. There should be exactly one.
        votes: The workbook's votes in the order of :data:`_EMOTIONS`, or None if the workbook lacks the video.
        test_sets: The numbers of the sets in which it is a test video.
        train_sets: The numbers of the sets in which it is a training video.
    """

    where: str
    labels: set[int] = field(default_factory=set)
    votes: list[int] | None = None
    test_sets: set[int] = field(default_factory=set)
    train_sets: set[int] = field(default_factory=set)

    @property
    def contradicts_itself(self) -> bool:
        """Whether the video has several labels, or is in both the train and the test split of one set."""
        return len(self.labels) > 1 or bool(self.test_sets & self.train_sets)


def entries(root: AnyPath) -> Iterator[Entry]:
    """Yield a manifest entry for each labelled original video, and report everything else.

    A video's source key is its number with five digits. DFEW does not identify people.

    Raises:
        UserError: If ``root`` has no label files, or if it has the small videos but no originals.
    """
    root = location(root)
    tree = read_tree(
        root,
        annotation=lambda name: name.endswith((".csv", ".xlsx")),
        skip=lambda name: name.startswith(_SMALL_VIDEOS_PREFIX),
    )

    # These entries report the files that the walk of the folder left out or ignored.
    yield from tree.passed_over
    original_keys = {key for key in tree.videos if key.startswith("Clip/original/")}
    if not original_keys and any((tree.root / "Clip").glob(f"{_SMALL_VIDEOS_PREFIX}*")):
        raise UserError(
            f"{tree.root} has only the 224 px videos, which are too small for samples of 480×720; unpack the archives "
            "of Clip/original"
        )

    annotations: dict[int, _ClipAnnotation] = {}
    yield from _read_labels(tree, annotations)
    if not annotations:
        raise UserError(f"no label files below {tree.root}; expected: {DFEW.layout}")

    listed_numbers: set[int] = set()
    for key in tree.videos:
        stem = PurePosixPath(key).stem
        number = _parse_number(stem)
        if key not in original_keys:
            yield LeftOut(key, "is not below Clip/original")
        elif number is None:
            yield LeftOut(key, "its name is not a number")
        elif number in listed_numbers:
            yield LeftOut(key, "another file has the same number")
        elif number not in annotations:
            yield LeftOut(key, f"no label file has its number ({_WORKBOOK_ONLY_NOTE})")
        else:
            listed_numbers.add(number)
            yield _make_clip(number, key, tree.path(key), annotations[number])
    for number in sorted(set(annotations) - listed_numbers):
        yield LeftOut(f"{annotations[number].where} {number}", _NO_VIDEO_REASON)


def _make_clip(number: int, key: str, path: Path, annotation: _ClipAnnotation) -> Clip | LeftOut:
    """Create the manifest entry for one video, or a :class:`LeftOut` if its label files contradict each other."""
    if annotation.contradicts_itself:
        return LeftOut(key, "its label files contradict each other (label, or train and test of one set)")
    (label,) = annotation.labels
    return Clip(
        DFEW.name,
        f"{number:05d}",
        str(path),
        licence=DFEW.licence,
        single_shot=False,
        labels=label_text(
            emotion=_EMOTIONS[label - 1] if label else None,
            votes=dict(zip(_EMOTIONS, annotation.votes, strict=True)) if annotation.votes else None,
            test_sets=sorted(annotation.test_sets) or None,
        ),
    )


def _read_labels(tree: Tree, annotations: dict[int, _ClipAnnotation]) -> Iterator[Entry]:
    """Fill ``annotations`` by video number from the label files, and report unusable rows and missing or other files."""
    found_splits: set[tuple[str, int]] = set()
    for key in tree.annotations:
        match = SPLIT_FILE_PATTERN.fullmatch(key)
        if match:
            split = match[1]
            set_number = int(match[2])
            found_splits.add((split, set_number))
            yield from _read_split(tree, key, split, set_number, annotations)
        elif key != WORKBOOK:
            yield Ignored(PurePosixPath(key).suffix)
    missing_files = [
        f"{split_name}/set_{expected_number}.csv"
        for split_name in ("train", "test")
        for expected_number in _SET_NUMBERS
        if (split_name, expected_number) not in found_splits
    ]
    if missing_files:
        yield Notice(
            f"not in {tree.root}/EmoLabel_DataSplit: {', '.join(missing_files)}; the videos do not get the labels "
            "from these files"
        )
    if WORKBOOK in tree.annotations:
        yield from _read_workbook(tree.path(WORKBOOK), annotations)
    else:
        yield Notice(f"{WORKBOOK} is not in {tree.root}: {_WORKBOOK_ONLY_NOTE}")


def _read_split(
    tree: Tree, key: str, split: str, set_number: int, annotations: dict[int, _ClipAnnotation]
) -> Iterator[LeftOut]:
    """Add the CSV file of one set's "train" or "test" split to ``annotations``, and yield the rows that cannot be used."""
    for row in csv_rows(tree.path(key), key, ["video_name", "label"]):
        if isinstance(row, LeftOut):
            yield row
            continue
        where = f"{key}:{row[0]}"
        cells = row[1]
        video_number = _parse_number(cells["video_name"])
        label = _parse_number(cells["label"])
        if video_number is None or label is None or not 1 <= label <= len(_EMOTIONS):
            yield LeftOut(f"{where} {','.join(cells.values())[:80]}", _BAD_ROW_REASON)
            continue
        annotation = annotations.setdefault(video_number, _ClipAnnotation(where))
        annotation.labels.add(label)
        (annotation.test_sets if split == "test" else annotation.train_sets).add(set_number)


def _read_workbook(path: Path, annotations: dict[int, _ClipAnnotation]) -> Iterator[Entry]:
    """Add the rows of ``annotation.xlsx`` to ``annotations``, and yield entries for what cannot be used.

    Its columns are the votes ``1happy`` to ``7fear``, ``label``, and one with the video's number.
    """
    from openpyxl import load_workbook  # Only this dataset needs it.
    from openpyxl.utils.exceptions import InvalidFileException

    try:
        with ZipFile(path) as archive:
            unpacked_bytes = sum(member.file_size for member in archive.infolist())
        # A part of the workbook may be loaded into memory as a whole. Unpacking never yields more than the size that
        # the zip states, so checking that is enough.
        if unpacked_bytes > _WORKBOOK_MAX_BYTES:
            yield Notice(
                f"{WORKBOOK} is not used: it unpacks to {unpacked_bytes >> 20} MiB, but the original has only a few"
            )
            return
        rows = load_workbook(path, read_only=True, data_only=True).worksheets[0].iter_rows(values_only=True)
        header = [str(cell or "").strip().lower() for cell in next(rows, ())]
        columns = _find_workbook_columns(header)
        if columns is None:
            yield Notice(f"{WORKBOOK} is not used: its columns are {', '.join(header)[:200]!a}")
            return
        for line, row in enumerate(rows, 2):
            if any(cell is not None for cell in row):
                yield from _read_workbook_row(f"{WORKBOOK}:{line}", row, columns, annotations)
    except (OSError, BadZipFile, InvalidFileException, KeyError, ValueError, IndexError, SyntaxError) as error:
        yield Notice(f"{WORKBOOK} cannot be read completely ({type(error).__name__}); download it again")


def _find_workbook_columns(header: list[str]) -> dict[str, int] | None:
    """Map each emotion, "label" and "clip" (the video's number) to its column index. Return None for an unclear header."""
    columns = {
        emotion: header.index(f"{label}{emotion}")
        for label, emotion in enumerate(_EMOTIONS, 1)
        if f"{label}{emotion}" in header
    }

    # The video's number is in the column with one of its known names, or else in the only column that is left.
    other_indices = [i for i, name in enumerate(header) if name and name != "label" and i not in columns.values()]
    number_indices = [i for i in other_indices if header[i] in _NUMBER_COLUMNS] or other_indices
    if len(columns) != len(_EMOTIONS) or "label" not in header or len(number_indices) != 1:
        return None
    return {**columns, "label": header.index("label"), "clip": number_indices[0]}


def _read_workbook_row(
    where: str, row: tuple[object, ...], columns: Mapping[str, int], annotations: dict[int, _ClipAnnotation]
) -> Iterator[LeftOut]:
    """Add one workbook row's label and votes to ``annotations``, or yield a :class:`LeftOut` if it is bad or repeated."""
    cells = {name: str(row[i]) if i < len(row) else "" for name, i in columns.items()}
    numbers = {name: _parse_number(cell) for name, cell in cells.items()}
    video_number = numbers["clip"]
    label = numbers["label"]
    votes = [numbers[emotion] for emotion in _EMOTIONS]
    if video_number is None or label is None or label > len(_EMOTIONS) or None in votes:
        yield LeftOut(f"{where} {cells['clip'][:80]}", _BAD_ROW_REASON)
        return
    annotation = annotations.setdefault(video_number, _ClipAnnotation(where))
    if annotation.votes is not None:
        yield LeftOut(f"{where} {video_number}", "a second row for the same video")
        return
    annotation.labels.add(label)
    annotation.votes = [vote for vote in votes if vote is not None]


def _parse_number(text: str) -> int | None:
    """Parse ``7``, ``00007``, ``7.0`` or ``7.mp4`` as 7. Return None for text in any other form."""
    match = re.fullmatch(r"(\d{1,5})(?:\.0|\.mp4)?", text.strip(), re.ASCII)
    return int(match[1]) if match else None
