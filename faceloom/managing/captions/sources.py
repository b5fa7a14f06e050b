"""Where captions come from: what was measured, a table, or a vision-language model behind an endpoint that the user names.

:mod:`faceloom.managing.captions.local_model` asks a model on this machine.
"""

import base64
import io
import re
import threading
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from PIL import Image

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.managing._matching import get_exact_name
from faceloom.managing.captions._endpoint import ChatEndpoint
from faceloom.managing.captions._replies import REFUSAL_MESSAGE_PREFIX, is_refusal, unwrap_reply
from faceloom.managing.captions._table import CaptionTableMatch, match_caption_table, read_caption_table
from faceloom.managing.captions.measured import describe
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.weights import hub

_QUESTION = (
    "These pictures are frames of one video, in their order. Describe it in one or two sentences, as a caption to train a "
    "video model with: {}, what the person does, the clothes, the light and the surroundings. Answer with the caption only."
)
PROMPT = _QUESTION.format("the framing, what the person looks like (give no name)")
_ORIGINAL_PROMPTS = {PROMPT: _QUESTION.format("who is seen and how")}
"""Fingerprints keep it, so that nobody pays for the same answers again."""
_PICTURES = 4
MOST_TOKENS = 1024  # of an answer, with the thoughts before it
_TOKEN_LIMITS = (MOST_TOKENS, 4096, 16384)
"""For a model that reasons, unless the user sets a limit."""
_THOUGHT = re.compile(r"<(?:think|thinking|thought|reasoning)>|◁think▷|\[THINK\]")


class _CaptionImages(NamedTuple):
    """A model sees these ``pictures`` instead of the sample's video, and is ``told`` something besides."""

    pictures: Callable[[], list[Image.Image]]
    told: str = ""


@dataclass(frozen=True)
class Sample:
    """A kept clip whose caption is asked for. ``field`` returns one of its fields, by name, as the dataset stores it."""

    clip_id: str
    source_key: str
    field: Callable[[str], Any]
    _shown: _CaptionImages | None = None

    def _question(self, prompt: str) -> str:
        return prompt if self._shown is None else f"{self._shown.told} {prompt}".lstrip()


@dataclass(frozen=True)
class CaptionSource:
    """``caption`` says what a sample shows, or None if it does not know. It is called from ``at_once`` threads."""

    name: str
    caption: Callable[[Sample], str | None]
    at_once: int = 1
    question: str = ""
    """What decides the captions besides ``name``, such as the prompt. A replacement resumes only with the same one."""
    _stopping: threading.Event | None = None
    """Ends the calls of ``caption`` that are waiting."""
    _match: Callable[[Path], CaptionTableMatch] | None = None
    """Finds the samples of a dataset that a table means."""


MEASURED = CaptionSource("measured", lambda sample: describe(sample.field))
"""Sentences made of what was measured."""


def of_table(path: AnyPath) -> CaptionSource:
    """The captions of a table with the column ``caption``, and one that names a sample, a clip or a video.

    ``give_captions`` matches the names as ``faceloom captions --table`` does, and logs the rows without effect. Raises
    :class:`UserError` that names a row without a name, or with another caption than an earlier one.
    """
    read = read_caption_table(path := location(path))
    # Whoever asks the source itself has no dataset, so only the very id or key counts.
    texts = {get_exact_name(entry): str(entry.value) for entry in read[0]}
    return replace(_make_table_source(texts), _match=partial(match_caption_table, path, read=read))


def _make_table_source(found: dict[str, str]) -> CaptionSource:
    return CaptionSource(
        "table",
        lambda sample: found.get(sample.clip_id) or found.get(sample.source_key),
        question=fingerprint(captions=found),
    )


def of_model(
    url: str, model: str, prompt: str, key: str | None, at_once: int, max_tokens: int | None = None
) -> CaptionSource:
    """The answers of ``model`` at an endpoint with OpenAI's interface, which sees four frames of each sample.

    ``url`` ends before ``/chat/completions``. ``key`` is sent only there. Without ``max_tokens``, an answer that is cut off
    is asked for again with more.
    """
    endpoint = ChatEndpoint(url, model, key, (max_tokens,) if max_tokens else _TOKEN_LIMITS)

    def asked(sample: Sample) -> str:
        answer, cut_at = endpoint.ask(_message(pictures_of(sample), sample._question(prompt)))
        return caption_in(answer, cut_at=cut_at)

    return CaptionSource(model, asked, at_once, prompt, endpoint.stopping)


def _try_model(source: CaptionSource) -> None:
    """Raise :class:`UserError` unless ``source`` finishes an answer to its question about grey pictures."""
    grey = _CaptionImages(lambda: [Image.new("RGB", (224, 224), "grey")] * _PICTURES)
    try:
        source.caption(Sample("", "", lambda _: None, grey))
    except UserError as error:
        if not str(error).startswith(REFUSAL_MESSAGE_PREFIX):  # "I cannot see a person" is right
            raise


def _message(pictures: list[Image.Image], text: str) -> list[dict[str, Any]]:
    shown = [{"type": "image_url", "image_url": {"url": _as_url(picture)}} for picture in pictures]
    return [*shown, {"type": "text", "text": text}]


def pictures_of(sample: Sample) -> list[Image.Image]:
    """What a model sees of a sample: four frames, from the first to the last."""
    if sample._shown is not None:
        return sample._shown.pictures()
    return [Image.fromarray(frame) for frame in _sample_frames_evenly(decode_video(sample.field("video.mp4")))]


def _sample_frames_evenly(frames: np.ndarray) -> np.ndarray:
    return np.asarray(frames[np.linspace(0, len(frames) - 1, _PICTURES).round().astype(int)])


def caption_in(answer: str, *, cut_at: int | None = None) -> str:
    """What a model answers after its thoughts, on one line and without markup.

    ``cut_at`` is the limit on tokens, if it was reached. Raises :class:`UserError` if the answer is unfinished, empty or
    a refusal.
    """
    remedy = "raise --max-tokens, or use a model that does not reason"
    if cut_at is not None:
        raise UserError(f"the answer was cut off at the limit of {cut_at} tokens; {remedy}")
    caption = unwrap_reply(answer)
    if _THOUGHT.search(caption):
        raise UserError(f"the answer ends in the middle of the model's thoughts; {remedy}")
    if not caption:
        raise UserError("the answer is empty")
    if is_refusal(caption):
        raise UserError(f"{REFUSAL_MESSAGE_PREFIX}: {caption[:200]!r}")
    return caption


def _find_model(model: str) -> tuple[str, Path]:
    """The name that captions of a local ``model`` get, and its folder. A model of the hub is fetched at first use."""
    if Path(model).is_dir():
        return Path(model).resolve().name, Path(model)
    remedy = "give its folder, or the --endpoint that serves it"
    try:
        folder = hub.fetch(model, wanted_by="--model")
    except UserError as error:
        raise UserError(f"{error}\nor {remedy}") from None
    if folder is None:
        raise UserError(f"--model: {model!r} is neither a folder nor an id on the Hugging Face hub; {remedy}")
    return model, folder


def _as_url(picture: Image.Image) -> str:
    file = io.BytesIO()
    picture.save(file, "JPEG", quality=90)
    return "data:image/jpeg;base64," + base64.b64encode(file.getvalue()).decode()
