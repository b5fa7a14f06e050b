"""The marks that Data-Juicer, LLaVA and similar tools put into a text where a video belongs, or where a chunk ends."""

import re

_CHUNK_END = re.compile(r"<\|(?:__dj__eoc|eoc|endofchunk)\|>")
_CERTAIN = (
    r"<__dj__\w+>|<\|__dj__\w+\|>|<(?:im|vid)_(?:start|end|patch)>"
    r"|<\|(?:(?:video|image|audio)(?:_pad|_\d+)?|(?:vision|im)_(?:start|end)|eoc|endofchunk|endoftext)\|>"
)
_BARE = r"<(?:video|image|audio)(?:[ _-]?\d+)?>"
_MARKS = re.compile(rf"(?:(?:{_CERTAIN}|{_BARE})\s*)+")
_OF_VIDEO = re.compile(r"<__dj__video>|<video(?:[ _-]?\d+)?>|<\|video(?:_pad|_\d+)?\|>")
_VIDEOS = re.compile(rf"((?:(?:{_OF_VIDEO.pattern})\s*)+)")
_ELEMENT = re.compile(r"</(?:video|image|audio)>")
_BOUNDARY = re.compile(r"(?:\A|[\n.!?。\uff01\uff1f])[^\S\n]*\Z")


def strip_placeholders(text: str) -> str:
    """``text`` without marks. A bare ``<video>`` within a sentence, or with ``</video>``, is part of the caption."""
    if "<" not in text:
        return text
    has_elements = _ELEMENT.search(text) is not None

    def replace(marks: re.Match[str]) -> str:
        begins = _BOUNDARY.search(text[max(0, marks.start() - 16) : marks.start()])
        is_apart = begins or "\n" in marks[0] or marks.end() == len(text)
        return " " if re.search(_CERTAIN, marks[0]) or (is_apart and not has_elements) else marks[0]

    stripped = _MARKS.sub(replace, text)
    return text if stripped == text else re.sub(" +", " ", stripped).strip()


def split_text_by_video(text: str, videos: int) -> list[str]:
    """What a text says about each of so many ``videos``, without marks. The nth placeholder stands for the nth video.

    As in Data-Juicer, a chunk describes the videos in it. Raises ``ValueError`` if placeholders and videos do not pair up.
    """
    chunks = [chunk for chunk in _CHUNK_END.split(text) if chunk.strip()]
    marks = len(_OF_VIDEO.findall(text))
    if videos == 1:
        own = (chunk for chunk in chunks if not marks or _OF_VIDEO.search(chunk) or not re.search(_CERTAIN, chunk))
        return [" ".join(filter(None, (strip_placeholders(chunk).strip() for chunk in own)))]
    if marks == videos:
        return [strip_placeholders(share).strip() for chunk in chunks for share in _share_chunk(chunk)]
    if marks > 1 or (len(chunks) > 1 and (marks or len(chunks) != videos)):
        raise ValueError(f"does not have one placeholder for each of its {videos} videos; give each video its own row")
    return [strip_placeholders(each).strip() for each in (chunks if len(chunks) == videos else [text] * videos)]


def _share_chunk(chunk: str) -> list[str]:
    """A text for each placeholder. Neighbouring ones share it: Data-Juicer repeats the mark of a video that it splits."""
    pieces = _VIDEOS.split(chunk)
    texts = pieces[::2]
    runs = pieces[1::2]
    if not strip_placeholders(texts[0]).strip():
        texts = texts[1:]
    elif not strip_placeholders(texts[-1]).strip():
        texts = texts[:-1]
    else:
        texts = [" ".join(" ".join(texts).split())] * len(runs)
    return [text for text, run in zip(texts, runs, strict=True) for _ in _OF_VIDEO.findall(run)]
