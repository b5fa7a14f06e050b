"""Provide the footage of ``faceloom demo``, and present its results.

The footage consists of real videos, a split screen of two of them, and one truncated file, which is needed because no
real video fails.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import numpy as np
from PIL import Image, ImageDraw, ImageFont

from faceloom.curation.landmark_videos import render_sample, retarget
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.notes import why_not_kept
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import make_write_error
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.video.config import SampleVideoConfig
from faceloom.video.files.given_files import read_image
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample
from faceloom.weights import models
from faceloom.weights.node_models import bring_to_node

PORTRAIT = "demo/astronaut.png"
"""The name in ``models.toml`` of the portrait that the demo animates."""
_HEAD_CROP = (slice(0, 288), slice(80, 368))
"""The rows and columns of the portrait around the astronaut's head, which fills only a quarter of the image's height."""

_FPS = 24
_NUM_FRAMES = 68
_WIDTH = 960
"""The width of the split screen in pixels. Each of the two panels takes half of it."""
_PANEL_HEIGHT = 320
"""The height of the panels in pixels, without the strip for the subtitle."""
_SUBTITLE = "Two people and a subtitle: a crop for each, without these words"


@dataclass(frozen=True)
class DemoVideo:
    """A video of the demo, with the outcome that it has in ``faceloom demo``.

    Attributes:
        name: The name of the file to write, which is also the video's source key.
        footage: The name of the original file in ``models.toml``.
        reason: The rule that rejects the video, or the class of the error that it fails with. It is empty for a kept video.
        byte_fraction: The fraction of the file's bytes to write, counted from the beginning.
    """

    name: str
    footage: str
    outcome: Literal["kept", "rejected", "failed"]
    reason: str = ""
    byte_fraction: float = 1.0
    right_footage: str = ""
    """For a split screen, the name in ``models.toml`` of the footage in the right half."""


DEMO = (
    DemoVideo("woman.mp4", "demo/woman.mp4", "kept"),
    DemoVideo("man.mp4", "demo/man.mp4", "rejected", "too_short"),
    DemoVideo("man_then_cartoon.mov", "demo/man_then_cartoon.mov", "rejected", "no_face"),
    DemoVideo("man_in_car.mp4", "demo/carphone_pristine.mp4", "kept"),
    DemoVideo("split_screen.mp4", "demo/woman.mp4", "kept", right_footage="demo/carphone_pristine.mp4"),
    # Among the bicycles, someone's face shows for a moment.
    DemoVideo("bicycles.mp4", "demo/bikes.mp4", "rejected", "no_face"),
    # The index of this MP4 file is at its end, so nothing can be read once it is truncated.
    DemoVideo("cut_short.mp4", "demo/man.mp4", "failed", "TruncatedVideoError", byte_fraction=0.6),
)
"""The videos of the demo."""


def write_demo_videos(folder: AnyPath) -> list[Clip]:
    """Write the demo's videos into ``folder``, and return their manifest entries in the order of :data:`DEMO`.

    On one machine, the files have the same bytes every time.

    Raises:
        UserError: If the footage is not available, or the folder cannot be written to.
    """
    folder = location(folder)
    files = bring_to_node(dict.fromkeys((demo_video.footage for demo_video in DEMO), "the demo"))
    folder = folder.absolute()
    try:
        make_folder(folder)
        for demo_video in DEMO:
            footage_file = files[demo_video.footage]
            full_video = (
                make_split_screen(footage_file, files[demo_video.right_footage])
                if demo_video.right_footage
                else footage_file.read_bytes()
            )
            path = folder / demo_video.name
            video = full_video[: round(len(full_video) * demo_video.byte_fraction)]
            # Leave an identical file alone, because a build reads a file again if its date changes.
            if not path.is_file() or path.read_bytes() != video:
                write_atomic(path, video)
    except OSError as error:
        raise make_write_error(folder, error, "choose another --root") from None

    licences = {name: row.licence for name, row in models.files().items()}
    video_licences = {
        demo_video.name: " and ".join(
            licences[footage] for footage in (demo_video.footage, demo_video.right_footage) if footage
        )
        for demo_video in DEMO
    }
    return [Clip("demo", name, str(folder / name), licence=licence) for name, licence in video_licences.items()]


def landmark_videos(dataset: AnyPath, videos: AnyPath, folder: AnyPath) -> tuple[Path, Path]:
    """Write two videos: the woman's landmarks beside her frames, and her motion transferred to an astronaut's landmarks.

    A file that is newer than its inputs is left as it is.

    Args:
        dataset: The dataset that was curated from the demo's videos.
        videos: The folder that :func:`write_demo_videos` wrote to. The cropped portrait is written there too.
        folder: The folder for the two videos.

    Returns:
        The paths of the two videos, in the order above.

    Raises:
        UserError: If the footage or the woman's sample is not available, or a video cannot be written.
    """
    dataset = location(dataset)
    videos = location(videos)
    folder = location(folder)
    make_folder(folder.absolute())
    full_portrait, woman_video = bring_to_node(dict.fromkeys((PORTRAIT, DEMO[0].footage), "the demo")).values()
    portrait = videos / full_portrait.name
    if is_outdated(portrait, full_portrait):
        Image.fromarray(read_image(full_portrait)[_HEAD_CROP]).save(portrait)

    landmarks_path = folder / DEMO[0].name
    retargeted_path = folder / f"{portrait.stem}.mp4"

    # `DEMO[0]` is the woman's video. The dataset's record is rewritten by each run, so its date stands for the dataset's.
    if is_outdated(landmarks_path, dataset / RECORD_NAME):
        entry_rows = manifest_rows(LedgerTable(dataset).read(["source_key", "of_clip"])).to_pylist()
        render_sample(
            dataset, next(row["clip_id"] for row in entry_rows if row["source_key"] == DEMO[0].name), landmarks_path
        )
    if is_outdated(retargeted_path, portrait, woman_video):
        retarget(portrait, woman_video, retargeted_path)
    return landmarks_path, retargeted_path


def is_outdated(output: Path, *sources: Path) -> bool:
    """Return whether ``output`` is missing, or older than one of the files that it is made from."""
    output_mtime_ns = output.stat().st_mtime_ns if output.is_file() else 0
    return any(source.stat().st_mtime_ns > output_mtime_ns for source in sources)


def outcome_lines(rows: Iterable[Mapping[str, object]]) -> list[str]:
    """Return one line per input video that describes its outcome, given all rows of the ledger."""
    rows = list(rows)
    samples = [row for row in rows if row["outcome"] == "kept"]
    entry_rows = [row for row in rows if row["of_clip"] is None]
    width = max(len(str(row["source_key"])) for row in entry_rows)
    return [f"{row['source_key']:{width}}  {_describe_outcome(row, samples)}" for row in entry_rows]


def _describe_outcome(row: Mapping[str, object], samples: Sequence[Mapping[str, object]]) -> str:
    """Describe the outcome of a video's ledger row: its number of samples, or why it was not kept.

    Args:
        samples: The kept rows of the whole ledger.
    """
    if row["outcome"] == "kept":
        face_tracks = [
            sample.get("lane") for sample in samples if row["clip_id"] in (sample["clip_id"], sample["of_clip"])
        ]
        people_text = f" of {len({*face_tracks})} different people" if len({*face_tracks}) > 1 else ""
        return f"kept      {pluralize(len(face_tracks), 'sample')}{people_text}"
    return f"{row['outcome']:10}{why_not_kept(row)}"


def make_split_screen(woman: Path, man: Path) -> bytes:
    """Return the bytes of an MP4 video with a woman on the left, a man on the right and a subtitle below.

    Args:
        woman: The file ``demo/woman.mp4`` of ``models.toml``. The crop and start time are fixed for this footage.
        man: The file ``demo/carphone_pristine.mp4`` of ``models.toml``.
    """
    frames = []
    font = ImageFont.load_default(24)
    for panels in zip(
        _read_panel(woman, 15.6, (100, 0, 640, 360)), _read_panel(man, 0.0, (0, 2, 176, 119)), strict=True
    ):
        screen = Image.new("RGB", (_WIDTH, _PANEL_HEIGHT + 64), (24, 30, 52))
        for side, panel in enumerate(panels):
            screen.paste(panel, (side * _WIDTH // 2, 0))
        ImageDraw.Draw(screen).text((_WIDTH / 2, _PANEL_HEIGHT + 38), _SUBTITLE, "white", font, "mm")
        frames.append(np.asarray(screen))
    return encode_sample(np.stack(frames), _FPS, None, SampleVideoConfig(preset="veryfast"))


def _read_panel(file: Path, start_s: float, box: tuple[int, int, int, int]) -> Iterator[Image.Image]:
    """Yield the frames of one panel from ``start_s`` on, cropped to ``box`` (x0, y0, x1, y1 in pixels) and resized."""
    probed = probe(str(file))
    frame_indices = np.searchsorted(probed.pts_s - probed.pts_s[0], start_s + np.arange(_NUM_FRAMES) / _FPS)
    for frame in FrameReader(probed).frames(frame_indices):
        yield Image.fromarray(frame).resize((_WIDTH // 2, _PANEL_HEIGHT), Image.Resampling.LANCZOS, box)
