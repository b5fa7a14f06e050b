"""The adapter for HDTF, which consists of tables of time spans in YouTube videos, and the videos downloaded with them.

The tables are in the folder ``HDTF_dataset`` of https://github.com/MRzzm/HDTF, with one set for each of the *subsets*
RD, WDA and WRA. Each line of ``annotion_time`` (sic) has a video and its spans, as in
``Radio11.mp4 00:30-01:00 01:30-02:30``. The segment ``Radio11_1`` is the second of these spans. A file on disk is
either a whole video, or is an excerpt that holds one segment.

``crop_wh`` has the x, width, y and height of the authors' crop. It is stored as a label only, because Faceloom chooses
its own crop. Fifteen segments have no row there, and the download script https://github.com/universome/HDTF does not
count those. Each is the last segment of its video, so the script's ``RD_Radio11_001`` is still the segment
``Radio11_1``.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from urllib.parse import parse_qs, urlsplit

from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.manifest.entries import Entry, Ignored, LeftOut, Notice
from faceloom.errors import UserError
from faceloom.ingest.corpora.annotations import text_lines
from faceloom.ingest.corpora.table import HDTF
from faceloom.ingest.names import YOUTUBE_NAME
from faceloom.ingest.tree import Tree, read_tree
from faceloom.storage.location import AnyPath, location

SUBSETS = ("RD", "WDA", "WRA")
TIMES_TABLE = "annotion_time"
_TABLES = (TIMES_TABLE, "video_url", "crop_wh", "crop_ratio", "resolution")
TABLE_NAME_PATTERN = re.compile(rf"({'|'.join(SUBSETS)})_({'|'.join(_TABLES)})\.txt")
_SPAN_PATTERN = re.compile(r"(\d{1,3}):([0-5]\d)-(\d{1,3}):([0-5]\d)", re.ASCII)
_EXCERPT_NAME_PATTERN = re.compile(r"(.+)_(\d{1,3})", re.ASCII | re.DOTALL)
"""Matches the stem of an excerpt that holds one segment. The groups are the video's name and the segment's index."""

_NOT_ON_DISK_REASON = "a segment whose video is not on disk"
_BAD_SPAN_REASON = "a time span that is not MM:SS-MM:SS with the end after the start"
_REPEATED_SPAN_REASON = "a time span that is listed twice for its video, perhaps under another name of it"
_WHOLE_VIDEO_USED_REASON = "the whole video is also on disk, so this segment is taken from there, uncropped"


@dataclass
class _Subset:
    """The parsed tables of one subset."""

    name: str
    rows: dict[str, dict[str, tuple[str, list[str]]]] = field(default_factory=dict)
    """Maps a table, and then a video's or segment's name without ``.mp4``, to the row's ``file:line`` and other cells."""

    def cells(self, table: str, name: str) -> list[str] | None:
        """Return the cells after the name in a table's row for a video or segment, or None if there is no such row."""
        row = self.rows.get(table, {}).get(name)
        return row[1] if row else None

    def count_clips(self, video: str) -> int:
        """Return how many time spans ``annotion_time`` lists for a video, or 0 if the video is not in it."""
        return len(self.cells(TIMES_TABLE, video) or ())


@dataclass(frozen=True)
class _FileRole:
    """Identifies what a file holds: a whole video, or one of its segments.

    Attributes:
        index: The index of the segment that the file holds, or None for the whole video.
    """

    subset: str
    video: str
    index: int | None


@dataclass
class _FootageIndex:
    """Tracks the underlying YouTube videos, each of which may appear in the tables under several names."""

    videos: defaultdict[str, list[_FileRole]]
    """Maps a YouTube id to the videos in the tables that have it."""
    people: dict[str, str]
    """Maps alternative names of a person to the name that is used."""
    listed: defaultdict[str, list[tuple[float, float]]] = field(default_factory=lambda: defaultdict(list))
    """The spans in seconds that have been listed so far, by YouTube id, or by subset and name if there is no id."""
    overlapping: list[str] = field(default_factory=list)
    """Descriptions of the segments that overlap an earlier segment of the same video."""


