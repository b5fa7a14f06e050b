"""What other trainers read: rate and length of their videos, and the files that list them with their captions.

All of this was read in the trainers' loaders. They check little: a video at another rate trains another speed of motion, and
one that is too short is dropped or shortened without a message.
"""

import json
import shlex
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from faceloom.curation.exports.loaders import (
    ANY,
    DIFFSYNTH,
    MUSUBI,
    NEMO,
    NEMO_TRIPLETS,
    VIDEOX,
    VIDEOX_CONTROLLED,
    VIDEOX_SPEECH,
    Loader,
)
from faceloom.errors import UserError
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.shards.storage import write_atomic

Part = Literal["video", "caption", "face", "pose", "reference", "sound", "driver", "driver_caption"]
"""What a model reads of a clip.

- ``face``: a video of the face alone, 512×512
- ``pose``: a video of the body's pose. Nobody has measured it, so it is null, or else :data:`BLACK` for all clips
- ``reference``: a picture of the person, from another sample of the clip if there is one
- ``sound``: mono at 16 kHz
- ``driver``: a video of somebody else who moves in the same way at the same time
- ``driver_caption``: what that shows. Nobody has said it, so it is :data:`CAPTION`
"""

TEXTS: frozenset[Part] = frozenset({"caption", "driver_caption"})
"""The parts that are no files."""

BLACK = "black.mp4"
CAPTION = "a portrait video of a person"
SAMPLE_S = 4.0
"""Time between the first and the last frame of a whole sample."""
MOST_FRAMES = 81
"""The most frames that Wan's models are usually trained on."""

Size = tuple[int, int]
"""Width and height in px."""
_WAN_SIZES: Mapping[str, tuple[Size, ...]] = {
    "480p": ((832, 480), (480, 832), (624, 624)),
    "720p": ((1280, 720), (720, 1280), (960, 960)),
}


