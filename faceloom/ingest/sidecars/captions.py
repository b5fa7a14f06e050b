"""Keep the captions of a dataset's samples in sync with the sidecar files next to their videos.

With ``beside.captions``, every run of a build does this. The captions are stored like those of ``faceloom captions``.

An *answer* is the result of :func:`read_caption` for one file, which is cached as JSON.

A stored caption has a ``source`` in another sense, which says who wrote it: a sidecar file (:data:`FROM_FILE`), the
user's list of videos (``label``), the build itself (:data:`BUILD_SOURCE_PREFIX`), or ``faceloom captions``. A ledger
row with the outcome ``kept`` is a sample. A photo gives no sample, and its row has the rule :data:`PHOTO_RULE` if it
shows a face.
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

from faceloom.arrow.flags import to_numpy_mask
from faceloom.ingest.changes.tables import hash_originals
from faceloom.ingest.sidecars.folders import read_small_file
from faceloom.ingest.sidecars.readings import SidecarReadCache, parse_read_result
from faceloom.ingest.sidecars.unused_files import UnusedFiles
from faceloom.runtime.jobs.lease import check_held_leases
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue
from faceloom.shards.contents.ledger_table import ROW_COLUMN, LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.photos import PHOTO_RULE
from faceloom.shards.side_tables.caption_origins import BUILD_SOURCE_PREFIX
from faceloom.shards.side_tables.captions import CAPTIONS, FROM_FILE, Caption, StoredCaptions, by_clip, write_captions
from faceloom.shards.side_tables.receipts import COLUMNS, TakedownKeys, read_takedown_keys
from faceloom.shards.side_tables.sources import hash_sources
from faceloom.text.caption_checks import LONG_VIDEO_S, find_caption_problem, is_speech
from faceloom.text.captions import SEVERAL_CAPTIONS_NOTE, choose_headings, find_captions, flatten_nested_cells
from faceloom.text.cells import strip_terminal_codes, to_single_line
from faceloom.text.encoding import decode_text, detect_encoding
from faceloom.text.placeholders import strip_placeholders
from faceloom.text.subtitles import repeats_subtitles

DatasetSourceKey = tuple[str, str]
"""Identifies a source by the manifest's ``dataset`` and ``source_key``."""
CAPTION_FILES_SCHEMA = pa.schema(
    {
        "source": pa.uint64(),
        "path": pa.large_string(),
        "text": pa.large_string(),
        "subtitles": pa.large_string(),
        "photo": pa.bool_(),
    }
)
"""One row per listed source, which says where its caption is.

``source`` is the source's hash, and ``path`` is the file with its caption, or null. If that file is a table, ``text``
holds the answer as JSON, so that the file is not read again. ``subtitles`` is the argument of that name of
:func:`read_caption`. ``photo`` says whether the source is a photo.
"""

_MAX_TEXT_KIB = 64
_MAX_JSON_KIB = 1024
_MAX_SUBTITLE_MIB = 8
_DECLARED_SUFFIX = ".caption.txt"
"""The ending with which a user says that a file is a caption, whatever it reads like."""
_DECLARING_ADVICE = f"if it is a caption, name it NAME{_DECLARED_SUFFIX}"
_MAX_TASKS = 32
"""The blocks are divided among few tasks, because each task reads the dataset's record and lists the captions."""
_MIN_VOLUMES_PER_TASK = 8
"""The smallest group of blocks that a task gets, in volumes of the catalogue. Only the last group may be smaller."""
_SOURCES_SCHEMA = pa.schema(
    {"source": pa.uint64(), "original": pa.uint64(), "seconds": pa.float64(), "sampled": pa.bool_()}
)
"""What the ledger says about a source.

The columns are its hash, the hash of the source that it duplicates, the latest second that its rows reach, and whether
it has samples or is a photo.
"""
_TIME_KEY_PREFIXES = ("start", "begin", "offset", "time")
_NO_FILE = ("", 0.0, None)
"""The ``(path, seconds, answer)`` of a source that has no caption file."""


@dataclass
class SidecarSyncResult:
    """The result of :func:`sync_sidecar_captions`.

    Attributes:
        samples: The number of samples that have not been replaced.
        from_files: How many of them have a caption from a sidecar file.
    """

    samples: int = 0
    from_files: int = 0
    of_long_videos: dict[str, None] = field(default_factory=dict)
    """The paths of the files that caption a long video, as an ordered set."""
    notes: dict[str, str] = field(default_factory=dict)
    """A note for the user by path, for files that are used."""
    of_photos: dict[DatasetSourceKey, Caption | None] = field(default_factory=dict)
    """The caption of each photo, or None if it has none. These captions are only returned, not stored.

    A photo is absent if it is not listed, or if its caption file cannot be read at present.
    """
    refused: dict[str, str] = field(default_factory=dict)
    """The reason by path, for files that are not used."""


