"""One run of a build's captioner: which samples it is asked about, and what becomes of its answers."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from logging import getLogger
from pathlib import Path

from faceloom._text.cells import to_single_line
from faceloom.building._prompts.describing import ClipDescription, describe_samples
from faceloom.building._prompts.pictures import read_captioner_frames
from faceloom.building._prompts.storing import needs_captioner
from faceloom.building._prompts.view import ClipFormat
from faceloom.curation._pipeline.judged import COLUMNS, SourceFinder
from faceloom.errors import UserError
from faceloom.managing.captions._by_build import (
    BUILD_SOURCE_PREFIX,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
    is_placeholder_source,
)
from faceloom.managing.captions._captioning import CaptionAnswer, CaptionFailureCounter, iter_kept_samples
from faceloom.managing.captions.sources import Sample, _CaptionImages
from faceloom.managing.captions.store import Caption, read_captions, write_captions
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import get_always_left_out_ids
from faceloom.shards._side_tables.captions import StoredCaptions, by_clip
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord

logger = getLogger("faceloom.curation.captions.run")


def strip_max_tokens_hint(reason: str) -> str:
    """``reason`` without the option that only `faceloom captions` has."""
    return reason.replace("raise --max-tokens, or ", "")


def track_captioner_failures(
    failures: CaptionFailureCounter, answer: CaptionAnswer, name: str, *, failed_before: bool
) -> None:
    """Count an ``answer`` of the model ``name``. Raises :class:`UserError` if it fails again and again."""
    if answer.failure is None:
        failures.count(answer)
        return
    reason = strip_max_tokens_hint(answer.failure.message)
    logger.warning("%s: no caption: %s", answer.clip_id, reason)
    # Clips at which it always fails follow each other in a later run, and must not end each one.
    if not failed_before and (fault := failures.count(answer)):
        raise UserError(
            f"--captioner: {name} {fault}: {reason}; the same command resumes from here, and with --captioner none it "
            "does without"
        )


class SampleCaptioningWork:
    """A :class:`faceloom.managing.captions._captioning.CaptionWorkload` on the dataset ``root``, whose samples all have a caption.

    Nobody is asked about people who were not chosen, or about dropped clips. Samples at which the captioner has failed are
    asked about only ``again``.
    """

    name = ""
    """Of the model, once it is known."""

    def __init__(self, root: Path, view: ClipFormat, *, again: bool) -> None:
        self._root = root
        self._view = view
        self._again = again
        self.blocks = DatasetRecord.load_complete(root).manifest.blocks
        self.open: dict[int, dict[str, Caption]] = {}
        self._unwanted = set(get_always_left_out_ids(SampleTable(root).read_left_out()).to_pylist())
        self._answers: dict[str, str | None] = {}
        self._failures = CaptionFailureCounter()

    def is_needed(self) -> bool:
        """Whether any sample waits for an answer."""
        return next(self._find_waiting(), None) is not None

    def parts(self) -> Iterator[tuple[int, list[Sample]]]:
        """Each part with the samples to ask for."""
        taken_down = kept_out(self._root)
        unanswered = set(self._find_waiting())
        finder = SourceFinder(self._root)
        for part in range(self.blocks):
            if part not in unanswered:
                self.open[part] = {}
                yield part, []
                continue
            self.open[part] = read_captions(self._root, part)
            waiting = self._waiting(self.open[part])
            samples = [
                sample for sample, _ in iter_kept_samples(self._root, part, taken_down) if sample.clip_id in waiting
            ]
            yield part, list(self._show(part, samples, finder))

    def take(self, answer: CaptionAnswer) -> None:
        """Keep an answer until its part is saved. Raises :class:`UserError` if the captioner fails again and again."""
        self._answers[answer.clip_id] = answer.text
        before = next(part[answer.clip_id] for part in self.open.values() if answer.clip_id in part)
        track_captioner_failures(
            self._failures, answer, self.name, failed_before=before.source.endswith(CAPTIONER_FAILED_SUFFIX)
        )

    def save(self, number: int) -> None:
        """Store the answers that a part has so far."""
        before = self.open.pop(number)
        captions = dict(before)
        for clip in before.keys() & self._answers.keys():
            text, source = before[clip]
            if answer := to_single_line(self._answers.pop(clip) or ""):
                captions[clip] = Caption(answer, BUILD_SOURCE_PREFIX + self.name)
            else:
                stand_in = source.removesuffix(CAPTIONER_FAILED_SUFFIX) if is_placeholder_source(source) else MEASURED
                captions[clip] = Caption(text, stand_in + CAPTIONER_FAILED_SUFFIX)
        if captions != before:
            write_captions(self._root, number, captions)

    def _show(self, part: int, samples: list[Sample], finder: SourceFinder) -> Iterator[Sample]:
        """The undamaged ``samples``, as the trainer gets them. They come file by file, so that each is fetched once."""
        rows = ClipTable(self._root, [part]).find((sample.clip_id for sample in samples), COLUMNS)
        sources = finder.find([rows[sample.clip_id] for sample in samples], [part] * len(samples))
        found = zip(samples, sources, describe_samples(self._root, part, samples, self._view), strict=True)
        for sample, source, each in sorted(found, key=lambda one: one[1].clip.path):
            if isinstance(each, ClipDescription):
                pictures = partial(read_captioner_frames, sample, each.meta, source, self._view)
                yield replace(sample, _shown=_CaptionImages(pictures, each.told))

    def _find_waiting(self) -> Iterator[int]:
        tables = StoredCaptions(self._root).read(range(self.blocks))
        return (part for part, table in enumerate(tables) if self._waiting(by_clip(table)))

    def _waiting(self, captions: dict[str, Caption]) -> set[str]:
        waiting = (clip for clip, caption in captions.items() if needs_captioner(caption, again=self._again))
        return {clip for clip in waiting if clip not in self._unwanted}
