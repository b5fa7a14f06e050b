"""Gives the samples of a build the captions in the text files beside their videos, on every run.

They are stored like those of ``faceloom captions``.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._neighbours.folders import read_small
from faceloom.building._neighbours.readings import Readings
from faceloom.building._neighbours.unused import Unused
from faceloom.building._neighbours.wording import LONG_S, no_caption
from faceloom.curation.captions._by_build import BY_BUILD
from faceloom.curation.captions.store import FROM_FILE, Caption, write_captions
from faceloom.inputs._plain_text import decoded, one_line
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.captions import CAPTIONS, StoredCaptions, by_clip
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.leases import writing
from faceloom.shards._format.photos import PHOTO
from faceloom.shards._format.receipts import COLUMNS, kept_out
from faceloom.shards.dataset import DatasetRecord

Source = tuple[str, str]
"""Dataset and source key."""

_MOST_KIB = 64


@dataclass
class Captioned:
    """Of the ``samples`` that were not replaced, how many have a caption ``from_files``."""

    samples: int = 0
    from_files: int = 0
    of_long_videos: dict[str, None] = field(default_factory=dict)
    """The files that are the caption of a long video."""
    of_photos: dict[Source, Caption | None] = field(default_factory=dict)
    """These are not stored here. A photo is missing if it is not listed, or if its file cannot be read now."""


def give_captions(dataset: Path, files: Mapping[Source, str | None], unused: Unused, readings: Readings) -> Captioned:
    """Make the captions of the complete ``dataset`` follow the ``files`` of its sources, which are None if there is none.

    A caption from anywhere else stays, unless the build made it. So does that of a source that is no longer listed, or whose
    file cannot be read now.
    Raises :class:`UserError` if the dataset is damaged, or while another command writes captions.
    """
    done = Captioned()
    with writing(dataset, "build", "captions") as lease:
        record = DatasetRecord.load_complete(dataset)
        parts, taken_down, restored = range(record.manifest.blocks), kept_out(dataset), set(record.restored)
        catalogue_captions(dataset)
        questions = _ask(dataset, parts, files) if any(files.values()) else {}
        distinct = list(dict.fromkeys(questions.values()))
        answers = dict(zip(distinct, readings.answer(distinct), strict=True))
        readings.store()
        ledgers = ClipTable(dataset, parts).blocks([*COLUMNS, "outcome", "rule", "labels"])
        for (part, ledger), stored in zip(ledgers, StoredCaptions(dataset).read(parts), strict=True):
            photos = ledger.filter(pc.equal(ledger["rule"], PHOTO))
            for source, labels in zip(_sources(photos), photos["labels"].to_pylist(), strict=True):
                path, _ = question = questions.get(source, ("", 0.0))
                caption = _take(path, answers[question], unused) if path else None
                if source in files and not isinstance(answers.get(question), OSError):
                    done.of_photos[source] = of_table(labels) or caption
            if not questions and (stored is None or FROM_FILE not in stored["caption_from"].unique().to_pylist()):
                done.samples += pc.sum(pc.equal(ledger["outcome"], "kept"), min_count=0).as_py()
                continue
            kept = taken_down.without(ledger.filter(pc.equal(ledger["outcome"], "kept")))
            before = by_clip(stored)
            now = dict(before)
            for clip, source, labels in zip(
                kept["clip_id"].to_pylist(), _sources(kept), kept["labels"].to_pylist(), strict=True
            ):
                if clip in restored:  # the text file describes the video that has taken its place
                    continue
                path, seconds = question = questions.get(source, ("", 0.0))
                caption = _take(path, answers[question], unused) if path else None
                by_build = clip in before and before[clip].source.startswith(BY_BUILD)
                stays = clip in before and before[clip].source != FROM_FILE and not by_build
                other = before[clip] if stays else of_table(labels)
                if path and other:
                    now[clip] = other
                    unused.refuse(path, _outranked(other))
                elif caption:
                    now[clip] = caption
                    if seconds >= LONG_S:
                        done.of_long_videos[path] = None
                elif source in files and not (other or by_build) and not isinstance(answers.get(question), OSError):
                    now.pop(clip, None)
            done.samples += len(current := kept["clip_id"].to_pylist())
            done.from_files += sum(now[clip].source == FROM_FILE for clip in current if clip in now)
            if now != before:
                lease.check()
                write_captions(dataset, part, now)
    return done


def catalogue_captions(dataset: Path) -> None:
    """Bring the catalogue's copy of the captions up to date. The caller holds their lease."""
    Catalogue(dataset).update([CAPTIONS], map_tasks)


def _ask(dataset: Path, parts: Sequence[int], files: Mapping[Source, str | None]) -> dict[Source, tuple[str, float]]:
    """For each photo and source with samples, its file or else its copy's, and up to which second the source is known."""
    found, seconds, sampled = dict(files), dict[Source, float](), set[Source]()
    columns = ["duplicate_of", "t0_s", "duration_s", "outcome", "rule"]
    for _, ledger in ClipTable(dataset, parts).blocks(["dataset", "source_key", *columns]):
        for source, copied, t0_s, lasts_s, outcome, rule in zip(
            _sources(ledger), *ledger.select(columns).to_pydict().values(), strict=True
        ):
            seconds[source] = max(seconds.get(source, 0.0), t0_s + (lasts_s or 0.0))
            if outcome == "kept" or rule == PHOTO:
                sampled.add(source)
            if (original := (source[0], copied)) in found and not found[original]:
                found[original] = files.get(source)
    return {source: (path, seconds[source]) for source, path in found.items() if path and source in sampled}


def _sources(rows: pa.Table) -> Iterator[Source]:
    return zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True)


def read_caption(path: str, video_s: float) -> tuple[str, None] | tuple[None, str]:
    """The caption in a file, or why there is none. Raises ``OSError``."""
    if (data := read_small(path, _MOST_KIB << 10)) is None:
        return None, f"it has more than {_MOST_KIB} KiB, far too much for a caption; shorten it"
    try:
        text = decoded(data)
    except ValueError as error:
        return None, str(error)
    return (one_line(text), None) if (reason := no_caption(text, video_s)) is None else (None, reason)


def _take(path: str, answer: Any, unused: Unused) -> Caption | None:
    """The caption in an answer of :func:`read_caption`. If there is none, ``unused`` learns why."""
    text, reason = (None, f"it cannot be read ({answer.strerror}); fix that") if isinstance(answer, OSError) else answer
    if text is None:
        unused.refuse(path, reason)
        return None
    return Caption(text, FROM_FILE)


def of_table(labels: str | None) -> Caption | None:
    """The caption in the user's list of clips, however its heading is capitalised."""
    if not labels:
        return None
    cells = json.loads(labels)
    texts = (one_line(text) for name, text in cells.items() if name.lower() == "caption" and isinstance(text, str))
    return next((Caption(text, "label") for text in texts if text), None)


def _outranked(other: Caption) -> str:
    if other.source in ("label", "table"):
        return "your table has a caption, which wins; change it there"
    return "`faceloom captions` has given a caption, which stays; change it with its --table and --replace"
