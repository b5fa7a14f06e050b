"""Gives stills their captions: the captioner's, else ``--caption``, else a measured sentence."""

import io
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from PIL import Image
from rich.console import Console

from faceloom._text.cells import to_single_line
from faceloom.building._prompts.asking import track_captioner_failures
from faceloom.building._prompts.captioner import BuildCaptioner
from faceloom.building._prompts.pictures import shrink_for_captioner
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing.captions._by_build import (
    BUILD_SOURCE_PREFIX,
    CAPTION_OPTION_SOURCE,
    CAPTIONER_FAILED_SUFFIX,
    MEASURED,
)
from faceloom.managing.captions._captioning import CaptionAnswer, CaptionFailureCounter
from faceloom.managing.captions._claims import classify_framing
from faceloom.managing.captions.sources import Sample, _CaptionImages
from faceloom.shards._decisions.stills import STILLS_FOLDER, StillRow
from faceloom.shards._format.inventory import read_dataset_file
from faceloom.shards._side_tables.prompts import PromptsRecord, read_prompts

_IN_A_PART = 256


def caption_stills(
    dataset: Path,
    stills: Sequence[StillRow],
    console: Console | None = None,
    address: str | None = None,
    *,
    again: bool = False,
) -> list[str]:
    """Set ``caption`` and ``caption_source`` of these rows, as ``prompts.json`` says. Returns notes.

    The captioner is asked once about each; where it has failed, only ``again``. A local one runs on the cluster at
    ``address``. Raises :class:`UserError` if it cannot be used; the rows then have the answers so far.
    """
    record = read_prompts(dataset) or PromptsRecord()
    if record.captioner is None:
        for still in stills:
            _stand_in(still, record.caption)
        return []
    captioner = BuildCaptioner(record.captioner, trigger=record.trigger is not None, of_stills=True)
    mark, waiting = f" #{captioner.fingerprint[:8]}", []
    for still in stills:
        source = still.get("caption_source") or ""
        failed = source.endswith(CAPTIONER_FAILED_SUFFIX + mark)
        if failed or not source:
            _stand_in(still, record.caption, (CAPTIONER_FAILED_SUFFIX + mark) * failed)
        if not source.endswith(mark) or (failed and again):
            waiting.append(still)
    if waiting:
        work = _Asking(dataset, waiting, record.caption, captioner.check(), mark)
        sizes = {part: len(samples) for part, samples in work.parts()}
        captioner.ask(dataset, work, console or Console(quiet=True), address, sizes)
    lacking = sum(CAPTIONER_FAILED_SUFFIX in still["caption_source"] for still in stills)
    return [f"note: the captioner failed at {pluralize(lacking, 'still')} (give it again to retry)"] if lacking else []


def describe_still(still: StillRow) -> str:
    """What is sure of one picture: its framing."""
    face_px = dict(still.get("statistics") or ()).get("face_height_px")
    crop = still.get("crop")
    shot = classify_framing(face_px / (crop[3] - crop[1])) if face_px and crop else None
    return f"A {shot or 'photo'} of a person."


def _stand_in(still: StillRow, given: str | None, mark: str = "") -> None:
    still.update(
        caption=given or describe_still(still), caption_source=(CAPTION_OPTION_SOURCE if given else MEASURED) + mark
    )


class _Asking:
    """A :class:`faceloom.managing.captions._captioning.CaptionWorkload` whose answers go into the rows ``stills``."""

    open: tuple[int, ...] = ()

    def __init__(self, root: Path, stills: list[StillRow], given: str | None, name: str, mark: str) -> None:
        self._root = root.absolute()
        self._given = given
        self._name = name
        self._mark = mark
        self._stills = {still["still_id"]: still for still in stills}
        self._failures = CaptionFailureCounter()
        self.blocks = -(-len(stills) // _IN_A_PART)

    def parts(self) -> Iterator[tuple[int, list[Sample]]]:
        stills = list(self._stills.values())
        for part in range(self.blocks):
            yield part, [self._show(still) for still in stills[part * _IN_A_PART : (part + 1) * _IN_A_PART]]

    def take(self, answer: CaptionAnswer) -> None:
        still = self._stills[answer.clip_id]
        failed_before = still["caption_source"].endswith(CAPTIONER_FAILED_SUFFIX + self._mark)
        if text := to_single_line(answer.text or ""):
            still.update(caption=text, caption_source=BUILD_SOURCE_PREFIX + self._name + self._mark)
        else:
            _stand_in(still, self._given, CAPTIONER_FAILED_SUFFIX + self._mark)
        track_captioner_failures(self._failures, answer, self._name, failed_before=failed_before)

    def save(self, number: int) -> None:
        """The caller stores the rows."""

    def _show(self, still: StillRow) -> Sample:
        read = partial(_read_picture, self._root, f"{STILLS_FOLDER}/{still['file']}")
        return Sample(still["still_id"], still["source_key"], still.get, _CaptionImages(read))


def _read_picture(root: Path, name: str) -> list[Image.Image]:
    try:
        return [
            shrink_for_captioner(Image.open(io.BytesIO(read_dataset_file(root, name) or b""), formats=("JPEG", "PNG")))
        ]
    except (OSError, Image.DecompressionBombError):
        raise UserError(
            f"{root / name} cannot be read; find all damage with: faceloom verify {quote_path(root)}"
        ) from None