def sync_sidecar_captions(
    dataset: Path, files: pa.Table, unused: UnusedFiles, readings: SidecarReadCache
) -> SidecarSyncResult:
    """Add, change and remove the captions of a complete dataset so that they match the sidecar files.

    Captions from ``faceloom captions`` and from an entry's labels outrank the file, which outranks a generated caption.
    A source keeps its caption if it is no longer listed, or if its file cannot be read at present.

    Args:
        files: The caption file of each listed source, in :data:`CAPTION_FILES_SCHEMA`.
        unused: Receives the refused files and the notes.
        readings: Reads the files with :func:`read_caption`, and caches the answers.

    Raises:
        UserError: If the dataset is damaged, or another command is writing captions.
    """
    result = SidecarSyncResult()
    with lease_for_writing(dataset, "build", "captions"):
        record = DatasetRecord.load_complete(dataset)
        root = dataset.absolute()
        blocks = range(record.manifest.blocks)

        # Divide the blocks into at most `_MAX_TASKS` groups of whole volumes.
        blocks_per_group = VOLUME_BLOCKS * max(
            _MIN_VOLUMES_PER_TASK, math.ceil(len(blocks) / VOLUME_BLOCKS / _MAX_TASKS)
        )
        block_groups = [blocks[start : start + blocks_per_group] for start in blocks[::blocks_per_group]]
        catalogue_captions(dataset)

        # Read the files that are needed. Captions from tables already have their answers.
        has_files = files["path"].null_count < len(files)
        source_tables = (
            list(_map_groups(partial(_list_sources, root), block_groups, len(block_groups))) if has_files else []
        )
        answers = _match_sources_to_files(files, source_tables)
        unread = answers.filter(answers["answer"].is_null()).drop_columns("answer")
        unread = unread.append_column("answer", readings.read_files(unread.select(["path", "seconds", "subtitles"])))
        answers = pa.concat_tables([answers.drop_null(), unread]).drop_columns("subtitles")
        readings.store()

        # Update each group of blocks, passing it the answers for its own sources.
        answers_by_group = (answers.filter(pc.is_in(answers["source"], sources["source"])) for sources in source_tables)
        jobs = zip(block_groups, answers_by_group if source_tables else [answers] * len(block_groups), strict=True)
        sync_group = partial(
            _sync_block_group, root, np.sort(files["source"]), read_takedown_keys(dataset), set(record.restored)
        )
        for group_result in _map_groups(sync_group, jobs, len(block_groups)):
            result.samples += group_result.samples
            result.from_files += group_result.from_files
            result.of_long_videos |= group_result.of_long_videos
            result.of_photos |= group_result.of_photos
            result.refused |= group_result.refused
            for path, reason in group_result.refused.items():
                unused.mark_refused(path, reason)
            for path, note in group_result.notes.items():
                unused.add_note(path, note)
    return result


def _map_groups(function: Callable[[Any], Any], jobs: Iterable[Any], total: int) -> Iterator[Any]:
    """Apply a function to the job of each group of blocks, in tasks if there are several groups.

    A single group runs directly, so that the progress display counts its blocks instead.
    """
    return map_tasks(function, jobs, "batch", total) if total > 1 else map(function, jobs)


