"""``videos.txt`` with ``prompts.txt``, as CogVideoX and finetrainers read them: line n describes video n."""

from pathlib import Path

from faceloom.errors import UserError
from faceloom.inputs._plain_text import decode_text
from faceloom.inputs.delimited import is_text, read_lines

VIDEO_LIST_FILES = ("videos.txt", "video.txt", "video_paths.txt", "video_path.txt")
CAPTION_LIST_FILES = ("prompts.txt", "prompt.txt", "captions.txt", "caption.txt")


class UnequalLines(UserError):
    """The ``videos`` are more or fewer than their captions."""

    videos: tuple[str, ...] = ()


def find_paired_file(path: Path) -> Path | None:
    """The other file of the pair, if ``path`` is one."""
    name = path.name.lower()
    names = CAPTION_LIST_FILES if name in VIDEO_LIST_FILES else VIDEO_LIST_FILES if name in CAPTION_LIST_FILES else ()
    stems = (spell(name.removesuffix(".txt")) for name in names for spell in (str.lower, str.capitalize, str.upper))
    others = (path.parent / f"{stem}.{suffix}" for stem in stems for suffix in ("txt", "TXT"))
    return next((other for other in others if other.is_file()), None)


def pair_lines(path: Path, partner: Path) -> list[tuple[int, dict[str, str]]]:
    """The rows with their lines. Raises :class:`UserError`."""
    files = (path, partner) if path.name.lower() in VIDEO_LIST_FILES else (partner, path)
    videos, captions = map(_read, files)
    named = [(line, video) for line, video in enumerate(videos, 1) if video]
    texts = [*filter(None, captions)]  # the trainers skip empty lines
    if len(texts) < len(named) and len(captions) == len(videos):
        texts = [captions[line - 1] for line, _ in named]
    if len(texts) != len(named):
        error = UnequalLines(
            f"{files[0]} and {files[1].name} have {len(named):,} and {len(texts):,} lines, so it is not clear which caption "
            "belongs to which video; give each video one line in both"
        )
        error.videos = tuple(videos)
        raise error
    return [(line, {"video": video, "prompt": text}) for (line, video), text in zip(named, texts, strict=True)]


def _read(path: Path) -> list[str]:
    """Without the empty lines at the end, which would hide that one is missing further up."""
    text = "".join(read_lines(path))
    try:
        text = text if is_text(text) else decode_text(text.encode(errors="surrogateescape"))
    except ValueError as error:
        raise UserError(f"{path}: {error}") from None
    return [line.strip() for line in text.rstrip().split("\n")]
