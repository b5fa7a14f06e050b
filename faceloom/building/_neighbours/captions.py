"""Gives the samples of a build the captions in the text files beside their videos, on every run.

They are stored like those of ``faceloom captions``.
"""

import json
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._text.captions import SEVERAL_CAPTIONS_NOTE, choose_headings, find_captions, flatten_nested_cells
from faceloom._text.cells import strip_terminal_codes, to_single_line
from faceloom._text.placeholders import strip_placeholders
from faceloom._text.wording import LONG_VIDEO_S, MAYBE_TRANSCRIPT_NOTE, find_caption_problem, is_likely_transcript
from faceloom.building._neighbours.folders import read_small_file
from faceloom.building._neighbours.readings import SidecarReadCache, parse_read_result
from faceloom.building._neighbours.unused import UnusedFiles
from faceloom.building._sources.tables import hash_originals, to_bool_mask
from faceloom.inputs._plain_text import decode_text
from faceloom.managing.captions._by_build import BUILD_SOURCE_PREFIX
from faceloom.managing.captions.store import FROM_FILE, Caption, write_captions
from faceloom.runtime._tasks import map_tasks
from faceloom.runtime.lease import _check_held_leases
from faceloom.shards._contents.clips import ROW_COLUMN, ClipTable
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.photos import PHOTO_RULE
from faceloom.shards._side_tables.captions import CAPTIONS, StoredCaptions, by_clip
from faceloom.shards._side_tables.receipts import COLUMNS, KeptOut, kept_out
from faceloom.shards._side_tables.sources import hash_sources
from faceloom.shards.dataset import DatasetRecord

DatasetSourceKey = tuple[str, str]
"""Dataset and source key."""
CAPTION_FILES_SCHEMA = pa.schema(
    {"source": pa.uint64(), "path": pa.large_string(), "text": pa.large_string(), "photo": pa.bool_()}
)
"""A row for each listed source, by its hash. ``path`` has its caption. For a table, ``text`` is the answer."""

_MOST_KIB = 64
_MOST_JSON_KIB = 1024
_TASKS, _LEAST_VOLUMES = 32, 8
"""Few, because each task reads the record and lists the captions."""
_SOURCES = pa.schema({"source": pa.uint64(), "original": pa.uint64(), "seconds": pa.float64(), "sampled": pa.bool_()})
"""A source, the one that it is a copy of, up to which second it is known, and whether it is a photo or has samples."""
_OF_TIMES = ("start", "begin", "offset", "time")
_NO_FILE = ("", 0.0, None)


@dataclass
class Captioned:
    """Of the ``samples`` that were not replaced, how many have a caption ``from_files``."""

    samples: int = 0
    from_files: int = 0
    of_long_videos: dict[str, None] = field(default_factory=dict)
    """The files that are the caption of a long video."""
    notes: dict[str, str] = field(default_factory=dict)
    """What there is to say about files that are used."""
    of_photos: dict[DatasetSourceKey, Caption | None] = field(default_factory=dict)
    """These are not stored here. A photo is missing if it is not listed, or if its file cannot be read now."""
    refused: dict[str, str] = field(default_factory=dict)
    """The files that are not used, with the reasons."""


def sync_sidecar_captions(dataset: Path, files: pa.Table, unused: UnusedFiles, readings: SidecarReadCache) -> Captioned:
    """Make the captions of the complete ``dataset`` follow the ``files`` of its sources, which are :data:`CAPTION_FILES_SCHEMA`.

    A caption from anywhere else stays, unless the build made it. So does that of a source that is no longer listed, or whose
    file cannot be read now.
    Raises :class:`UserError` if the dataset is damaged, or while another command writes captions.
    """
    done = Captioned()
    with lease_for_writing(dataset, "build", "captions"):
        record = DatasetRecord.load_complete(dataset)
        root = dataset.absolute()
        parts = range(record.manifest.blocks)
        step = VOLUME_BLOCKS * max(_LEAST_VOLUMES, math.ceil(len(parts) / VOLUME_BLOCKS / _TASKS))
        groups = [parts[at : at + step] for at in parts[::step]]
        catalogue_captions(dataset)
        has_files = files["path"].null_count < len(files)
        found = list(_map_groups(partial(_list_sources, root), groups, len(groups))) if has_files else []
        asked = _ask(files, found)
        unread = asked.filter(asked["answer"].is_null()).drop_columns("answer")
        unread = unread.append_column("answer", readings.read_files(unread.select(["path", "seconds"])))
        asked = pa.concat_tables([asked.drop_null(), unread])
        readings.store()
        shares = (asked.filter(pc.is_in(asked["source"], each["source"])) for each in found)
        jobs = zip(groups, shares if found else [asked] * len(groups), strict=True)
        follow = partial(_follow_files, root, np.sort(files["source"]), kept_out(dataset), set(record.restored))
        for some in _map_groups(follow, jobs, len(groups)):
            done.samples += some.samples
            done.from_files += some.from_files
            done.of_long_videos |= some.of_long_videos
            done.of_photos |= some.of_photos
            for path, reason in some.refused.items():
                unused.mark_refused(path, reason)
            for path, note in some.notes.items():
                unused.add_note(path, note)
    return done