def _sync_block_group(
    dataset: Path,
    listed_sources: NDArray[np.uint64],
    taken_down: TakedownKeys,
    restored_clip_ids: set[str],
    job: tuple[range, pa.Table],
) -> SidecarSyncResult:
    """Update the stored captions of a group of blocks, rewriting only those whose captions change.

    Args:
        listed_sources: The sorted hashes of the sources that are currently listed.
        taken_down: The footage that takedowns have removed. Its samples are skipped.
        restored_clip_ids: The samples that were replaced and now count again. Their captions are left alone.
        job: The blocks, and the rows of :func:`_match_sources_to_files` for their sources, with the answers filled in.
    """
    blocks, answer_table = job
    result = SidecarSyncResult()
    rows = zip(*answer_table.to_pydict().values(), strict=True)
    answers = {source: (path, seconds, parse_read_result(text)) for source, path, seconds, text in rows}

    def look_up(rows: pa.Table) -> Iterator[tuple[str, float, Caption | None, bool]]:
        """Yield ``(path, source seconds, caption, is_known)`` for each ledger row.

        ``is_known`` is False if the source is not listed or its file is unreadable, so a missing caption means nothing.
        """
        sources = hash_sources(rows)

        # A hash is in the sorted array if its left and right insertion points differ.
        are_listed = listed_sources.searchsorted(sources) < listed_sources.searchsorted(sources, "right")
        for source, is_listed in zip(sources.tolist(), are_listed.tolist(), strict=True):
            path, seconds, answer = answers.get(source, _NO_FILE)
            caption = unpack_answer(path, answer, result) if path else None
            yield path, seconds, caption, is_listed and not isinstance(answer, OSError)

    ledgers = LedgerTable(dataset, blocks).iter_blocks([*COLUMNS, "outcome", "rule", "labels"])
    for (block, ledger), stored_captions in zip(ledgers, StoredCaptions(dataset).read(blocks), strict=True):
        if len(photo_rows := ledger.filter(pc.equal(ledger["rule"], PHOTO_RULE))):
            for row, (_, _, caption, is_known) in zip(photo_rows.to_pylist(), look_up(photo_rows), strict=True):
                if is_known:
                    result.of_photos[row["dataset"], row["source_key"]] = get_label_caption(row["labels"]) or caption

        # If there is no file caption to add or remove, only count the samples.
        if not answers and (
            stored_captions is None or FROM_FILE not in stored_captions["caption_from"].unique().to_pylist()
        ):
            result.samples += pc.sum(pc.equal(ledger["outcome"], "kept"), min_count=0).as_py()
            continue

        sample_rows = taken_down.without(ledger.filter(pc.equal(ledger["outcome"], "kept")))
        old_captions = by_clip(stored_captions)
        clip_ids = sample_rows["clip_id"].to_pylist()
        new_captions = dict(old_captions)
        # The text file of a restored sample describes the video that has taken its place.
        sample_rows = sample_rows.filter(np.array([clip_id not in restored_clip_ids for clip_id in clip_ids], bool))
        for clip_id, labels, (path, seconds, caption, is_known) in zip(
            sample_rows["clip_id"].to_pylist(), sample_rows["labels"].to_pylist(), look_up(sample_rows), strict=True
        ):
            # A caption from `faceloom captions` wins, then the user's label, then the file, and last a generated one.
            is_generated = clip_id in old_captions and old_captions[clip_id].source.startswith(BUILD_SOURCE_PREFIX)
            is_protected = clip_id in old_captions and old_captions[clip_id].source != FROM_FILE and not is_generated
            winning_caption = old_captions[clip_id] if is_protected else get_label_caption(labels)

            # If the file is outranked, report it, unless it says the same. Otherwise use its caption. If it is known to
            # have none, remove what an earlier file gave.
            if path and winning_caption:
                new_captions[clip_id] = winning_caption
                if not caption or caption.text != winning_caption.text:
                    result.refused.setdefault(path, _explain_outranked(winning_caption))
            elif caption:
                new_captions[clip_id] = caption
                if seconds >= LONG_VIDEO_S:
                    result.of_long_videos[path] = None
            elif is_known and not (winning_caption or is_generated):
                new_captions.pop(clip_id, None)

        result.samples += len(clip_ids)
        result.from_files += sum(
            new_captions[clip_id].source == FROM_FILE for clip_id in clip_ids if clip_id in new_captions
        )
        if new_captions != old_captions:
            check_held_leases()
            write_captions(dataset, block, new_captions)
    return result


def catalogue_captions(dataset: Path) -> None:
    """Update the catalogue's copy of the captions. The caller must hold the lease on the captions."""
    Catalogue(dataset).update([CAPTIONS], map_tasks)