def entries(root: AnyPath) -> Iterator[Entry]:
    """Yield a manifest entry for each time span whose footage is on disk, and report everything else.

    A segment is taken from the whole video if that is on disk, with a source key such as ``RD_Radio11``. Otherwise it
    is the excerpt that holds the span, with a key such as ``RD_Radio11_0``. The person is the video's name without
    its trailing digits. The subset RD has no people, because its videos are numbered and not named after their
    speakers.

    Raises:
        UserError: If there is no table of spans, or if there are two different versions of a table.
    """
    root = location(root)
    tree = read_tree(root, lambda name: name.endswith(".txt"))
    yield from tree.passed_over
    subsets: dict[str, _Subset] = {}
    yield from _read_tables(tree, subsets)
    footage = _index_footage(subsets)

    # Find out which video or segment each file on disk holds.
    key_by_role: dict[_FileRole, str] = {}
    for key in tree.videos:
        role = _identify_file(key, subsets, footage.videos)
        if isinstance(role, str):
            yield LeftOut(key, role)
        elif role in key_by_role:
            yield LeftOut(key, "another file is named for the same video or segment")
        else:
            key_by_role[role] = key

    # List the segments in the order of the tables.
    for subset in subsets.values():
        for video, (where, spans) in subset.rows[TIMES_TABLE].items():
            yield from _iter_video_entries(tree, key_by_role, footage, subset, video, where, spans)
        for video, (where, _) in subset.rows.get("video_url", {}).items():
            if video not in subset.rows[TIMES_TABLE]:
                yield LeftOut(f"{where} {video}", "a video without time spans")
    if footage.overlapping:
        examples = ", ".join(footage.overlapping[:3]) + (", …" if len(footage.overlapping) > 3 else "")
        yield Notice(
            f"time spans that overlap another span of the same video, so that some footage is used twice: {examples}"
        )


def _index_footage(subsets: Mapping[str, _Subset]) -> _FootageIndex:
    """Group the tables' videos by YouTube id. Videos with one id are the same, so their people are merged."""
    videos: defaultdict[str, list[_FileRole]] = defaultdict(list)
    for subset in subsets.values():
        for video in subset.rows[TIMES_TABLE]:
            if youtube_id := _parse_youtube_id(subset.cells("video_url", video)):
                videos[youtube_id].append(_FileRole(subset.name, video, None))
    people: dict[str, str] = {}
    for roles in videos.values():
        names = sorted({person for role in roles if (person := _get_person(role.subset, role.video))})
        people.update((name, names[0]) for name in names[1:])
    return _FootageIndex(videos, people)


def _get_person(subset: str, video: str) -> str | None:
    """Return the person that a video is named after, which is its name without trailing digits, or None in the subset RD."""
    return None if subset == "RD" else video.rstrip("0123456789") or None


def _iter_video_entries(
    tree: Tree,
    key_by_role: Mapping[_FileRole, str],
    footage: _FootageIndex,
    subset: _Subset,
    video: str,
    where: str,
    span_texts: list[str],
) -> Iterator[Entry]:
    """Yield the segments of one video, and a :class:`LeftOut` for each of its spans and files that is not used.

    Args:
        tree: The dataset's files.
        key_by_role: The keys of the video files on disk, by what they hold.
        footage: The spans that were listed so far. It is updated.
        subset: The video's subset.
        video: The video's name.
        where: The video's row in ``annotion_time``, as ``file:line``.
        span_texts: The spans in that row.
    """
    whole_key = key_by_role.get(_FileRole(subset.name, video, None))
    listed_spans = footage.listed[_parse_youtube_id(subset.cells("video_url", video)) or f"{subset.name}_{video}"]
    num_spans_before = len(listed_spans)
    for index, span_text in enumerate(span_texts):
        excerpt_key = key_by_role.get(_FileRole(subset.name, video, index))
        span = _parse_span(span_text)
        span_description = f"{where} {video}_{index} {span_text[:80]}"
        if span is None or span in listed_spans:
            yield LeftOut(span_description, _BAD_SPAN_REASON if span is None else _REPEATED_SPAN_REASON)
            if excerpt_key is not None:
                yield LeftOut(excerpt_key, "its time span cannot be read, or is listed already")
            continue
        if whole_key is None and excerpt_key is None:
            yield LeftOut(span_description, _NOT_ON_DISK_REASON)
            continue
        if any(span[0] < stop and start < span[1] for start, stop in listed_spans):
            footage.overlapping.append(span_description)
        listed_spans.append(span)
        if whole_key is not None:
            yield _make_clip(tree, footage, subset, video, index, whole_key, span)
            if excerpt_key is not None:
                yield LeftOut(excerpt_key, _WHOLE_VIDEO_USED_REASON)
        elif excerpt_key is not None:
            yield _make_clip(tree, footage, subset, video, index, excerpt_key, None)
    if whole_key is not None and len(listed_spans) == num_spans_before:
        yield LeftOut(whole_key, "no time span of the video can be read, or all are listed already")


