"""Where captions come from: what was measured, a table, or a vision-language model behind an endpoint that the user names.

:mod:`faceloom.curation.captions.local_model` asks a model on this machine.
"""

import base64
import io
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from PIL import Image

from faceloom.curation.captions._endpoint import Endpoint
from faceloom.curation.captions.measured import describe
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.inputs import tables
from faceloom.inputs.cell_values import unguarded
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.weights import hub

PROMPT = (
    "These pictures are frames of one video, in their order. Describe it in one or two sentences, as a caption to train a "
    "video model with: who is seen and how, what the person does, the clothes, the light and the surroundings. Answer with "
    "the caption only."
)
_PICTURES = 4
MOST_TOKENS = 1024  # of an answer, with the thoughts before it
_THOUGHT = re.compile(r".*</think>", re.DOTALL)


class _Shown(NamedTuple):
    """A model sees the columns [``x0``, ``x1``) of a sample's first ``frames``, and is ``told`` something besides."""

    frames: int
    x0: int
    x1: int
    told: str


@dataclass(frozen=True)
class Sample:
    """A kept clip whose caption is asked for. ``field`` returns one of its fields, by name, as the dataset stores it."""

    clip_id: str
    source_key: str
    field: Callable[[str], Any]
    _shown: _Shown | None = None

    def _question(self, prompt: str) -> str:
        return prompt if self._shown is None else f"{self._shown.told} {prompt}"


@dataclass(frozen=True)
class CaptionSource:
    """``caption`` says what a sample shows, or None if it does not know. It is called from ``at_once`` threads."""

    name: str
    caption: Callable[[Sample], str | None]
    at_once: int = 1
    question: str = ""
    """What decides the captions besides ``name``, such as the prompt. A replacement resumes only with the same one."""


MEASURED = CaptionSource("measured", lambda sample: describe(sample.field))
"""Sentences made of what was measured."""


def of_table(path: AnyPath) -> CaptionSource:
    """The captions of a table with the column ``caption``, and ``clip_id`` or ``source``, the name of the clip's source.

    Raises :class:`UserError` that names a row without clip or source, or with another caption than an earlier one.
    """
    path = location(path)
    columns = {"caption": ("text", "prompt"), "clip_id": ("clip", "id"), "source": ("source_key", "video", "file")}
    found: dict[str, str] = {}
    for row in tables.Table(path, columns, ("caption",), "--table"):
        key = row.text("clip_id").lower() or unguarded(row.text("source"))
        if not key:
            raise row.bad("caption", "belongs to no clip; fill in clip_id or source")
        cell = row.cells.get("caption")
        # A caption may have several lines, which become one.
        one_line = " ".join(cell.split()) if isinstance(cell, str) else cell
        text = unguarded(replace(row, cells={**row.cells, "caption": one_line}).text("caption"))
        if text and found.setdefault(key, text) != text:
            raise row.bad("caption", "differs from that of an earlier row about the same clip; remove one of them")
    return CaptionSource(
        "table",
        lambda sample: found.get(sample.clip_id) or found.get(sample.source_key),
        question=fingerprint(captions=found),
    )


def of_model(
    url: str, model: str, prompt: str, key: str | None, at_once: int, max_tokens: int = MOST_TOKENS
) -> CaptionSource:
    """The answers of ``model`` at an endpoint with OpenAI's interface, which sees four frames of each sample.

    ``url`` ends before ``/chat/completions``. ``key`` is sent only there.
    """
    endpoint = Endpoint(url, model, key, max_tokens)

    def asked(sample: Sample) -> str:
        answer, cut_off = endpoint.ask(_message(pictures_of(sample), sample._question(prompt)))
        return caption_in(answer, cut_at=max_tokens if cut_off else None)

    return CaptionSource(model, asked, at_once, prompt)


def _try_model(url: str, model: str, key: str | None) -> None:
    """Raise :class:`UserError` unless ``model`` at this endpoint answers a question about a picture."""
    grey = Image.new("RGB", (224, 224), "grey")
    Endpoint(url, model, key, MOST_TOKENS).ask(_message([grey] * _PICTURES, "Name the colour, in one word."))


def _message(pictures: list[Image.Image], text: str) -> list[dict[str, Any]]:
    shown = [{"type": "image_url", "image_url": {"url": _as_url(picture)}} for picture in pictures]
    return [*shown, {"type": "text", "text": text}]


def pictures_of(sample: Sample) -> list[Image.Image]:
    """What a model sees of a sample: four frames, from the first to the last."""
    video = decode_video(sample.field("video.mp4"))
    if (part := sample._shown) is not None:
        video = video[: part.frames, :, part.x0 : part.x1]
    shown = video[np.linspace(0, len(video) - 1, _PICTURES).round().astype(int)]
    return [Image.fromarray(frame) for frame in shown]


def caption_in(answer: str, *, cut_at: int | None = None) -> str:
    """What a model answers after its thoughts, on one line.

    ``cut_at`` is the limit on tokens, if it was reached. Raises :class:`UserError` if the answer is unfinished or empty.
    """
    remedy = "raise --max-tokens, or use a model that does not reason"
    if cut_at is not None:
        raise UserError(f"the answer was cut off at the limit of {cut_at} tokens; {remedy}")
    caption = " ".join(_THOUGHT.sub("", answer).split())
    if "<think>" in caption:
        raise UserError(f"the answer ends in the middle of the model's thoughts; {remedy}")
    if not caption:
        raise UserError("the answer is empty")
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
