"""Handle the special tokens that Data-Juicer, LLaVA and similar tools put into captions.

A *placeholder*, such as ``<video>``, marks where a video belongs. Other tokens end a *chunk*, which is a section of the
text that describes the videos whose placeholders it contains.
"""

import re

_CHUNK_END = re.compile(r"<\|(?:__dj__eoc|eoc|endofchunk)\|>")
_UNAMBIGUOUS_TAG = (
    r"<__dj__\w+>|<\|__dj__\w+\|>|<(?:im|vid)_(?:start|end|patch)>"
    r"|<\|(?:(?:video|image|audio)(?:_pad|_\d+)?|(?:vision|im)_(?:start|end)|eoc|endofchunk|endoftext)\|>"
)
"""A pattern for tokens that cannot be ordinary text, such as ``<|video_pad|>``."""
_AMBIGUOUS_TAG = r"<(?:video|image|audio)(?:[ _-]?\d+)?>"
"""A pattern for tags such as ``<video>``, which may be placeholders or part of the caption."""
_TOKEN_RUN = re.compile(rf"(?:(?:{_UNAMBIGUOUS_TAG}|{_AMBIGUOUS_TAG})\s*)+")
_VIDEO_PLACEHOLDER = re.compile(r"<__dj__video>|<video(?:[ _-]?\d+)?>|<\|video(?:_pad|_\d+)?\|>")
_VIDEO_PLACEHOLDER_RUN = re.compile(rf"((?:(?:{_VIDEO_PLACEHOLDER.pattern})\s*)+)")
_CLOSING_TAG = re.compile(r"</(?:video|image|audio)>")
_SENTENCE_BOUNDARY = re.compile(r"(?:\A|[\n.!?。\uff01\uff1f])[^\S\n]*\Z")
"""Matches if a new sentence or line would begin at the end of the searched text."""


def strip_placeholders(text: str) -> str:
    """Remove placeholders and other special tokens from a text.

    A plain tag such as ``<video>`` is kept as part of the caption if it stands within a sentence, or if the text has a
    closing tag such as ``</video>``.
    """
    if "<" not in text:
        return text
    has_closing_tags = _CLOSING_TAG.search(text) is not None

    def replace(tokens: re.Match[str]) -> str:
        starts_sentence = _SENTENCE_BOUNDARY.search(text[max(0, tokens.start() - 16) : tokens.start()])
        stands_apart = starts_sentence or "\n" in tokens[0] or tokens.end() == len(text)
        return " " if re.search(_UNAMBIGUOUS_TAG, tokens[0]) or (stands_apart and not has_closing_tags) else tokens[0]

    stripped = _TOKEN_RUN.sub(replace, text)
    return text if stripped == text else re.sub(" +", " ", stripped).strip()


def split_text_by_video(text: str, videos: int) -> list[str]:
    """Split a text into one description per video, with the special tokens removed.

    The n-th placeholder stands for the n-th video and, as in Data-Juicer, a chunk describes the videos in it. Without
    placeholders, each video gets one chunk, or the whole text if there is only one chunk.

    For example, ``<video> A dog. <video> A cat.`` gives ``A dog.`` and ``A cat.`` for two videos.

    Args:
        videos: The number of videos.

    Raises:
        ValueError: If the placeholders or chunks cannot be matched to the videos.
    """
    chunks = [chunk for chunk in _CHUNK_END.split(text) if chunk.strip()]
    num_placeholders = len(_VIDEO_PLACEHOLDER.findall(text))

    # If the text has video placeholders, skip the chunks that have only other special tokens, such as an image's. Join
    # the rest.
    if videos == 1:
        relevant_chunks = (
            chunk
            for chunk in chunks
            if not num_placeholders or _VIDEO_PLACEHOLDER.search(chunk) or not re.search(_UNAMBIGUOUS_TAG, chunk)
        )
        return [" ".join(filter(None, (strip_placeholders(chunk).strip() for chunk in relevant_chunks)))]
    if num_placeholders == videos:
        return [strip_placeholders(description).strip() for chunk in chunks for description in _split_chunk(chunk)]
    if num_placeholders > 1 or (len(chunks) > 1 and (num_placeholders or len(chunks) != videos)):
        raise ValueError(
            f"does not have exactly one placeholder for each of its {videos} videos; put each video in its own row"
        )
    return [
        strip_placeholders(video_text).strip() for video_text in (chunks if len(chunks) == videos else [text] * videos)
    ]


def _split_chunk(chunk: str) -> list[str]:
    """Return the text that belongs to each video placeholder in a chunk.

    If the chunk starts with a placeholder, each gets the text after it. If it only ends with one, each gets the text
    before it. Otherwise, all get the whole text. Adjacent placeholders share one text, because Data-Juicer repeats the
    placeholder of a video that it splits.
    """
    texts_and_runs = _VIDEO_PLACEHOLDER_RUN.split(chunk)
    texts = texts_and_runs[::2]
    runs = texts_and_runs[1::2]
    if not strip_placeholders(texts[0]).strip():
        texts = texts[1:]
    elif not strip_placeholders(texts[-1]).strip():
        texts = texts[:-1]
    else:
        texts = [" ".join(" ".join(texts).split())] * len(runs)
    return [text for text, run in zip(texts, runs, strict=True) for _ in _VIDEO_PLACEHOLDER.findall(run)]