def _map_groups(function: Callable[[Any], Any], jobs: Iterable[Any], total: int) -> Iterator[Any]:
    """A single group shows the count of its blocks."""
    return map_tasks(function, jobs, "batch", total) if total > 1 else map(function, jobs)


def _follow_files(
    dataset: Path, listed: NDArray[np.uint64], taken_down: KeptOut, restored: set[str], job: tuple[range, pa.Table]
) -> Captioned:
    """Write the captions of some parts, given the answers about their sources. The ``listed`` sources are sorted."""
    (parts, asked), done = job, Captioned()
    rows = zip(*asked.to_pydict().values(), strict=True)
    answers = {source: (path, seconds, parse_read_result(text)) for source, path, seconds, text in rows}

    def look_up(rows: pa.Table) -> Iterator[tuple[str, float, Caption | None, bool]]:
        """For each row: its file, its source's seconds, the file's caption, and whether it is known what the file says."""
        sources = hash_sources(rows)
        are_listed = listed.searchsorted(sources) < listed.searchsorted(sources, "right")
        for source, is_listed in zip(sources.tolist(), are_listed.tolist(), strict=True):
            path, seconds, answer = answers.get(source, _NO_FILE)
            caption = _take(path, answer, done) if path else None
            yield path, seconds, caption, is_listed and not isinstance(answer, OSError)

    ledgers = ClipTable(dataset, parts).iter_blocks([*COLUMNS, "outcome", "rule", "labels"])
    for (part, ledger), stored in zip(ledgers, StoredCaptions(dataset).read(parts), strict=True):
        if len(photos := ledger.filter(pc.equal(ledger["rule"], PHOTO_RULE))):
            for row, (_, _, caption, is_known) in zip(photos.to_pylist(), look_up(photos), strict=True):
                if is_known:
                    done.of_photos[row["dataset"], row["source_key"]] = get_label_caption(row["labels"]) or caption
        if not answers and (stored is None or FROM_FILE not in stored["caption_from"].unique().to_pylist()):
            done.samples += pc.sum(pc.equal(ledger["outcome"], "kept"), min_count=0).as_py()
            continue
        kept = taken_down.without(ledger.filter(pc.equal(ledger["outcome"], "kept")))
        before = by_clip(stored)
        current = kept["clip_id"].to_pylist()
        now = dict(before)
        # The text file of a restored clip describes the video that has taken its place.
        kept = kept.filter(np.array([clip not in restored for clip in current], bool))
        for clip, labels, (path, seconds, caption, is_known) in zip(
            kept["clip_id"].to_pylist(), kept["labels"].to_pylist(), look_up(kept), strict=True
        ):
            by_build = clip in before and before[clip].source.startswith(BUILD_SOURCE_PREFIX)
            stays = clip in before and before[clip].source != FROM_FILE and not by_build
            other = before[clip] if stays else get_label_caption(labels)
            if path and other:
                now[clip] = other
                if not caption or caption.text != other.text:
                    done.refused.setdefault(path, _outranked(other))
            elif caption:
                now[clip] = caption
                if seconds >= LONG_VIDEO_S:
                    done.of_long_videos[path] = None
            elif is_known and not (other or by_build):
                now.pop(clip, None)
        done.samples += len(current)
        done.from_files += sum(now[clip].source == FROM_FILE for clip in current if clip in now)
        if now != before:
            _check_held_leases()
            write_captions(dataset, part, now)
    return done


def catalogue_captions(dataset: Path) -> None:
    """Bring the catalogue's copy of the captions up to date. The caller holds their lease."""
    Catalogue(dataset).update([CAPTIONS], map_tasks)


def _list_sources(dataset: Path, parts: range) -> pa.Table:
    """The :data:`_SOURCES` of these parts, in their order. A source may have several rows."""
    tables = [_SOURCES.empty_table()]
    columns = ["dataset", "source_key", "duplicate_of", "t0_s", "duration_s", "outcome", "rule"]
    for rows in ClipTable(dataset, parts).iter_batches(columns):
        seconds = pc.add(rows["t0_s"], rows["duration_s"].fill_null(0.0))
        sampled = to_bool_mask(pc.equal(rows["outcome"], "kept")) | to_bool_mask(pc.equal(rows["rule"], PHOTO_RULE))
        own = pa.table([hash_sources(rows), hash_originals(rows), seconds, sampled], _SOURCES)
        each = own.append_column(ROW_COLUMN, rows[ROW_COLUMN]).group_by(["source", "original"], use_threads=False)
        each = each.aggregate([("seconds", "max"), ("sampled", "any"), (ROW_COLUMN, "min")]).sort_by(
            f"{ROW_COLUMN}_min"
        )
        tables.append(pa.table(each.select(["source", "original", "seconds_max", "sampled_any"]).columns, _SOURCES))
    return pa.concat_tables(tables)


