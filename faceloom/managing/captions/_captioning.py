"""Which samples need a caption, and how the answers are stored, wherever they come from."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from logging import getLogger
from pathlib import Path
from typing import Any, Protocol

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.managing.captions._by_build import BUILD_SOURCE_PREFIX, is_placeholder_source
from faceloom.managing.captions._replaced import ReplacementProgress
from faceloom.managing.captions._replies import REFUSAL_MESSAGE_PREFIX, clean_stored_caption
from faceloom.managing.captions.sources import CaptionSource, Sample
from faceloom.managing.captions.store import FROM_FILE, Caption, label_caption, read_captions, write_captions
from faceloom.runtime.failures import Failure
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.presence import forget_lost_files
from faceloom.shards._decisions.sample_captions import CAPTION_FROM_LABEL
from faceloom.shards._format.inventory import add_to_inventory
from faceloom.shards._side_tables.captions import CAPTIONS_FOLDER, captions_file
from faceloom.shards._side_tables.receipts import KeptOut, kept_out
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.storage.location import location

logger = getLogger("faceloom.curation.captions.run")

_MOST_IN_A_ROW = 5
"""After so many samples in a row without an answer, the source is at fault."""
_MOST_REFUSALS = 20
"""A model that refuses so many samples before its first caption is taken to refuse all."""


@dataclass(frozen=True)
class CaptionAnswer:
    """The caption of a sample; None if the source does not know one, or has failed."""

    clip_id: str
    text: str | None = None
    failure: Failure | None = None


def request_caption(source: CaptionSource, sample: Sample) -> CaptionAnswer:
    """What ``source`` says about ``sample``."""
    try:
        return CaptionAnswer(sample.clip_id, source.caption(sample))
    except UserError as error:
        return CaptionAnswer(sample.clip_id, failure=Failure.of(error, "caption", of_item=True))


class CaptionFailureCounter:
    """Tells when a source has failed so often that its run should end."""

    has_answered = False
    _in_a_row = _refusals = 0

    def count(self, answer: CaptionAnswer) -> str | None:
        """Returns what is wrong with the source, if this ``answer`` is one too many."""
        if answer.failure is None:
            self.has_answered = True
            self._in_a_row = 0
        elif not answer.failure.message.startswith(REFUSAL_MESSAGE_PREFIX):
            self._in_a_row += 1
            if self._in_a_row == _MOST_IN_A_ROW:
                return f"has given no caption {_MOST_IN_A_ROW} times in a row"
        elif not self.has_answered:
            self._refusals += 1
            if self._refusals == _MOST_REFUSALS:
                return f"has refused {_MOST_REFUSALS} samples and described none, so try another model"
        return None


class CaptionWorkload(Protocol):
    """What a source is asked about, part by part, and where its answers go."""

    blocks: int

    @property
    def open(self) -> Collection[int]:
        """The parts that were handed out, and are not saved yet."""

    def parts(self) -> Iterator[tuple[int, list[Sample]]]:
        """Each part with the samples to ask for."""

    def take(self, answer: CaptionAnswer) -> None:
        """Keep an answer until its part is saved."""

    def save(self, number: int) -> None:
        """Store the answers that a part has so far."""


@dataclass(frozen=True)
class _Part:
    before: Mapping[str, Caption]
    known: Mapping[str, Caption]
    """Those of ``before`` and of labels."""
    replaced: set[str]
    asked: list[str]


class DatasetCaptioning:
    """One run of the source ``name`` over the dataset ``root``. The caller holds the lease."""

    def __init__(self, root: Path, name: str, question: str, *, replace: bool) -> None:
        self._root = root
        self._name = name
        self._replaced = ReplacementProgress(root, name, question) if replace else None
        self.blocks = DatasetRecord.load_complete(root).manifest.blocks
        self.open: dict[int, _Part] = {}
        self._texts: dict[str, str] = {}
        self._found: dict[int, Counter[str]] = {}
        self._failures = CaptionFailureCounter()

    def parts(self) -> Iterator[tuple[int, list[Sample]]]:
        """Each part with the samples to ask for."""
        taken_down = kept_out(self._root)
        for part in range(self.blocks):
            before = read_captions(self._root, part)
            done = self._replaced.read(part) if self._replaced else set()
            samples = []
            known = {}
            stored = clean_captions(before)
            # A run that resumes begins with all the samples that were refused.
            self._failures.has_answered |= any(
                each.source == self._name and (not self._replaced or clip in done) for clip, each in stored.items()
            )
            for sample, labels in iter_kept_samples(self._root, part, taken_down):
                label = label_caption(labels)
                if caption := stored.get(sample.clip_id) or (Caption(label, CAPTION_FROM_LABEL) if label else None):
                    known[sample.clip_id] = caption
                if not caption or self._outranks(caption.source) or (self._replaced and sample.clip_id not in done):
                    samples.append(sample)
            self.open[part] = _Part(before, known, done, [sample.clip_id for sample in samples])
            yield part, samples

    def _outranks(self, source: str) -> bool:
        """Whether this source replaces a caption from ``source`` without ``replace``."""
        if self._name == "table":
            # Only the answers of a model that the user has asked cannot be had again.
            return source in ("table", "measured", CAPTION_FROM_LABEL, FROM_FILE) or source.startswith(
                BUILD_SOURCE_PREFIX
            )
        return self._name != "measured" and is_placeholder_source(source)

    def take(self, answer: CaptionAnswer) -> None:
        """Keep an answer until its part is saved. Raises :class:`UserError` if the source fails again and again."""
        if answer.text:
            self._texts[answer.clip_id] = answer.text
        fault = self._failures.count(answer)
        if answer.failure is not None:
            logger.warning("%s: no caption: %s", answer.clip_id, answer.failure.message)
            if fault:
                raise UserError(f"{self._name} {fault}: {answer.failure.message}; the same command resumes from here")

    def save(self, number: int) -> None:
        """Store the answers that a part has so far, in the order of its samples."""
        part = self.open.pop(number)
        new = {clip: Caption(self._texts.pop(clip), self._name) for clip in part.asked if clip in self._texts}
        captions = {**part.known, **new}
        if captions != part.before:
            write_captions(self._root, number, captions)
        if self._replaced and (done := part.replaced | new.keys()):
            self._replaced.write(number, done)
        self._found[number] = Counter(one.source for one in captions.values())
        self._found[number][""] = len(set(part.asked) - captions.keys())

    def finish(self) -> Counter[str]:
        """End the run. Returns the number of samples by where their caption is from; "" are those that have none."""
        if self._replaced:
            self._replaced.finish()
        # This command is the repair for lost captions, even where its source has none to give.
        forget_lost_files(self._root, CAPTIONS_FOLDER)
        add_to_inventory(
            self._root, [captions_file(part) for part, found in self._found.items() if found.keys() - {""}]
        )
        found = Counter({"": 0})
        for part in sorted(self._found):
            found.update(self._found[part])
        return found


def clean_captions(stored: Mapping[str, Caption]) -> dict[str, Caption]:
    """``stored`` without the refusals and the markup that earlier versions took for captions."""
    return {clip: Caption(text, each.source) for clip, each in stored.items() if (text := clean_stored_caption(*each))}


def iter_kept_samples(root: Path, part: int, taken_down: KeptOut) -> Iterator[tuple[Sample, str | None]]:
    """The kept clips of a part, each with its labels as JSON. They are small enough to be sent to a worker."""
    rows = next(ClipTable(root, [part]).iter_samples(["source_key", "labels"], taken_down)).to_pylist()
    entries: dict[str, dict[str, Entry]] = {}
    try:
        for entry in read_index(index_path(root, part)).entries:
            entries.setdefault(entry.key, {})[entry.field] = entry
    except DamageError as error:
        raise _damaged(root, error) from None
    for row in rows:
        read = partial(_field, str(root.absolute()), part, entries.get(row["clip_id"], {}))
        yield Sample(row["clip_id"], row["source_key"], read), row.get("labels")


def _field(root: str, part: int, entries: Mapping[str, Entry], name: str) -> Any:
    try:
        return decode_field(name, read_field(tar_path(location(root), part), entries[name]))
    except (DamageError, KeyError, ValueError) as error:
        raise _damaged(root, error) from None


def _damaged(root: Path | str, error: Exception) -> UserError:
    return UserError(f"{error}; find all damage with: faceloom verify {quote_path(root)}")