def _make_clip(
    tree: Tree,
    footage: _FootageIndex,
    subset: _Subset,
    video: str,
    index: int,
    key: str,
    span: tuple[float, float] | None,
) -> Clip:
    """Create the manifest entry for segment number ``index`` of a video from the file ``key``.

    ``span`` is the segment's start and end in seconds if the file is the whole video, and None if the file is an excerpt.
    """
    name = f"{video}_{index}"
    crop = subset.cells("crop_wh", name)
    ratio = subset.cells("crop_ratio", name)
    resolution = subset.cells("resolution", video)
    t0_s, t1_s = span or (0.0, None)
    person = _get_person(subset.name, video)
    return Clip(
        HDTF.name,
        f"{subset.name}_{name if span is None else video}",
        str(tree.path(key)),
        t0_s,
        t1_s,
        person_id=footage.people.get(person, person) if person else None,
        licence=HDTF.licence,
        single_shot=False,
        labels=label_text(
            subset=subset.name,
            clip=name,
            youtube=_parse_youtube_id(subset.cells("video_url", video)),
            crop_xwyh=[int(cell) for cell in crop] if crop else None,
            crop_ratio=float(ratio[0]) if ratio else None,
            resolution=int(resolution[0]) if resolution else None,
        ),
    )


def _identify_file(
    key: str, subsets: Mapping[str, _Subset], videos_by_youtube_id: Mapping[str, Sequence[_FileRole]]
) -> _FileRole | str:
    """Return which video or segment a file holds according to its path, or a text with the reason why that is unclear."""
    path = PurePosixPath(key)
    prefix, _, unprefixed_stem = path.stem.partition("_")

    # The subset comes from the name's prefix, or else from the nearest folder named after one. Otherwise all are tried.
    if prefix in subsets:
        stem_by_subset = {prefix: unprefixed_stem}
    else:
        subset_folders = [part for part in path.parts[:-1] if part in subsets]
        stem_by_subset = dict.fromkeys(subset_folders[-1:] or subsets, path.stem)

    # The stem may name a whole video, or a video and a segment's index. Collect every reading that the tables allow.
    roles: list[_FileRole] = []
    reason = "no video with time spans has its name or YouTube id"
    for subset_name, stem in stem_by_subset.items():
        subset = subsets[subset_name]
        if subset.count_clips(stem):
            roles.append(_FileRole(subset_name, stem, None))
        excerpt_match = _EXCERPT_NAME_PATTERN.fullmatch(stem)
        if excerpt_match and subset.count_clips(excerpt_match[1]):
            if int(excerpt_match[2]) < subset.count_clips(excerpt_match[1]):
                roles.append(_FileRole(subset_name, excerpt_match[1], int(excerpt_match[2])))
            else:
                reason = "annotion_time lists fewer segments for its video"

    # Failing that, the stem may end with a YouTube id. All videos with that id are the same, so the first stands for
    # them.
    youtube_match = YOUTUBE_NAME.fullmatch(path.stem)
    if not roles and youtube_match:
        roles.extend(videos_by_youtube_id.get(youtube_match[1], ())[:1])
    if len(roles) == 1:
        return roles[0]
    return "its name matches several videos; move it into a folder named RD, WDA or WRA" if roles else reason


def _parse_span(text: str) -> tuple[float, float] | None:
    """Parse ``01:30-02:30`` as ``(90.0, 150.0)`` seconds. Return None unless it is well-formed and ends after its start."""
    match = _SPAN_PATTERN.fullmatch(text)
    if match is None:
        return None
    start, stop = (60.0 * int(match[i]) + int(match[i + 1]) for i in (1, 3))
    return (start, stop) if start < stop else None


