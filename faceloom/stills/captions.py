"""Caption stills (single training images) with the captioner's answer, else ``--caption``, else a measured sentence.

Once the captioner has been asked about a still, the still's ``caption_source`` ends in a *mark* with the start of the
captioner's fingerprint, so that the same captioner is not asked twice.

``caption_source`` says who wrote a caption. If the captioner has failed on a still, :data:`CAPTIONER_FAILED_SUFFIX`
comes before the mark.
"""

import io
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from PIL import Image
from rich.console import Console

from faceloom.captioning.captioner import BuildCaptioner
from faceloom.captioning.captioner_requests import track_captioner_failures
from faceloom.captioning.pictures import shrink_for_captioner
from faceloom.captioning.selection import CaptionAnswer, CaptionFailureCounter
from faceloom.captions.claims import classify_framing
from faceloom.captions.samples import CaptionImages, Sample
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.shards.decisions.stills import STILLS_FOLDER, StillRow
from faceloom.shards.format.inventory import read_dataset_file
from faceloom.shards.side_tables.caption_origins import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
)
from faceloom.shards.side_tables.prompts import PromptsRecord, read_prompts
from faceloom.text.cells import to_single_line

_STILLS_PER_BLOCK = 256
"""The number of stills in each block of the captioner's workload."""


def caption_stills(
    dataset: Path,
    stills: Sequence[StillRow],
    console: Console | None = None,
    address: str | None = None,
    *,
    retry_failed: bool = False,
) -> list[str]:
    """Set ``caption`` and ``caption_source`` in the rows of stills according to ``prompts.json``, and return notes for
    the user.

    Args:
        address: The Ray cluster on which a local captioning model runs.
        retry_failed: Retry the stills on which the captioner has failed. Otherwise it is asked only once about each.

    Raises:
        UserError: If the captioner cannot be used. The rows then hold the answers so far.
    """
    record = read_prompts(dataset) or PromptsRecord()
    if record.captioner is None:
        for still in stills:
            _set_fallback_caption(still, record.caption)
        return []

    captioner = BuildCaptioner(record.captioner, trigger=record.trigger is not None, of_stills=True)
    mark = f" #{captioner.fingerprint[:8]}"

    # A still without a caption gets the fallback for now. So does one on which this captioner has failed, because
    # --caption may have changed. The answer of another captioner stays until it is replaced.
    pending_stills = []
    for still in stills:
        source = still.get("caption_source") or ""
        has_failed = source.endswith(CAPTIONER_FAILED_SUFFIX + mark)
        if has_failed or not source:
            _set_fallback_caption(still, record.caption, (CAPTIONER_FAILED_SUFFIX + mark) * has_failed)
        if not source.endswith(mark) or (has_failed and retry_failed):
            pending_stills.append(still)

    if pending_stills:
        work = _StillCaptioningWork(dataset, pending_stills, record.caption, captioner.check(), mark)
        sizes = {block: len(samples) for block, samples in work.iter_blocks()}
        captioner.ask(dataset, work, console or Console(quiet=True), address, sizes)
    num_failed = sum(CAPTIONER_FAILED_SUFFIX in still["caption_source"] for still in stills)
    return (
        [f"note: the captioner failed on {pluralize(num_failed, 'still')} (pass --captioner again to retry)"]
        if num_failed
        else []
    )


def describe_still(still: StillRow) -> str:
    """Return a measured caption for a still. It names only the framing, since nothing else is certain in a single image."""
    face_px = dict(still.get("statistics") or ()).get("face_height_px")

    # The crop is (x0, y0, x1, y1) in pixels, so the ratio below is the face's fraction of the image's height.
    crop = still.get("crop")
    framing = classify_framing(face_px / (crop[3] - crop[1])) if face_px and crop else None
    return f"A {framing or 'photo'} of a person."


def _set_fallback_caption(still: StillRow, caption_option: str | None, source_suffix: str = "") -> None:
    """Give a still the text of ``--caption``, or else a measured caption, and append ``source_suffix`` to its source."""
    still.update(
        caption=caption_option or describe_still(still),
        caption_source=(CAPTION_OPTION_SOURCE if caption_option else MEASURED) + source_suffix,
    )


class _StillCaptioningWork:
    """A :class:`faceloom.captioning.selection.CaptionWorkload` that writes its answers into the rows of stills.

    Args:
        caption_option: The text of ``--caption``, which a still gets if the captioner fails.
        name: The name of the captioning model.
        mark: The suffix of ``caption_source`` that identifies the captioner.
    """

    open: tuple[int, ...] = ()
    """The blocks that were handed out and still need saving. There are none, because answers go straight into the rows."""

    def __init__(self, root: Path, stills: list[StillRow], caption_option: str | None, name: str, mark: str) -> None:
        self._root = root.absolute()
        self._given = caption_option
        self._name = name
        self._mark = mark
        self._stills = {still["still_id"]: still for still in stills}
        self._failures = CaptionFailureCounter()
        self.blocks = -(-len(stills) // _STILLS_PER_BLOCK)

    def iter_blocks(self) -> Iterator[tuple[int, list[Sample]]]:
        """Yield the stills in numbered blocks, as samples for the captioner."""
        stills = list(self._stills.values())
        for block in range(self.blocks):
            yield (
                block,
                [
                    self._make_sample(still)
                    for still in stills[block * _STILLS_PER_BLOCK : (block + 1) * _STILLS_PER_BLOCK]
                ],
            )

    def take(self, answer: CaptionAnswer) -> None:
        """Write an answer, or a fallback caption, into its still's row. Raise :class:`UserError` after too many failures."""
        still = self._stills[answer.clip_id]
        failed_before = still["caption_source"].endswith(CAPTIONER_FAILED_SUFFIX + self._mark)
        if text := to_single_line(answer.text or ""):
            still.update(caption=text, caption_source=BUILD_SOURCE_PREFIX + self._name + self._mark)
        else:
            _set_fallback_caption(still, self._given, CAPTIONER_FAILED_SUFFIX + self._mark)
        track_captioner_failures(self._failures, answer, self._name, failed_before=failed_before)

    def save(self, number: int) -> None:
        """Do nothing, because the caller of :func:`caption_stills` stores the rows."""

    def _make_sample(self, still: StillRow) -> Sample:
        """Wrap a still as a sample whose image is read on demand."""
        read_image = partial(_read_still_image, self._root, f"{STILLS_FOLDER}/{still['file']}")
        return Sample(still["still_id"], still["source_key"], still.get, CaptionImages(read_image))


def _read_still_image(root: Path, name: str) -> list[Image.Image]:
    """Read and shrink a still's image, and return it as a list of one. Raise :class:`UserError` if it is unreadable."""
    try:
        return [
            shrink_for_captioner(Image.open(io.BytesIO(read_dataset_file(root, name) or b""), formats=("JPEG", "PNG")))
        ]
    except OSError, Image.DecompressionBombError:
        raise UserError(
            f"{root / name} cannot be read; to check the whole dataset, run: faceloom verify {quote_path(root)}"
        ) from None
