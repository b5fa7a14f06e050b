"""Read a ``videos.txt`` together with its ``prompts.txt``, as CogVideoX and finetrainers do: line n describes video n."""

import re
from pathlib import Path

from faceloom.errors import UserError
from faceloom.text.encoding import NotUnicode, decode_text

VIDEO_LIST_FILES = ("videos.txt", "video.txt", "video_paths.txt", "video_path.txt")
CAPTION_LIST_FILES = ("prompts.txt", "prompt.txt", "captions.txt", "caption.txt")


class UnequalLines(UserError):
    """The list of videos and the list of captions have different lengths."""

    videos: tuple[str, ...] = ()
    """The lines of the list of videos."""


def find_paired_file(path: Path) -> Path | None:
    """Return the caption list next to a video list, or the reverse. Return None if ``path`` is neither, or has no
    partner.
    """
    name = path.name.lower()
    names = CAPTION_LIST_FILES if name in VIDEO_LIST_FILES else VIDEO_LIST_FILES if name in CAPTION_LIST_FILES else ()
    stems = (spell(name.removesuffix(".txt")) for name in names for spell in (str.lower, str.capitalize, str.upper))
    candidates = (path.parent / f"{stem}.{suffix}" for stem in stems for suffix in ("txt", "TXT"))
    return next((candidate for candidate in candidates if candidate.is_file()), None)


def pair_lines(path: Path, partner: Path) -> list[tuple[int, dict[str, str]]]:
    """Pair each video with its caption, and return ``(line number, {"video": ..., "prompt": ...})`` for each.

    The two files may be passed in either order. Line numbers refer to the list of videos.

    Raises:
        UserError: If a file cannot be decoded, or the lines do not pair up.
    """
    files = (path, partner) if path.name.lower() in VIDEO_LIST_FILES else (partner, path)
    videos, captions = map(_read_stripped_lines, files)
    entries = [(line, video) for line, video in enumerate(videos, 1) if video]
    # The trainers skip empty lines. But if that leaves too few captions and both files are equally long, pair by line.
    texts = [*filter(None, captions)]
    if len(texts) < len(entries) and len(captions) == len(videos):
        texts = [captions[line - 1] for line, _ in entries]
    if len(texts) != len(entries):
        error = UnequalLines(
            f"{files[0]} and {files[1].name} have {len(entries):,} and {len(texts):,} lines, so it is not clear which "
            "caption belongs to which video; both files need one line per video"
        )
        error.videos = tuple(videos)
        raise error
    return [(line, {"video": video, "prompt": text}) for (line, video), text in zip(entries, texts, strict=True)]


def _read_stripped_lines(path: Path) -> list[str]:
    """Return the stripped lines of a text file. Empty lines at the end are dropped, as they could hide a missing line
    above.
    """
    try:
        text = decode_text(path.read_bytes())
    except NotUnicode as error:
        raise UserError(f"{path}, line {error.line}: {error}") from None
    return [line.strip() for line in re.split(r"\r\n?|\n", text.rstrip())]