def _parse_youtube_id(url_cells: list[str] | None) -> str | None:
    """Return the ``v`` parameter of the URL in a row of ``video_url``, or None if there is no such row or parameter."""
    try:
        return parse_qs(urlsplit(url_cells[0]).query)["v"][0] if url_cells else None
    except ValueError, KeyError:
        return None


def _read_tables(tree: Tree, subsets: dict[str, _Subset]) -> Iterator[Entry]:
    """Fill ``subsets`` with those that have a table of spans. Yield entries for unusable rows and missing or other files.

    Raises:
        UserError: If there are two different versions of a table, or no table of spans at all.
    """
    table_keys: dict[tuple[str, str], str] = {}
    for key in tree.annotations:
        match = TABLE_NAME_PATTERN.fullmatch(PurePosixPath(key).name)
        if match is None:
            yield Ignored(".txt")
            continue
        table = match[1], match[2]
        if table not in table_keys:
            table_keys[table] = key
        elif _read_all_cells(tree, key) == _read_all_cells(tree, table_keys[table]):
            yield Ignored(".txt")  # Both repositories contain the tables.
        else:
            raise UserError(
                f"{tree.root} contains two versions, {table_keys[table]} and {key}; keep only the right one"
            )

    for name in SUBSETS:
        missing_tables = [kind for kind in _TABLES if (name, kind) not in table_keys]
        if missing_tables:
            missing_files = ", ".join(f"{name}_{kind}.txt" for kind in missing_tables)
            consequence = "its videos cannot be listed" if TIMES_TABLE in missing_tables else "their labels are missing"
            yield Notice(
                f"not in {tree.root}: {missing_files}; {consequence}; get them from {HDTF.origin.partition(';')[0]}"
            )
        if TIMES_TABLE in missing_tables:
            continue
        subset = subsets[name] = _Subset(name)
        for kind in _TABLES:
            if kind not in missing_tables:
                rows = subset.rows[kind] = {}
                yield from _read_table(tree, table_keys[name, kind], kind, rows)
    if not subsets:
        raise UserError(f"no table of time spans below {tree.root}; expected: {HDTF.layout}")


def _read_all_cells(tree: Tree, key: str) -> list[LeftOut | list[str]]:
    """Return the cells of each row of a table, so that two copies can be compared regardless of spacing and line endings."""
    return [line if isinstance(line, LeftOut) else line[1].split() for line in text_lines(tree.path(key), "")]


def _read_table(tree: Tree, key: str, table: str, rows: dict[str, tuple[str, list[str]]]) -> Iterator[LeftOut]:
    """Fill ``rows`` with the ``file:line`` and the cells of each named row in one table, and yield the unusable rows."""
    for line in text_lines(tree.path(key), key):
        if isinstance(line, LeftOut):
            yield line
            continue
        where = f"{key}:{line[0]}"
        (name, *cells) = line[1].split()
        name = name.removesuffix(".mp4")
        if name in ("", ".", "..") or PurePosixPath(name).name != name:
            yield LeftOut(f"{where} {name[:80]}", "a row that does not begin with a plain file name")
        elif name in rows:
            yield LeftOut(f"{where} {name[:80]}", "a second row for the same video or segment")
        elif table == TIMES_TABLE and not cells:
            yield LeftOut(f"{where} {name[:80]}", "a video without time spans")
        elif not _has_valid_cells(table, cells):
            yield LeftOut(f"{where} {name[:80]}", f"a row with values that are not valid for {table}")
        else:
            rows[name] = where, cells


def _has_valid_cells(table: str, cells: list[str]) -> bool:
    """Return whether the cells after a row's name have the form that ``table`` requires. Time spans are checked later."""
    match table:
        case "crop_wh":
            return len(cells) == 4 and all(cell.isascii() and cell.isdigit() and len(cell) < 6 for cell in cells)
        case "crop_ratio":
            return len(cells) == 1 and re.fullmatch(r"\d{1,3}(\.\d{1,9})?", cells[0], re.ASCII) is not None
        case "resolution":
            return len(cells) == 1 and re.fullmatch(r"\d{1,5}", cells[0], re.ASCII) is not None
        case "video_url":
            return len(cells) == 1
    return True