def _list_sources(dataset: Path, blocks: range) -> pa.Table:
    """Return the sources of some blocks in ledger order, in :data:`_SOURCES_SCHEMA`. A source may have several rows."""
    tables = [_SOURCES_SCHEMA.empty_table()]
    columns = ["dataset", "source_key", "duplicate_of", "t0_s", "duration_s", "outcome", "rule"]
    for rows in LedgerTable(dataset, blocks).iter_batches(columns):
        end_s = pc.add(rows["t0_s"], rows["duration_s"].fill_null(0.0))
        is_sampled = to_numpy_mask(pc.equal(rows["outcome"], "kept")) | to_numpy_mask(
            pc.equal(rows["rule"], PHOTO_RULE)
        )
        row_sources = pa.table([hash_sources(rows), hash_originals(rows), end_s, is_sampled], _SOURCES_SCHEMA)

        # Merge the rows of each source within this batch. `ROW_COLUMN` is the position in the ledger, and restores the
        # order after grouping.
        by_source = row_sources.append_column(ROW_COLUMN, rows[ROW_COLUMN]).group_by(
            ["source", "original"], use_threads=False
        )
        by_source = by_source.aggregate([("seconds", "max"), ("sampled", "any"), (ROW_COLUMN, "min")]).sort_by(
            f"{ROW_COLUMN}_min"
        )
        tables.append(
            pa.table(by_source.select(["source", "original", "seconds_max", "sampled_any"]).columns, _SOURCES_SCHEMA)
        )
    return pa.concat_tables(tables)


def _match_sources_to_files(files: pa.Table, source_tables: Sequence[pa.Table]) -> pa.Table:
    """Pair each photo, and each source with samples, with its caption file. Sources without a file are omitted.

    A source that has no file of its own takes that of its first duplicate with a file.

    Args:
        files: The listed sources, in :data:`CAPTION_FILES_SCHEMA`.
        source_tables: The results of :func:`_list_sources`.

    Returns:
        A table of ``source``, ``path``, the source's ``seconds``, ``subtitles`` and ``answer``, which is null if the
        file must be read.
    """
    rows = pa.concat_tables([_SOURCES_SCHEMA.empty_table(), *source_tables])
    files = files if source_tables else files[:0]
    rows = rows.filter(pc.is_in(rows["source"], files["source"]))

    # For each ledger row, find its source in `files`, and also the source that it duplicates, or -1. Then collect the
    # latest second of each listed source, and whether it needs a caption.
    file_indices, original_indices = (
        np.asarray(pc.index_in(rows[name], files["source"]).fill_null(-1)) for name in ("source", "original")
    )
    seconds = np.zeros(len(files))
    is_sampled = np.zeros(len(files), bool)
    np.fmax.at(seconds, file_indices, np.asarray(rows["seconds"]))
    is_sampled[file_indices[to_numpy_mask(rows["sampled"])]] = True

    # Source i takes the file in row `donor_indices[i]` of `files`.
    has_file = to_numpy_mask(files["path"].is_valid())
    donor_indices = np.arange(len(files))
    can_donate = (original_indices >= 0) & has_file[file_indices] & ~has_file[original_indices]
    recipient_indices, first_donors = np.unique(original_indices[can_donate], return_index=True)
    donor_indices[recipient_indices] = file_indices[can_donate][first_donors]

    is_needed = is_sampled & has_file[donor_indices]
    donor_files = files.take(donor_indices[is_needed])
    return pa.table(
        {
            "source": files["source"].filter(is_needed),
            "path": donor_files["path"],
            "seconds": seconds[is_needed],
            "subtitles": donor_files["subtitles"],
            "answer": donor_files["text"],
        }
    )


def read_caption(path: str, video_s: float, subtitles: str = "") -> tuple[str | None, str | None]:
    """Read and check the caption in a text or JSON file.

    Args:
        video_s: The duration of the video. A long video allows fewer words.
        subtitles: A JSON object whose keys are the paths of the video's subtitle files, or "" if it has none. The
            values are the files' versions, so that a cached answer is not used once they change.

    Returns:
        ``(caption, note)`` with the caption on one line and an optional note for the user, or ``(None, reason)``. The
        reason is None for a video2dataset file that simply has no caption.

    Raises:
        OSError: If the file or the subtitles cannot be read.
    """
    max_kib = _MAX_JSON_KIB if is_json(path) else _MAX_TEXT_KIB
    if (data := read_small_file(path, max_kib << 10)) is None:
        return None, f"it is larger than {max_kib} KiB, which is too long for a caption; shorten it"
    try:
        text, note = _extract_json_caption(decode_text(data)) if is_json(path) else (decode_text(data), None)
    except json.JSONDecodeError, RecursionError:
        return None, "it is not valid JSON; fix it"
    except ValueError as error:
        return None, str(error)
    if text is None:
        return None, note
    text = strip_placeholders(strip_terminal_codes(text))
    line = to_single_line(text)
    if reason := find_caption_problem(text, video_s, is_declared=True):
        return None, reason
    if is_declared_caption(path):
        return line, note

    if reason := find_caption_problem(text, video_s):
        return None, f"{reason} or, {_DECLARING_ADVICE}"

    # The keys of a JSON file have already told captions from speech, as the headings of a table do.
    if not is_json(path) and is_speech(line):
        return None, f"it reads like speech, so it seems to be a transcript; {_DECLARING_ADVICE}"
    if any(repeats_subtitles(line, _read_subtitles(file)) for file in json.loads(subtitles or "{}")):
        return None, f"it repeats the video's subtitles, so it is a transcript; {_DECLARING_ADVICE}"
    return line, note


