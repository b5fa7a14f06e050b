"""The sources of captions: measurements, a user's table, or a vision-language model behind an endpoint.

Each is a :class:`CaptionSource`. For a model that runs on this machine, see
:mod:`faceloom.captioning.local_model`.
"""

import base64
import io
import re
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from faceloom.captioning.endpoint import ChatEndpoint
from faceloom.captioning.sentence import describe
from faceloom.captions.samples import CaptionImages, Sample
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.shards.side_tables.caption_cleaning import REFUSAL_MESSAGE_PREFIX, is_refusal, unwrap_reply
from faceloom.shards.video import decode_video
from faceloom.weights import hub
from faceloom.weights.permissions import check_readable

PROMPT_TEMPLATE = (
    "These pictures are frames of one video, in their order. Describe it in one or two sentences, as a caption to train a "
    "video model with: {}, what the person does, the clothes, the light and the surroundings. Answer with the caption only."
)
PROMPT = PROMPT_TEMPLATE.format("the framing, what the person looks like (give no name)")
"""The default prompt for a vision-language model."""
_NUM_FRAMES = 4
"""The number of frames of a sample that a model sees."""
MAX_TOKENS = 1024
"""The default limit on the tokens of an answer, including any reasoning before it."""
TOKEN_LIMITS = (MAX_TOKENS, 4096, 16384)
"""The ascending token limits that make room for a reasoning model, unless the user sets a limit."""
_REASONING_START_PATTERN = re.compile(r"<(?:think|thinking|thought|reasoning)>|◁think▷|\[THINK\]")


@dataclass(frozen=True)
class CaptionSource:
    """Something that gives captions, such as a model or a table.

    Attributes:
        name: The name that is stored with each caption as its source.
        caption: Returns the caption of a sample, or None if the source has none.
        at_once: The number of threads that may call ``caption`` at the same time.
    """

    name: str
    caption: Callable[[Sample], str | None]
    at_once: int = 1
    question: str = ""
    """What determines the captions besides ``name``, such as the prompt. An interrupted run with ``--replace`` resumes
    only if this is unchanged.
    """
    stopping: threading.Event | None = None
    """An event that, when set, ends the calls of ``caption`` that are waiting."""


MEASURED = CaptionSource("measured", lambda sample: describe(sample.field))
"""The source that generates a sentence from a sample's landmarks and statistics."""


def make_table_source(captions: dict[str, str]) -> CaptionSource:
    """Return the source ``table``, which looks a sample up in ``captions`` by its id, or else by its source key."""
    return CaptionSource(
        "table",
        lambda sample: captions.get(sample.clip_id) or captions.get(sample.source_key),
        question=fingerprint(captions=captions),
    )


def of_model(
    url: str, model: str, prompt: str, key: str | None, at_once: int, max_tokens: int | None = None
) -> CaptionSource:
    """Return a source that sends four frames of each sample to a model at an OpenAI-compatible endpoint.

    Args:
        url: The base URL, without ``/chat/completions``.
        key: The API key, which is sent only to that URL, or None.
        at_once: The number of concurrent requests.
        max_tokens: The maximum length of an answer. By default, an answer that is truncated is requested again with more
            tokens.
    """
    endpoint = ChatEndpoint(url, model, key, (max_tokens,) if max_tokens else TOKEN_LIMITS)

    def caption_sample(sample: Sample) -> str:
        answer, truncated_at = endpoint.ask(_make_message_content(pictures_of(sample), sample.question(prompt)))
        return caption_in(answer, truncated_at=truncated_at)

    return CaptionSource(model, caption_sample, at_once, prompt, endpoint.stopping)


def try_model(source: CaptionSource) -> None:
    """Test a source on grey images, and raise :class:`UserError` unless it gives a complete answer or a refusal."""
    grey_images = CaptionImages(lambda: [Image.new("RGB", (224, 224), "grey")] * _NUM_FRAMES)
    try:
        source.caption(Sample("", "", lambda _: None, grey_images))
    except UserError as error:
        # A refusal such as "I cannot see a person" is a correct answer for these images.
        if not str(error).startswith(REFUSAL_MESSAGE_PREFIX):
            raise


def _make_message_content(images: list[Image.Image], text: str) -> list[dict[str, Any]]:
    """Return the content of a chat message in OpenAI's format: the images, followed by the text."""
    image_parts = [{"type": "image_url", "image_url": {"url": _encode_data_url(image)}} for image in images]
    return [*image_parts, {"type": "text", "text": text}]


def pictures_of(sample: Sample) -> list[Image.Image]:
    """Return the images that a model sees of a sample.

    These are four evenly spaced frames from the first to the last, unless the sample brings its own images.
    """
    if sample.images is not None:
        return sample.images.load_images()
    return [Image.fromarray(frame) for frame in sample_frames_evenly(decode_video(sample.field("video.mp4")))]


def sample_frames_evenly(frames: np.ndarray) -> np.ndarray:
    """Return four evenly spaced frames of a video, including the first and the last."""
    return np.asarray(frames[np.linspace(0, len(frames) - 1, _NUM_FRAMES).round().astype(int)])


def caption_in(answer: str, *, truncated_at: int | None = None) -> str:
    """Extract the caption from a model's answer: the text after any reasoning, on one line and without markup.

    Args:
        truncated_at: The token limit, if it truncated the answer.

    Raises:
        UserError: If the answer is unfinished, empty or a refusal.
    """
    remedy = "raise --max-tokens, or use a model that does not reason"
    if truncated_at is not None:
        raise UserError(f"the answer was cut off at the limit of {truncated_at} tokens; {remedy}")
    caption = unwrap_reply(answer)
    if _REASONING_START_PATTERN.search(caption):
        raise UserError(f"the answer ends in the middle of the model's reasoning; {remedy}")
    if not caption:
        raise UserError("the answer is empty")
    if is_refusal(caption):
        raise UserError(f"{REFUSAL_MESSAGE_PREFIX}: {caption[:200]!r}")
    return caption


def find_model(model: str) -> tuple[str, Path]:
    """Return the name that is stored with a local model's captions, and the model's folder.

    Args:
        model: A folder, or the id of a model on the Hugging Face hub, which is downloaded at first use.

    Raises:
        UserError: If it is neither, or cannot be downloaded.
    """
    if Path(model).is_dir():
        check_readable(Path(model))
        return Path(model).resolve().name, Path(model)
    remedy = "pass its folder, or the --endpoint that serves it"
    try:
        folder = hub.fetch(model, wanted_by="--model")
    except UserError as error:
        raise UserError(f"{error}\nor {remedy}") from None
    if folder is None:
        raise UserError(f"--model: {model!r} is neither a folder nor an id on the Hugging Face hub; {remedy}")
    return model, folder


def _encode_data_url(image: Image.Image) -> str:
    """Encode an image as a JPEG in a ``data:`` URL."""
    buffer = io.BytesIO()
    image.save(buffer, "JPEG", quality=90)
    return "data:image/jpeg;base64," + base64.b64encode(buffer.getvalue()).decode()
