"""One run of a build's captioner: which samples it is asked about, and what becomes of its answers."""

from collections.abc import Iterator
from logging import getLogger
from pathlib import Path

from faceloom.building._prompts.describing import Described, describe
from faceloom.building._prompts.storing import wants_an_answer
from faceloom.building._prompts.view import View
from faceloom.curation.captions._by_build import BY_BUILD, MEASURED, UNANSWERED, is_stand_in
from faceloom.curation.captions._captioning import _MOST_IN_A_ROW, Answer, kept_samples
from faceloom.curation.captions.sources import Sample
from faceloom.curation.captions.store import Caption, read_captions, write_captions
from faceloom.errors import UserError
from faceloom.inputs._plain_text import one_line
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.captions import StoredCaptions, by_clip
from faceloom.shards._format.left_out import unwanted
from faceloom.shards._format.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord

logger = getLogger("faceloom.curation.captions.run")


class Asking:
    """A :class:`faceloom.curation.captions._captioning.Work` on the dataset ``root``, whose samples all have a caption.

    Nobody is asked about people who were not chosen, or about dropped clips. Samples at which the captioner has failed are
    asked about only ``again``.
    """

    name = ""
    """Of the model, once it is known."""

    def __init__(self, root: Path, view: View, *, again: bool) -> None:
        self._root, self._view, self._again = root, view, again
        self.blocks = DatasetRecord.load_complete(root).manifest.blocks
        self.open: dict[int, dict[str, Caption]] = {}
        self._unwanted = set(unwanted(SampleTable(root).left_out()).to_pylist())
        self._answers: dict[str, str | None] = {}
        self._in_a_row = 0

    def is_needed(self) -> bool:
        """Whether any sample waits for an answer."""
        return next(self._find_waiting(), None) is not None

    def parts(self) -> Iterator[tuple[int, list[Sample]]]:
        """Each part with the samples to ask for."""
        taken_down, unanswered = kept_out(self._root), set(self._find_waiting())
        for part in range(self.blocks):
            if part not in unanswered:
                self.open[part] = {}
                yield part, []
                continue
            self.open[part] = read_captions(self._root, part)
            waiting = self._waiting(self.open[part])
            samples = [sample for sample, _ in kept_samples(self._root, part, taken_down) if sample.clip_id in waiting]
            described = describe(self._root, part, samples, self._view)
            yield part, [each.sample for each in described if isinstance(each, Described)]

    def take(self, answer: Answer) -> None:
        """Keep an answer until its part is saved. Raises :class:`UserError` if the captioner fails again and again."""
        self._answers[answer.clip_id] = answer.text
        if answer.failure is None:
            self._in_a_row = 0
            return
        # The options that `faceloom captions` suggests are not those of a build.
        reason = answer.failure.message.partition("; raise --max-tokens")[0]
        logger.warning("%s: no caption: %s", answer.clip_id, reason)
        # Clips at which it always fails follow each other in a later run, and must not end each one.
        before = next(part[answer.clip_id] for part in self.open.values() if answer.clip_id in part)
        self._in_a_row += not before.source.endswith(UNANSWERED)
        if self._in_a_row == _MOST_IN_A_ROW:
            raise UserError(
                f"--captioner: {self.name} has given no caption {_MOST_IN_A_ROW} times in a row: {reason}; the same "
                "command resumes from here, and with --captioner none it does without"
            )

    def save(self, number: int) -> None:
        """Store the answers that a part has so far."""
        before = self.open.pop(number)
        captions = dict(before)
        for clip in before.keys() & self._answers.keys():
            text, source = before[clip]
            if answer := one_line(self._answers.pop(clip) or ""):
                captions[clip] = Caption(answer, BY_BUILD + self.name)
            else:
                stand_in = source.removesuffix(UNANSWERED) if is_stand_in(source) else MEASURED
                captions[clip] = Caption(text, stand_in + UNANSWERED)
        if captions != before:
            write_captions(self._root, number, captions)

    def _find_waiting(self) -> Iterator[int]:
        tables = StoredCaptions(self._root).read(range(self.blocks))
        return (part for part, table in enumerate(tables) if self._waiting(by_clip(table)))

    def _waiting(self, captions: dict[str, Caption]) -> set[str]:
        waiting = (clip for clip, caption in captions.items() if wants_an_answer(caption, again=self._again))
        return {clip for clip in waiting if clip not in self._unwanted}