def _read_subtitles(path: str) -> str:
    """Return the text of a subtitle file, or "" if it is huge. It is only compared, so invalid bytes are tolerated."""
    try:
        data = read_small_file(path, _MAX_SUBTITLE_MIB << 20) or b""
    except OSError as error:
        raise OSError(error.errno, f"the subtitles beside it: {error.strerror}") from None
    return data.decode(detect_encoding(data), "replace")


def is_declared_caption(path: str) -> bool:
    """Return whether a file is called ``NAME.caption.txt``, which says that it is a caption."""
    return path.lower().endswith(_DECLARED_SUFFIX)


def is_json(path: str) -> bool:
    """Return whether a path ends in ``.json``, in any letter case."""
    return path[-5:].lower() == ".json"


def _extract_json_caption(text: str) -> tuple[str | None, str | None]:
    """Return ``(caption, note)`` from the text of a JSON file, or ``(None, reason)``. The note or reason may be None."""
    document = json.loads(text)

    # Treat the document as one row of a table, so that its keys can be judged like column headings. `caption_keys` are
    # those to use, best first, and `alternative_keys` are others that may also hold a caption.
    if isinstance(document, list) and len(document) == 1:
        (document,) = document
    cells = {"text": document} if isinstance(document, str) else document if isinstance(document, dict) else {}
    cells = flatten_nested_cells(cells)
    caption_keys, alternative_keys = choose_headings([*cells], [cells])
    if timed_keys := [key for key in caption_keys if _is_timed(cells[key])]:
        caption_keys = [key for key in caption_keys if key not in timed_keys]
        if not find_captions(cells, caption_keys):
            return None, f"{timed_keys[0]!r} has timestamps, like subtitles; provide one caption for the whole video"
        alternative_keys = [key for key in alternative_keys if key != caption_keys[0]]
    note = (
        f"the key {alternative_keys[0]!r} was not used as the caption; to use it, rename it to caption"
        if alternative_keys
        else None
    )
    if texts := find_captions(cells, caption_keys):
        return texts[0], SEVERAL_CAPTIONS_NOTE if texts[1:] else note
    # video2dataset's file has already supplied the download address, so its lack of a caption is not reported.
    if "url" in cells and "status" in cells:
        return None, note
    return None, note or "it has no caption under a key such as caption, prompt or text"


def _is_timed(cell: object) -> bool:
    """Return whether a JSON value lists texts for several time spans. Subtitles are often stored under "captions" too."""
    items = cell if isinstance(cell, list) else []
    return (
        sum(
            isinstance(item, dict) and any(key.lower().startswith(_TIME_KEY_PREFIXES) for key in item) for item in items
        )
        > 1
    )


def unpack_answer(path: str, answer: Any, result: SidecarSyncResult) -> Caption | None:
    """Return the caption in an answer or None, and record any note or refusal in ``result``.

    Args:
        answer: What :func:`read_caption` returned, or the ``OSError`` that it raised.
    """
    text, reason = (None, f"it cannot be read ({answer.strerror})") if isinstance(answer, OSError) else answer
    if reason:
        (result.refused if text is None else result.notes).setdefault(path, reason)
    return None if text is None else Caption(text, FROM_FILE)


def get_label_caption(labels: str | None) -> Caption | None:
    """Return the caption among an entry's JSON labels, or None. The key may have any letter case."""
    if not labels:
        return None
    cells = json.loads(labels)
    texts = (
        to_single_line(text) for name, text in cells.items() if name.lower() == "caption" and isinstance(text, str)
    )
    return next((Caption(text, "label") for text in texts if text), None)


def _explain_outranked(winning_caption: Caption) -> str:
    """Return the message for a file that is not used because another caption takes precedence."""
    # "label" is the user's list of videos, and "table" a table that was passed to `faceloom captions`.
    if winning_caption.source in ("label", "table"):
        return "the caption in your table takes precedence; change it there"
    return "a caption from `faceloom captions` takes precedence; change it with that command's --table and --replace"
