"""The demo's footage: real clips, a split screen of two of them, and one truncated file, because no real clip fails."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from PIL import Image

from faceloom.curation._split_screen import make_split_screen
from faceloom.curation.footage.given_files import read_image
from faceloom.curation.landmark_videos import render_clip, retarget
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.notes import why_not_kept
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import AnyPath, location
from faceloom.weights import models
from faceloom.weights.node_models import bring_to_node

PORTRAIT = "demo/astronaut.png"
"""Its name in ``models.toml``."""
_HEAD = (slice(0, 288), slice(80, 368))
"""Rows and columns of the portrait around the astronaut's head, which is only a quarter of the picture's height."""


@dataclass(frozen=True)
class DemoClip:
    """A clip of the demo, its footage (a name in ``models.toml``), and its outcome in ``faceloom demo``.

    ``because`` is the rule that rejects the clip, or the class of the error it fails with. It is empty for a kept clip.
    ``share`` is how much of the file the clip has, counted from the beginning.
    """

    name: str
    footage: str
    outcome: Literal["kept", "rejected", "failed"]
    because: str = ""
    share: float = 1.0
    beside: str = ""
    """The footage in the other half of a split screen."""


DEMO = (
    DemoClip("woman.mp4", "demo/woman.mp4", "kept"),
    DemoClip("man.mp4", "demo/man.mp4", "rejected", "too_short"),
    DemoClip("man_then_cartoon.mov", "demo/man_then_cartoon.mov", "rejected", "no_face"),
    DemoClip("man_in_car.mp4", "demo/carphone_pristine.mp4", "kept"),
    DemoClip("split_screen.mp4", "demo/woman.mp4", "kept", beside="demo/carphone_pristine.mp4"),
    # Among the bicycles, someone's face shows for a moment.
    DemoClip("bicycles.mp4", "demo/bikes.mp4", "rejected", "no_face"),
    # Its table was at the end, so nothing of it can be read.
    DemoClip("cut_short.mp4", "demo/man.mp4", "failed", "TruncatedVideoError", share=0.6),
)


def demo_clips(folder: AnyPath) -> list[Clip]:
    """Write the demo's videos into ``folder`` and return their clips in the order of :data:`DEMO`.

    The files have the same bytes every time on one machine.
    Raises :class:`UserError` if the footage is not available or ``folder`` cannot be written to.
    """
    folder = location(folder)
    files = bring_to_node(dict.fromkeys((clip.footage for clip in DEMO), "the demo"))
    folder = folder.absolute()
    try:
        make_folder(folder)
        for clip in DEMO:
            own = files[clip.footage]
            whole = make_split_screen(own, files[clip.beside]) if clip.beside else own.read_bytes()
            path, video = folder / clip.name, whole[: round(len(whole) * clip.share)]
            if not path.is_file() or path.read_bytes() != video:  # a build reads a file again if its date changes
                write_atomic(path, video)
    except OSError as error:
        raise UserError(
            f"cannot write the demo's videos to {folder}: {error.strerror}; choose another --root"
        ) from None
    licences = {name: row.licence for name, row in models.files().items()}
    of_clips = {
        clip.name: " and ".join(licences[each] for each in (clip.footage, clip.beside) if each) for clip in DEMO
    }
    return [Clip("demo", name, str(folder / name), licence=licence) for name, licence in of_clips.items()]


def landmark_videos(dataset: AnyPath, videos: AnyPath, folder: AnyPath) -> tuple[Path, Path]:
    """Write two videos: the woman's landmarks beside her frames, and her motion on an astronaut's face. Returns both paths.

    ``videos`` is the folder that :func:`demo_clips` wrote to; the portrait is written there too. A file that is newer than
    its inputs is left as it is. Raises :class:`UserError`.
    """
    dataset = location(dataset)
    videos = location(videos)
    folder = location(folder)
    make_folder(folder.absolute())
    whole, woman = bring_to_node(dict.fromkeys((PORTRAIT, DEMO[0].footage), "the demo")).values()
    portrait = videos / whole.name
    if _is_outdated(portrait, whole):
        Image.fromarray(read_image(whole)[_HEAD]).save(portrait)
    drawn = folder / DEMO[0].name
    moved = folder / f"{portrait.stem}.mp4"
    if _is_outdated(drawn, dataset / RECORD_NAME):
        clips = manifest_rows(ClipTable(dataset).read(["source_key", "of_clip"])).to_pylist()
        render_clip(dataset, next(clip["clip_id"] for clip in clips if clip["source_key"] == DEMO[0].name), drawn)
    if _is_outdated(moved, portrait, woman):
        retarget(portrait, woman, moved)
    return drawn, moved


def _is_outdated(video: Path, *sources: Path) -> bool:
    made = video.stat().st_mtime_ns if video.is_file() else 0
    return any(source.stat().st_mtime_ns > made for source in sources)


def outcome_lines(rows: Iterable[Mapping[str, object]]) -> list[str]:
    """One line per clip of the manifest, with its outcome in words. ``rows`` are the rows of the ledger."""
    rows = list(rows)
    samples = [row for row in rows if row["outcome"] == "kept"]
    clips = [row for row in rows if row["of_clip"] is None]
    width = max(len(str(row["source_key"])) for row in clips)
    return [f"{row['source_key']:{width}}  {_in_words(row, samples)}" for row in clips]


def _in_words(row: Mapping[str, object], samples: Sequence[Mapping[str, object]]) -> str:
    if row["outcome"] == "kept":
        lanes = [each.get("lane") for each in samples if row["clip_id"] in (each["clip_id"], each["of_clip"])]
        people = f" of {len({*lanes})} people, each in a lane of their own" if len({*lanes}) > 1 else ""
        return f"kept      {pluralize(len(lanes), 'sample')}{people}"
    return f"{row['outcome']:10}{why_not_kept(row)}"
