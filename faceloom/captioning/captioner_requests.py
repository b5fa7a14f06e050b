"""Choose the samples that a build sends to its captioner (the model of ``--captioner``), and store the answers.

Until the captioner answers, a sample has a placeholder: a sentence made from measurements, or the text of
``--caption``.

The source of an answer is :data:`BUILD_SOURCE_PREFIX` followed by the model's name. After a failure, the source of the
placeholder ends in :data:`CAPTIONER_FAILED_SUFFIX`, so that later runs do not ask again unless they are told to.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from logging import getLogger
from pathlib import Path

from faceloom.captioning.pictures import read_captioner_frames
from faceloom.captioning.selection import CaptionAnswer, CaptionFailureCounter
from faceloom.captions.prompts.descriptions import SampleDescription, describe_samples
from faceloom.captions.prompts.fallback import CAPTIONS_COMMAND_MEASURED
from faceloom.captions.prompts.view import ClipFormat
from faceloom.captions.samples import CaptionImages, Sample, iter_kept_samples
from faceloom.curation.pipeline.curated_source import COLUMNS, SourceFinder
from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import get_always_left_out_ids
from faceloom.shards.derivation.samples import refuse_unreadable_shard
from faceloom.shards.side_tables.caption_origins import (
    BUILD_SOURCE_PREFIX,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
    is_placeholder_source,
)
from faceloom.shards.side_tables.captions import Caption, StoredCaptions, by_clip, read_captions, write_captions
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.text.cells import to_single_line

logger = getLogger(__name__)


def strip_max_tokens_hint(reason: str) -> str:
    """Remove the advice to raise ``--max-tokens`` from a message, because only ``faceloom captions`` has that option."""
    return reason.replace("raise --max-tokens, or ", "")


def track_captioner_failures(
    failures: CaptionFailureCounter, answer: CaptionAnswer, name: str, *, failed_before: bool
) -> None:
    """Count an answer of the captioner, and log it if it is a failure.

    Args:
        name: The model's name, for the error message.
        failed_before: Whether this sample also failed in an earlier run. A repeated failure is not counted.

    Raises:
        UserError: If the captioner has failed or refused too often.
    """
    if answer.failure is None:
        failures.count(answer)
        return
    reason = strip_max_tokens_hint(answer.failure.message)
    logger.warning("%s: no caption: %s", answer.clip_id, reason)
    # In a later run, the samples that always fail come one after another. They must not abort every such run.
    if not failed_before and (fault := failures.count(answer)):
        raise UserError(
            f"--captioner: {name} {fault}: {reason}; run the same command to resume, or pass --captioner none to "
            "continue without a captioner"
        )


class SampleCaptioningWork:
    """The samples of a dataset that the captioner should describe, and the storage of its answers.

    This implements :class:`faceloom.captioning.selection.CaptionWorkload`. The samples must already have placeholder
    captions. Dropped samples, and those of people who were not chosen, are skipped.

    Args:
        view: The crop and length of the clips that the trainer gets.
        retry_failed: Retry the samples on which the captioner has failed before.

    Attributes:
        blocks: The number of blocks.
        open: The previous captions of each block that has been handed out and not yet saved.
    """

    name = ""
    """The model's name, which the caller sets once it is known."""

    def __init__(self, root: Path, view: ClipFormat, *, retry_failed: bool) -> None:
        self._root = root
        self._view = view
        self._again = retry_failed
        self.blocks = DatasetRecord.load_complete(root).manifest.blocks
        self.open: dict[int, dict[str, Caption]] = {}

        # A sample that is left out of training merely because a better copy exists is not among these, and is still
        # described.
        self._left_out_ids = set(get_always_left_out_ids(SampleTable(root).read_left_out()).to_pylist())
        self._answers: dict[str, str | None] = {}
        self._failures = CaptionFailureCounter()

    def is_needed(self) -> bool:
        """Return whether any sample still needs a caption from the captioner."""
        return next(self._iter_pending_blocks(), None) is not None

    def iter_blocks(self) -> Iterator[tuple[int, list[Sample]]]:
        """Yield the number of every block, with its samples that need a caption. The list may be empty."""
        taken_down = read_takedown_keys(self._root)
        pending_blocks = set(self._iter_pending_blocks())
        finder = SourceFinder(self._root)
        for block in range(self.blocks):
            if block not in pending_blocks:
                self.open[block] = {}
                yield block, []
                continue
            self.open[block] = read_captions(self._root, block)
            pending_ids = self._find_pending_ids(self.open[block])
            samples = [
                sample
                for sample, _ in iter_kept_samples(self._root, block, taken_down)
                if sample.clip_id in pending_ids
            ]
            yield block, list(self._attach_frames(block, samples, finder))

    def take(self, answer: CaptionAnswer) -> None:
        """Hold an answer until its block is saved.

        Raises:
            UserError: If the sample's shard could not be read, or if the captioner has failed too often.
        """
        refuse_unreadable_shard(self._root, answer.failure)
        self._answers[answer.clip_id] = answer.text
        old_caption = next(
            block_captions[answer.clip_id] for block_captions in self.open.values() if answer.clip_id in block_captions
        )
        track_captioner_failures(
            self._failures, answer, self.name, failed_before=old_caption.source.endswith(CAPTIONER_FAILED_SUFFIX)
        )

    def save(self, number: int) -> None:
        """Store the answers that a block has so far. After a failed or empty answer, the old text stays and is marked
        as failed.
        """
        old_captions = self.open.pop(number)
        captions = dict(old_captions)
        for clip_id in old_captions.keys() & self._answers.keys():
            text, source = old_captions[clip_id]
            if answer := to_single_line(self._answers.pop(clip_id) or ""):
                captions[clip_id] = Caption(answer, BUILD_SOURCE_PREFIX + self.name)
            else:
                # Only the sources of the build's own placeholders carry the mark of a failure. The one other caption
                # that gets here is a measured sentence of `faceloom captions`, which becomes the build's own.
                placeholder_source = (
                    source.removesuffix(CAPTIONER_FAILED_SUFFIX) if is_placeholder_source(source) else MEASURED
                )
                captions[clip_id] = Caption(text, placeholder_source + CAPTIONER_FAILED_SUFFIX)
        if captions != old_captions:
            write_captions(self._root, number, captions)

    def _attach_frames(self, block: int, samples: list[Sample], finder: SourceFinder) -> Iterator[Sample]:
        """Yield the undamaged samples, set up so that the captioner sees the clip that the trainer will get.

        They are sorted by source file, so that each file is fetched once.
        """
        # Here, a source is the video that a sample was extracted from. It is found through the sample's row in the ledger.
        rows = LedgerTable(self._root, [block]).find((sample.clip_id for sample in samples), COLUMNS)
        sources = finder.find([rows[sample.clip_id] for sample in samples], [block] * len(samples))
        entries = zip(samples, sources, describe_samples(self._root, block, samples, self._view), strict=True)
        for sample, source, description in sorted(entries, key=lambda entry: entry[1].clip.path):
            # A damaged sample has an error instead of a description. `images` replaces what the model would see by
            # default: it has a function that reads the frames, and a hint on whether the person talks.
            if isinstance(description, SampleDescription):
                read_frames = partial(read_captioner_frames, sample, description.meta, source, self._view)
                yield replace(sample, images=CaptionImages(read_frames, description.speech_hint))

    def _iter_pending_blocks(self) -> Iterator[int]:
        """Yield the numbers of the blocks that have a sample for the captioner."""
        tables = StoredCaptions(self._root).read(range(self.blocks))
        return (block for block, table in enumerate(tables) if self._find_pending_ids(by_clip(table)))

    def _find_pending_ids(self, captions: dict[str, Caption]) -> set[str]:
        """Return the ids of the samples among these captions that the captioner should describe."""
        clip_ids = (
            clip_id for clip_id, caption in captions.items() if _needs_captioner(caption, retry_failed=self._again)
        )
        return {clip_id for clip_id in clip_ids if clip_id not in self._left_out_ids}


def _needs_captioner(caption: Caption | None, *, retry_failed: bool) -> bool:
    """Return whether the captioner should describe a sample, because its caption is measured or is the text of
    ``--caption``.

    A sample without a caption is not described.

    Args:
        retry_failed: Whether to retry a sample on which the captioner has failed.
    """
    if caption is None or caption.source.endswith(CAPTIONER_FAILED_SUFFIX):
        return caption is not None and retry_failed
    return is_placeholder_source(caption.source) or caption.source == CAPTIONS_COMMAND_MEASURED