def _ask(files: pa.Table, found: Sequence[pa.Table]) -> pa.Table:
    """Each photo and ``source`` with samples, the ``path`` of its file or else its copy's, ``seconds`` and ``answer``."""
    rows = pa.concat_tables([_SOURCES.empty_table(), *found])
    files = files if found else files[:0]
    rows = rows.filter(pc.is_in(rows["source"], files["source"]))
    at, originals = (
        np.asarray(pc.index_in(rows[name], files["source"]).fill_null(-1)) for name in ("source", "original")
    )
    seconds = np.zeros(len(files))
    is_sampled = np.zeros(len(files), bool)
    np.fmax.at(seconds, at, np.asarray(rows["seconds"]))
    is_sampled[at[to_bool_mask(rows["sampled"])]] = True
    has_file = to_bool_mask(files["path"].is_valid())
    givers = np.arange(len(files))
    gives = (originals >= 0) & has_file[at] & ~has_file[originals]
    takers, first = np.unique(originals[gives], return_index=True)
    givers[takers] = at[gives][first]
    asked = is_sampled & has_file[givers]
    given = files.take(givers[asked])
    columns = files["source"].filter(asked), given["path"], seconds[asked], given["text"]
    return pa.table(list(columns), names=["source", "path", "seconds", "answer"])


def read_caption(path: str, video_s: float, *, by_form: bool = True) -> tuple[str | None, str | None]:
    """The caption in a file and a note on it, or None and why there is none. Raises ``OSError``."""
    most = _MOST_JSON_KIB if is_json(path) else _MOST_KIB
    if (data := read_small_file(path, most << 10)) is None:
        return None, f"it has more than {most} KiB, far too much for a caption; shorten it"
    try:
        text, note = _parse_json(decode_text(data), by_form=by_form) if is_json(path) else (decode_text(data), None)
    except (json.JSONDecodeError, RecursionError):
        return None, "it is not valid JSON; fix it"
    except ValueError as error:
        return None, str(error)
    if text is None:
        return None, note
    text = strip_placeholders(strip_terminal_codes(text) if by_form else text)
    if reason := find_caption_problem(text, video_s, by_form=by_form):
        return None, reason
    line = to_single_line(text)
    return line, MAYBE_TRANSCRIPT_NOTE if is_likely_transcript(line) else note


def is_json(path: str) -> bool:
    """By its name."""
    return path[-5:].lower() == ".json"


def _parse_json(text: str, *, by_form: bool) -> tuple[str | None, str | None]:
    document = json.loads(text)
    if isinstance(document, list) and len(document) == 1:
        (document,) = document
    cells = {"text": document} if isinstance(document, str) else document if isinstance(document, dict) else {}
    cells = flatten_nested_cells(cells)
    chosen, others = choose_headings([*cells], [cells], by_form=by_form)
    if timed := [each for each in chosen if _is_timed(cells[each])]:
        chosen = [each for each in chosen if each not in timed]
        if not find_captions(cells, chosen):
            return None, f"{timed[0]!r} has times, like subtitles; give one caption for the whole video"
        others = [each for each in others if each != chosen[0]]
    note = f"{others[0]!r} is not taken for the caption; if it is, call it caption" if others else None
    if texts := find_captions(cells, chosen, by_form=by_form):
        return texts[0], SEVERAL_CAPTIONS_NOTE if texts[1:] else note
    if "url" in cells and "status" in cells:  # video2dataset's, which has given the address
        return None, note
    return None, note or "it has no caption under a key such as caption, prompt or text"


def _is_timed(cell: object) -> bool:
    """Whether it lists texts for parts of the video. Subtitles are called captions, too."""
    items = cell if isinstance(cell, list) else []
    return sum(isinstance(each, dict) and any(key.lower().startswith(_OF_TIMES) for key in each) for each in items) > 1


def _take(path: str, answer: Any, done: Captioned) -> Caption | None:
    """The caption in an answer of :func:`read_caption`. ``done`` learns the rest."""
    text, reason = (None, f"it cannot be read ({answer.strerror}); fix that") if isinstance(answer, OSError) else answer
    if reason:
        (done.refused if text is None else done.notes).setdefault(path, reason)
    return None if text is None else Caption(text, FROM_FILE)


def get_label_caption(labels: str | None) -> Caption | None:
    """The caption in the user's list of clips, however its heading is capitalised."""
    if not labels:
        return None
    cells = json.loads(labels)
    texts = (
        to_single_line(text) for name, text in cells.items() if name.lower() == "caption" and isinstance(text, str)
    )
    return next((Caption(text, "label") for text in texts if text), None)


def _outranked(other: Caption) -> str:
    if other.source in ("label", "table"):
        return "your table has a caption, which wins; change it there"
    return "`faceloom captions` has given a caption, which stays; change it with its --table and --replace"