@dataclass(frozen=True)
class Target:
    """A trainer, and one of its models. Exports are written by this, and folders of others are checked by it."""

    loader: Loader
    fps: int
    """Frames per second of the model's own videos, which every exported video has."""
    folder: str
    """Where the videos lie in the export."""
    columns: Mapping[str, Part]
    """The columns of the trainer's list, and what each holds. Without a list, names for messages."""
    arguments: str = ""
    """Arguments of the trainer for this data, with ``{out}`` and ``{frames}``."""
    nullable: frozenset[str] = frozenset()
    """Columns that may be null, or whose file may be missing."""
    listing: str = "metadata.json"
    """Name of the trainer's list, if it reads one."""
    settings: str | None = None
    """Content of ``dataset.toml``, with ``{videos}``, ``{cache}`` and ``{frames}``."""
    delay: int = 0
    """How many frames after the video its face and its sound begin, because the trainer pairs them so."""
    remainder: int | None = 1
    """Of the number of trained frames, divided by four. None if any number will do."""
    trains_middle: bool = False
    """Whether only the middle four fifths of a video are trained on."""
    together: bool = False
    """Whether all files of a clip lie side by side, and the caption's file also says where the clip comes from."""
    optional: Mapping[str, Part] = field(default_factory=dict)
    """Columns that the model can do without. Exports leave them out, and lists that have them are checked with them."""
    sizes: Mapping[str, tuple[Size, ...]] = field(default_factory=lambda: _WAN_SIZES)
    """The model's own sizes, by the name that ``--size`` takes: landscape, upright and square."""
    takes_samples: bool = True
    """Whether an export without ``--size`` has the samples' 720×480. If not, it has the first of ``sizes``."""
    track: tuple[int, int] | None = None
    """Samples per second and channels of the audio in the video; None if the video is silent."""
    speech: str | None = None
    """How the model's prompts quote what is said; None if they do not."""
    skeleton: bool = True
    """False for an export that a released version began: it goes on without skeletons."""

    @property
    def hears(self) -> bool:
        """Whether the model is trained on audio."""
        return not self.together and (self.track is not None or "sound" in self.parts)

    def sizes_of(self, given: str) -> tuple[Size, ...]:
        """The sizes that ``--size`` names. Raises :class:`UserError` if the model cannot take one."""
        if given not in self.sizes:
            raise UserError(f"--size {given}: choose {' or '.join(self.sizes)}")
        return self.sizes[given]

    def refuse_length(self, frames: int) -> None:
        """Raise :class:`UserError` if the model cannot be trained on so many frames."""
        if not self.takes(frames):
            raise UserError(f"--frames {frames}: the model takes {self.lengths}")

    def printed(self, out: Path, frames: int, sizes: Collection[Size]) -> str:
        """The trainer's arguments for the export ``out``, whose clips have these ``sizes``."""
        return self.arguments.format(out=shlex.quote(str(out.absolute())), frames=frames)

    @property
    def parts(self) -> frozenset[Part]:
        """What the model reads."""
        return frozenset(self.columns.values())

    @property
    def black(self) -> bool:
        """Whether :data:`BLACK` stands for the poses of all clips."""
        return any(part == "pose" and column not in self.nullable for column, part in self.columns.items())

    @property
    def paired(self) -> bool:
        """Whether the model learns from pairs of videos."""
        return "driver" in self.parts

    @property
    def folders(self) -> frozenset[str]:
        """Where the workers write."""
        written = self.parts - {"pose", "driver_caption"}
        return frozenset(str(Path(self.file(part, "")).parent) for part in written)

    def file(self, part: Part, clip_id: str) -> str:
        """The path in the export of a clip's file."""
        endings = {"caption": self.loader.beside, "reference": ".png" if self.together else ".jpg", "sound": ".wav"}
        beside = self.together or part in ("video", "caption")
        return f"{self.folder if beside else part}/{clip_id}{endings.get(part, '.mp4')}"

    def row(self, clip_id: str, caption: str) -> dict[str, Any]:
        """The row of a clip in the trainer's list."""

        def cell(column: str, part: Part) -> str | None:
            if part == "pose":
                return None if column in self.nullable else BLACK
            return {"caption": caption, "driver_caption": CAPTION}.get(part) or self.file(part, clip_id)

        return {column: cell(column, part) for column, part in self.columns.items()} | dict(self.loader.constants)

    def written(self, frames: int) -> int:
        """How many frames a video needs so that ``frames`` are trained on."""
        return -(-frames * 5 // 4) if self.trains_middle else frames

    def takes(self, frames: int) -> bool:
        """Whether the model can be trained on so many frames."""
        return self.remainder is None or frames % 4 == self.remainder

    @property
    def lengths(self) -> str:
        """What :meth:`takes` allows, in words."""
        return {None: "any number of", 0: "4n", 1: "4n + 1"}[self.remainder] + " frames"

    @property
    def most_frames(self) -> int:
        """The largest number of frames that a whole sample lets the model train on."""
        return self.frames_in(SAMPLE_S)

    def frames_in(self, seconds: float) -> int:
        """The same for a video whose last frame is shown so long after its first."""
        longest = int(seconds * self.fps) + 1
        if self.remainder is None:
            return longest
        return max(number for number in self._numbers if self.written(number) <= longest)

    @property
    def usual_frames(self) -> int:
        """How many frames the model is usually trained on."""
        return self.most_frames if self.remainder is None else max(self._numbers)

    @property
    def _numbers(self) -> range:
        return range(self.remainder or 0, MOST_FRAMES + 1, 4)


_MUSUBI = f"""\
[general]
resolution = [{WIDTH}, {HEIGHT}]
caption_extension = ".txt"
enable_bucket = true

[[datasets]]
video_directory = {{videos}}
cache_directory = {{cache}}
target_frames = [{{frames}}]
frame_extraction = "head"
"""
_DIFFSYNTH = (
    "--dataset_base_path {{out}} --dataset_metadata_path {{out}}/metadata.json --data_file_keys {files} "
    f"--extra_inputs {{inputs}} --width {WIDTH} --height {HEIGHT} --num_frames {{{{frames}}}}"
)
_VIDEOX = (
    "--train_data_dir={out} --train_data_meta={out}/metadata.json --video_sample_stride=1 "
    "--video_sample_n_frames={frames} --enable_bucket"
)


_VIDEO_AND_TEXT: Mapping[str, Part] = {"video": "video", "caption": "caption"}
_VIDEOX_COLUMNS: Mapping[str, Part] = {"file_path": "video", "text": "caption"}

TARGETS: Mapping[str, Target] = {
    "diffsynth": Target(
        loader=DIFFSYNTH,
        fps=16,
        folder="video",
        columns={"video": "video", "prompt": "caption"},
        arguments=_DIFFSYNTH.format(files="video", inputs="input_image"),
    ),
    "diffsynth:animate1": Target(
        loader=DIFFSYNTH,
        fps=30,
        folder="video",
        columns={
            "video": "video",
            "animate_pose_video": "pose",
            "animate_face_video": "face",
            "prompt": "caption",
        },
        delay=4,
        arguments=_DIFFSYNTH.format(
            files="video,animate_pose_video,animate_face_video",
            inputs="input_image,animate_pose_video,animate_face_video",
        ),
    ),
    "diffsynth:s2v": Target(
        loader=DIFFSYNTH,
        fps=16,
        folder="video",
        columns={"video": "video", "input_audio": "sound", "prompt": "caption"},
        # For this model, no pose means latents of zero. A black video would go through the VAE, and give others.
        optional={"s2v_pose_video": "pose"},
        delay=1,
        arguments=_DIFFSYNTH.format(files="video,input_audio", inputs="input_image,input_audio"),
    ),
    "diffsynth:animate2": Target(
        loader=DIFFSYNTH,
        fps=24,
        folder="video",
        columns={
            "video": "video",
            "animate2_reference_image": "reference",
            "animate2_reference_video": "driver",
            "prompt": "caption",
            "animate2_prompt_ref": "driver_caption",
        },
        arguments=_DIFFSYNTH.format(
            files="video,animate2_reference_image,animate2_reference_video",
            inputs="animate2_reference_image,animate2_reference_video,animate2_prompt_ref",
        ),
    ),
    "videox-fun": Target(loader=VIDEOX, fps=16, folder="train", columns=_VIDEOX_COLUMNS, arguments=_VIDEOX),
    "videox-fun:animate": Target(
        loader=VIDEOX_CONTROLLED,
        fps=30,
        folder="train",
        columns={
            **_VIDEOX_COLUMNS,
            "control_file_path": "pose",
            "face_file_path": "face",
            "ref_file_path": "reference",
        },
        nullable=frozenset({"control_file_path", "face_file_path"}),
        trains_middle=True,
        arguments=_VIDEOX,
    ),
    "videox-fun:s2v": Target(
        loader=VIDEOX_SPEECH,
        fps=16,
        folder="train",
        columns={**_VIDEOX_COLUMNS, "control_file_path": "pose", "audio_path": "sound"},
        remainder=0,
        arguments=_VIDEOX,
    ),
    "nemo": Target(
        loader=NEMO,
        fps=16,
        folder="videos",
        columns=_VIDEO_AND_TEXT,
        arguments="--video_dir {out}/videos --caption_format sidecar --target_frames {frames}",
    ),
    "nemo:wan-animate2": Target(
        loader=NEMO_TRIPLETS,
        fps=24,
        folder="target",
        columns={
            "target_video": "video",
            "driving_video": "driver",
            "reference_image": "reference",
            "caption": "caption",
        },
        listing="triplets.jsonl",
        arguments="--manifest {out}/triplets.jsonl --num_frames {frames} --fps 24 --resolution_preset 512p",
    ),
    "musubi": Target(
        loader=MUSUBI,
        fps=16,
        folder="videos",
        columns=_VIDEO_AND_TEXT,
        settings=_MUSUBI,
        arguments="--dataset_config {out}/dataset.toml",
    ),
    "folder": Target(
        loader=ANY,
        fps=24,
        folder="clips",
        columns={**_VIDEO_AND_TEXT, "reference": "reference", "sound": "sound"},
        nullable=frozenset({"reference", "sound"}),
        remainder=None,
        together=True,
    ),
}
"""By the name that ``--for`` takes."""


def target_of(trainer: str, fps: int | None) -> Target:
    """The target that ``--for`` names, at the rate of ``--fps``. Raises :class:`UserError` if there is none."""
    if trainer not in TARGETS:
        raise UserError(f"--for {trainer}: choose one of {', '.join(TARGETS)}")
    target = TARGETS[trainer]
    if fps is None:
        return target
    if not target.together:
        raise UserError(
            f"--fps {fps}: {trainer} does not resample videos, and its model needs {target.fps} frames per second; leave out "
            "--fps, or take --for folder"
        )
    return replace(target, fps=fps)


def write_lists(
    out: Path, target: Target, frames: int, clips: Iterable[tuple[str, str]], sizes: Mapping[str, Size] | None = None
) -> None:
    """Write the files of the export that name its videos. ``clips`` yields id and prompt of each.

    ``sizes`` has the size of each by its id; without it, all are 720×480.
    """
    if target.loader.lists:
        in_lines = target.listing.endswith(".jsonl")

        def write(stream: Any) -> None:
            stream.write(b"" if in_lines else b"[")
            before = b"" if in_lines else b"\n"
            for clip_id, caption in clips:
                stream.write(before + json.dumps(target.row(clip_id, caption), ensure_ascii=False).encode())
                before = b"\n" if in_lines else b",\n"
            stream.write(b"\n" if in_lines else b"\n]\n")

        write_atomic(out / target.listing, write)
    if target.settings is not None:
        places = {"videos": _toml(out / target.folder), "cache": _toml(out / "cache")}
        write_atomic(out / "dataset.toml", target.settings.format(**places, frames=frames).encode())


def _toml(path: Path) -> str:
    """The path as a string of TOML, which has JSON's escapes, but no pairs of surrogates."""
    return json.dumps(str(path), ensure_ascii=False)
