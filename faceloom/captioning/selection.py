"""Decide which samples need a caption, and store the answers, whichever source they come from.

A *replacement* is a run with ``--replace``, which asks for every caption again.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from logging import getLogger
from pathlib import Path
from typing import Protocol

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.captioning.migrations import get_hashed_wording
from faceloom.captioning.sources import CaptionSource
from faceloom.captions.migrations import clean_captions
from faceloom.captions.samples import Sample, iter_kept_samples
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.runtime.failures import Failure
from faceloom.shards.contents.presence import forget_lost_files
from faceloom.shards.dataset import DatasetRecord, block_name
from faceloom.shards.decisions.sample_captions import CAPTION_FROM_LABEL, parse_label_caption
from faceloom.shards.derivation.samples import refuse_unreadable_shard
from faceloom.shards.format.inventory import add_to_inventory
from faceloom.shards.index import DamageError
from faceloom.shards.side_tables.caption_cleaning import REFUSAL_MESSAGE_PREFIX
from faceloom.shards.side_tables.caption_origins import BUILD_SOURCE_PREFIX, is_placeholder_source
from faceloom.shards.side_tables.captions import (
    CAPTIONS_FOLDER,
    FROM_FILE,
    PROGRESS_FOLDER,
    Caption,
    captions_file,
    read_captions,
    write_captions,
)
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.whole_files import parquet_source, remove_folder, write_table

logger = getLogger(__name__)

_MAX_CONSECUTIVE_FAILURES = 5
"""After this many failures in a row, not counting refusals, the source is considered broken."""
_MAX_REFUSALS = 20
"""A model that refuses this many samples before its first caption is assumed to refuse all."""


class ReplacementProgress:
    """The ids of the samples whose captions were replaced so far, in one file for each block of a dataset.

    With these, a resumed ``faceloom captions --replace`` does not request the same captions again.

    Args:
        root: The folder of the dataset.
        name: The name of the source of the captions.
        question: What else determines the captions, such as the prompt. Progress counts only for the same name and
            question.
    """

    def __init__(self, root: Path, name: str, question: str) -> None:
        self._folder = root / PROGRESS_FOLDER
        self._metadata = {b"by": fingerprint(name=name, question=get_hashed_wording(question)).encode()}
        """The Parquet metadata that identifies the source and the question."""

    def read(self, block: int) -> set[str]:
        """Return the ids of a block's finished samples. It is empty if the file is missing, damaged, or from another
        replacement.
        """
        try:
            table = pq.read_table(parquet_source(self._get_path(block)))
        except pa.ArrowException, FileNotFoundError:
            return set()
        return set(table["clip_id"].to_pylist()) if table.schema.metadata == self._metadata else set()

    def write(self, block: int, clips: set[str]) -> None:
        """Save the ids of all finished samples of a block. Call this after their captions are stored."""
        write_table(self._get_path(block), pa.table({"clip_id": sorted(clips)}, metadata=self._metadata))

    def finish(self) -> None:
        """Delete the progress, so that the next replacement starts over."""
        remove_folder(self._folder)

    def _get_path(self, block: int) -> Path:
        """Return the progress file of a block."""
        return self._folder / f"{block_name(block)}.parquet"


@dataclass(frozen=True)
class CaptionAnswer:
    """A source's answer for one sample.

    Attributes:
        text: The caption, or None if the source has none or has failed.
        failure: What went wrong, if the source has failed.
    """

    clip_id: str
    text: str | None = None
    failure: Failure | None = None


def request_caption(source: CaptionSource, sample: Sample) -> CaptionAnswer:
    """Ask a source for a sample's caption. A :class:`UserError` is not raised, but returned as the answer's failure."""
    try:
        return CaptionAnswer(sample.clip_id, source.caption(sample))
    except UserError as error:
        cause = error.__cause__ if isinstance(error.__cause__, DamageError) else error
        return CaptionAnswer(sample.clip_id, failure=Failure.of(cause, "caption", of_item=True))


class CaptionFailureCounter:
    """Detects when a source has failed so often that its run should end."""

    has_answered = False
    """Whether the source has given an answer that was not a failure. From then on, its refusals are tolerated."""
    _in_a_row = _refusals = 0

    def count(self, answer: CaptionAnswer) -> str | None:
        """Record an answer. If it is one failure too many, return what is wrong with the source, and otherwise None."""
        if answer.failure is None:
            self.has_answered = True
            self._in_a_row = 0
        elif not answer.failure.message.startswith(REFUSAL_MESSAGE_PREFIX):
            self._in_a_row += 1
            if self._in_a_row == _MAX_CONSECUTIVE_FAILURES:
                return f"returned no caption {_MAX_CONSECUTIVE_FAILURES} times in a row"
        elif not self.has_answered:
            self._refusals += 1
            if self._refusals == _MAX_REFUSALS:
                return f"refused {_MAX_REFUSALS} samples and captioned none, so try another model"
        return None


class CaptionWorkload(Protocol):
    """The interface between a captioning run and its data: it supplies the samples block by block, and stores the answers."""

    blocks: int
    """The total number of blocks."""

    @property
    def open(self) -> Collection[int]:
        """The numbers of the blocks that were handed out, and are not saved yet."""

    def iter_blocks(self) -> Iterator[tuple[int, list[Sample]]]:
        """Yield the number of each block, with its samples that need a caption."""

    def take(self, answer: CaptionAnswer) -> None:
        """Hold an answer until its block is saved."""

    def save(self, number: int) -> None:
        """Store the answers that the block with this number has received so far."""


@dataclass(frozen=True)
class _OpenBlock:
    """The state of a block that was handed out, and is not saved yet. All captions are keyed by sample id.

    Attributes:
        before: The captions that the block's file held.
        known: The usable existing caption of each kept sample, from that file or else from the sample's labels.
        replaced: The samples whose caption an interrupted run of the same replacement has already replaced.
        asked: The ids of the samples for which the source is asked, in their stored order.
    """

    before: Mapping[str, Caption]
    known: Mapping[str, Caption]
    replaced: set[str]
    asked: list[str]


class DatasetCaptioning:
    """One run of a source over a dataset, as a :class:`CaptionWorkload`. The caller must hold the lease (lock) for
    captions.

    Args:
        root: The folder of the dataset, which must be complete.
        name: The name of the source, which is stored with its captions.
        question: What else determines the captions, such as the prompt. A replacement resumes only if this is unchanged.
        replace: Also ask for the samples that already have a caption.
    """

    def __init__(self, root: Path, name: str, question: str, *, replace: bool) -> None:
        self._root = root
        self._name = name
        self._replacement = ReplacementProgress(root, name, question) if replace else None
        self.blocks = DatasetRecord.load_complete(root).manifest.blocks
        self.open: dict[int, _OpenBlock] = {}
        self._texts: dict[str, str] = {}
        """The new captions by sample id, until their block is saved."""
        self._counts_by_block: dict[int, Counter[str]] = {}
        """For each saved block, the number of samples by the source of their caption. The key "" counts those without one."""
        self._failures = CaptionFailureCounter()

    def iter_blocks(self) -> Iterator[tuple[int, list[Sample]]]:
        """Yield the number of each block, with the samples for which the source is to be asked.

        These are the samples without a caption, and those whose caption this source outranks. When replacing, they also
        include all that were not replaced yet.
        """
        taken_down = read_takedown_keys(self._root)
        for block in range(self.blocks):
            raw_captions = read_captions(self._root, block)
            replaced_ids = self._replacement.read(block) if self._replacement else set()
            samples = []
            known_captions = {}
            stored_captions = clean_captions(raw_captions)
            # A resumed run begins with all the samples that were refused before. Count the source's earlier captions as
            # answers, so that these refusals do not end the run.
            self._failures.has_answered |= any(
                stored_caption.source == self._name and (not self._replacement or clip_id in replaced_ids)
                for clip_id, stored_caption in stored_captions.items()
            )

            for sample, labels in iter_kept_samples(self._root, block, taken_down):
                label = parse_label_caption(labels)
                if caption := stored_captions.get(sample.clip_id) or (
                    Caption(label, CAPTION_FROM_LABEL) if label else None
                ):
                    known_captions[sample.clip_id] = caption
                if (
                    not caption
                    or self._outranks(caption.source)
                    or (self._replacement and sample.clip_id not in replaced_ids)
                ):
                    samples.append(sample)
            self.open[block] = _OpenBlock(
                raw_captions, known_captions, replaced_ids, [sample.clip_id for sample in samples]
            )
            yield block, samples

    def _outranks(self, source: str) -> bool:
        """Return whether this run replaces a caption from ``source`` even without ``replace``."""
        if self._name == "table":
            # A table replaces every caption but those that a model gave in `faceloom captions`, because only those
            # cannot be recreated by running a build or another table.
            return source in ("table", "measured", CAPTION_FROM_LABEL, FROM_FILE) or source.startswith(
                BUILD_SOURCE_PREFIX
            )

        # A model replaces only placeholders. The source "measured" replaces nothing, because its sentences are no
        # better than placeholders.
        return self._name != "measured" and is_placeholder_source(source)

    def take(self, answer: CaptionAnswer) -> None:
        """Hold an answer until its block is saved, and log it if it is a failure.

        Raises:
            UserError: If the sample's shard could not be read, or if the source has failed too often.
        """
        refuse_unreadable_shard(self._root, answer.failure)
        if answer.text:
            self._texts[answer.clip_id] = answer.text
        fault = self._failures.count(answer)
        if answer.failure is not None:
            logger.warning("%s: no caption: %s", answer.clip_id, answer.failure.message)
            if fault:
                raise UserError(f"{self._name} {fault}: {answer.failure.message}; run the same command again to resume")

    def save(self, number: int) -> None:
        """Store the answers that a block has received so far, together with its existing captions, and close the block."""
        block = self.open.pop(number)
        new_captions = {
            clip_id: Caption(self._texts.pop(clip_id), self._name) for clip_id in block.asked if clip_id in self._texts
        }

        # The file thus also takes in the captions from labels, and loses those that cleaning has rejected.
        captions = {**block.known, **new_captions}
        if captions != block.before:
            write_captions(self._root, number, captions)
        if self._replacement and (replaced_ids := block.replaced | new_captions.keys()):
            self._replacement.write(number, replaced_ids)
        self._counts_by_block[number] = Counter(caption.source for caption in captions.values())
        self._counts_by_block[number][""] = len(set(block.asked) - captions.keys())

    def finish(self) -> Counter[str]:
        """End the run, and update the dataset's inventory, the list of files that it must have.

        Returns:
            The number of samples by the source of their caption. The key "" counts those without a caption.
        """
        if self._replacement:
            self._replacement.finish()
        # This command is how lost caption files are repaired, so forget them even if the source has no captions to
        # give.
        forget_lost_files(self._root, CAPTIONS_FOLDER)
        add_to_inventory(
            self._root,
            [captions_file(block) for block, counts in self._counts_by_block.items() if counts.keys() - {""}],
        )

        counts = Counter({"": 0})
        for block in sorted(self._counts_by_block):
            counts.update(self._counts_by_block[block])
        return counts
