"""HDTF: tables of time spans in YouTube videos, and the videos that were downloaded with them.

The tables are in https://github.com/MRzzm/HDTF, ``HDTF_dataset``. Each line of ``annotion_time`` (sic) has a video and its
spans, ``Radio11.mp4 00:30-01:00 01:30-02:30``; clip ``Radio11_1`` is the second of them. ``crop_wh`` has x, width, y and
height of the authors' own crop. It is kept as a label, and we choose our own crop. Fifteen clips have no entry there, and the
download script https://github.com/universome/HDTF does not count those. Each is the last of its video, so the script's
``RD_Radio11_001`` is clip ``Radio11_1`` all the same.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from urllib.parse import parse_qs, urlsplit

from faceloom.curation.manifest.adapters.annotations import text_lines
from faceloom.curation.manifest.adapters.entries import Entry, Ignored, LeftOut, Notice
from faceloom.curation.manifest.adapters.table import HDTF
from faceloom.curation.manifest.adapters.tree import YOUTUBE_NAME, Tree, read_tree
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location

_SUBSETS = ("RD", "WDA", "WRA")
_TIMES_TABLE = "annotion_time"
_TABLES = (_TIMES_TABLE, "video_url", "crop_wh", "crop_ratio", "resolution")
_TABLE_NAME_PATTERN = re.compile(rf"({'|'.join(_SUBSETS)})_({'|'.join(_TABLES)})\.txt")
_SPAN = re.compile(r"(\d{1,3}):([0-5]\d)-(\d{1,3}):([0-5]\d)", re.ASCII)
_CUT = re.compile(r"(.+)_(\d{1,3})", re.ASCII | re.DOTALL)

_NOT_ON_DISK = "a clip whose video is not on disk"
_BAD_SPAN = "a time span that is not MM:SS-MM:SS with the end after the start"
_TWICE = "a time span that is listed twice for its video, perhaps under another name of it"
_RAW_INSTEAD = "cut from a video that is on disk as a whole; the clip is taken from there, uncropped"


@dataclass
class _Subset:
    """The tables of one subset, with rows by the name of their video or clip, without ``.mp4``."""

    name: str
    rows: dict[str, dict[str, tuple[str, list[str]]]] = field(default_factory=dict)
    """Table → name → where the row is, and its cells."""

    def cells(self, table: str, name: str) -> list[str] | None:
        """The cells of a row after its name; None if there is no such row."""
        row = self.rows.get(table, {}).get(name)
        return row[1] if row else None

    def count_clips(self, video: str) -> int:
        """How many clips the video has according to ``annotion_time``."""
        return len(self.cells(_TIMES_TABLE, video) or ())


@dataclass(frozen=True)
class _Role:
    """What a file is, according to its name: a whole video, or one that was cut to clip ``index``."""

    subset: str
    video: str
    index: int | None


@dataclass
class _Footage:
    """What the tables say of the videos themselves, which may have several names."""

    videos: defaultdict[str, list[_Role]]
    """YouTube id → the videos of that id."""
    people: dict[str, str]
    """Another name of the same person → the one that is used."""
    listed: defaultdict[str, list[tuple[float, float]]] = field(default_factory=lambda: defaultdict(list))
    """YouTube id, or name of a video without one → its spans that are clips so far, in seconds."""
    overlapping: list[str] = field(default_factory=list)
    """The clips that share seconds with another one of their video."""


def entries(root: AnyPath) -> Iterator[Entry]:
    """One clip per span, from the whole video if it is on disk, else from the file that was cut to the span.

    Keys are ``RD_Radio11`` for a span of the whole video, and ``RD_Radio11_0`` for a file that was cut to it. The person is
    the name of the video without its trailing digits, but for the subset RD, whose videos are numbered and not named after
    their speakers. Raises :class:`UserError` if there is no table of spans, or if there are two different ones.
    """
    root = location(root)
    tree = read_tree(root, lambda name: name.endswith(".txt"))
    yield from tree.passed_over
    subsets: dict[str, _Subset] = {}
    yield from _read_tables(tree, subsets)
    footage = _footage(subsets)
    files: dict[_Role, str] = {}
    for key in tree.videos:
        role = _role(key, subsets, footage.videos)
        if isinstance(role, str):
            yield LeftOut(key, role)
        elif role in files:
            yield LeftOut(key, "another file has the name of the same video or clip")
        else:
            files[role] = key
    for subset in subsets.values():
        for video, (where, spans) in subset.rows[_TIMES_TABLE].items():
            yield from _clips(tree, files, footage, subset, video, where, spans)
        for video, (where, _) in subset.rows.get("video_url", {}).items():
            if video not in subset.rows[_TIMES_TABLE]:
                yield LeftOut(f"{where} {video}", "a video without time spans")
    if footage.overlapping:
        named = ", ".join(footage.overlapping[:3]) + (", …" if len(footage.overlapping) > 3 else "")
        yield Notice(f"time spans that overlap another one of their video, so that both show the same seconds: {named}")


def _footage(subsets: Mapping[str, _Subset]) -> _Footage:
    """Videos of one YouTube id are one video, and so the persons that they are named after are one person."""
    videos: defaultdict[str, list[_Role]] = defaultdict(list)
    for subset in subsets.values():
        for video in subset.rows[_TIMES_TABLE]:
            if youtube := _youtube_id(subset.cells("video_url", video)):
                videos[youtube].append(_Role(subset.name, video, None))
    people: dict[str, str] = {}
    for roles in videos.values():
        names = sorted({person for role in roles if (person := _person(role.subset, role.video))})
        people.update((name, names[0]) for name in names[1:])
    return _Footage(videos, people)


def _person(subset: str, video: str) -> str | None:
    return None if subset == "RD" else video.rstrip("0123456789") or None


def _clips(
    tree: Tree,
    files: Mapping[_Role, str],
    footage: _Footage,
    subset: _Subset,
    video: str,
    where: str,
    spans: list[str],
) -> Iterator[Entry]:
    """Every span of a video, and every file of it, is either a clip or left out."""
    whole = files.get(_Role(subset.name, video, None))
    listed = footage.listed[_youtube_id(subset.cells("video_url", video)) or f"{subset.name}_{video}"]
    before = len(listed)
    for index, text in enumerate(spans):
        cut = files.get(_Role(subset.name, video, index))
        span = _seconds(text)
        row = f"{where} {video}_{index} {text[:80]}"
        if span is None or span in listed:
            yield LeftOut(row, _BAD_SPAN if span is None else _TWICE)
            if cut is not None:
                yield LeftOut(cut, "its time span cannot be read, or is listed already")
            continue
        if whole is None and cut is None:
            yield LeftOut(row, _NOT_ON_DISK)
            continue
        if any(span[0] < stop and start < span[1] for start, stop in listed):
            footage.overlapping.append(row)
        listed.append(span)
        if whole is not None:
            yield _clip(tree, footage, subset, video, index, whole, span)
            if cut is not None:
                yield LeftOut(cut, _RAW_INSTEAD)
        elif cut is not None:
            yield _clip(tree, footage, subset, video, index, cut, None)
    if whole is not None and len(listed) == before:
        yield LeftOut(whole, "no time span of the video can be read, or all are listed already")


def _clip(
    tree: Tree,
    footage: _Footage,
    subset: _Subset,
    video: str,
    index: int,
    key: str,
    span: tuple[float, float] | None,
) -> Clip:
    """Clip ``index`` of a video: ``span`` of the whole video, or all of a file that was cut to it."""
    name = f"{video}_{index}"
    crop = subset.cells("crop_wh", name)
    ratio = subset.cells("crop_ratio", name)
    resolution = subset.cells("resolution", video)
    t0_s, t1_s = span or (0.0, None)
    person = _person(subset.name, video)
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
            youtube=_youtube_id(subset.cells("video_url", video)),
            crop_xwyh=[int(cell) for cell in crop] if crop else None,
            crop_ratio=float(ratio[0]) if ratio else None,
            resolution=int(resolution[0]) if resolution else None,
        ),
    )


def _role(key: str, subsets: Mapping[str, _Subset], videos: Mapping[str, Sequence[_Role]]) -> _Role | str:
    """What the file is, or why that is unclear. ``videos`` has the videos of each YouTube id."""
    path = PurePosixPath(key)
    prefix, _, rest = path.stem.partition("_")
    if prefix in subsets:
        possible = {prefix: rest}
    else:
        parents = [part for part in path.parts[:-1] if part in subsets]
        possible = dict.fromkeys(parents[-1:] or subsets, path.stem)
    roles: list[_Role] = []
    reason = "no video with time spans has its name or YouTube id"
    for name, stem in possible.items():
        subset = subsets[name]
        if subset.count_clips(stem):
            roles.append(_Role(name, stem, None))
        cut = _CUT.fullmatch(stem)
        if cut and subset.count_clips(cut[1]):
            if int(cut[2]) < subset.count_clips(cut[1]):
                roles.append(_Role(name, cut[1], int(cut[2])))
            else:
                reason = "its video has fewer clips in annotion_time"
    youtube = YOUTUBE_NAME.fullmatch(path.stem)
    if not roles and youtube:
        roles.extend(videos.get(youtube[1], ())[:1])
    if len(roles) == 1:
        return roles[0]
    return "its name fits several videos; move it into a folder named RD, WDA or WRA" if roles else reason


def _seconds(text: str) -> tuple[float, float] | None:
    """``01:30-02:30`` as (90, 150)."""
    match = _SPAN.fullmatch(text)
    if match is None:
        return None
    start, stop = (60.0 * int(match[i]) + int(match[i + 1]) for i in (1, 3))
    return (start, stop) if start < stop else None


def _youtube_id(url: list[str] | None) -> str | None:
    try:
        return parse_qs(urlsplit(url[0]).query)["v"][0] if url else None
    except (ValueError, KeyError):
        return None


def _read_tables(tree: Tree, subsets: dict[str, _Subset]) -> Iterator[Entry]:
    """Fill ``subsets`` with the subsets that have spans."""
    tables: dict[tuple[str, str], str] = {}
    for key in tree.annotations:
        match = _TABLE_NAME_PATTERN.fullmatch(PurePosixPath(key).name)
        if match is None:
            yield Ignored(".txt")
            continue
        table = match[1], match[2]
        if table not in tables:
            tables[table] = key
        elif _cells(tree, key) == _cells(tree, tables[table]):
            yield Ignored(".txt")  # both repositories have the tables
        else:
            raise UserError(f"{tree.root} holds two versions, {tables[table]} and {key}; keep only the right one")
    for name in _SUBSETS:
        missing = [kind for kind in _TABLES if (name, kind) not in tables]
        if missing:
            listed = ", ".join(f"{name}_{kind}.txt" for kind in missing)
            what = "its clips cannot be listed" if _TIMES_TABLE in missing else "their labels are missing"
            yield Notice(f"not in {tree.root}: {listed}; {what}; get them from {HDTF.origin.partition(';')[0]}")
        if _TIMES_TABLE in missing:
            continue
        subset = subsets[name] = _Subset(name)
        for kind in _TABLES:
            if kind not in missing:
                rows = subset.rows[kind] = {}
                yield from _read_table(tree, tables[name, kind], kind, rows)
    if not subsets:
        raise UserError(f"no table of time spans below {tree.root}; expected: {HDTF.layout}")


def _cells(tree: Tree, key: str) -> list[LeftOut | list[str]]:
    """The rows of a table, whatever their spaces and line ends."""
    return [line if isinstance(line, LeftOut) else line[1].split() for line in text_lines(tree.path(key), "")]


def _read_table(tree: Tree, key: str, table: str, rows: dict[str, tuple[str, list[str]]]) -> Iterator[LeftOut]:
    """Fill ``rows``. Rows that cannot be used are left out."""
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
            yield LeftOut(f"{where} {name[:80]}", "a row for a video or clip that its table already has")
        elif table == _TIMES_TABLE and not cells:
            yield LeftOut(f"{where} {name[:80]}", "a video without time spans")
        elif not _is_sound(table, cells):
            yield LeftOut(f"{where} {name[:80]}", f"a row with values that {table} cannot have")
        else:
            rows[name] = where, cells


def _is_sound(table: str, cells: list[str]) -> bool:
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
