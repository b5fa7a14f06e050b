"""What other trainers read: rate and length of their videos, and the files that list them with their captions.

All of this was read in the trainers' loaders. They check little: a video at another rate trains another speed of motion, and
one that is too short is dropped or shortened without a message.
"""

import re
import shlex
import shutil
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import chain, islice
from json.encoder import encode_basestring
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Literal, NamedTuple

from faceloom.curation.exports import _readme, _recipes, _sizes
from faceloom.curation.exports._dataset_toml import write_dataset_toml
from faceloom.curation.exports._frames import Frames, Lengths, as_option, is_auto, parse_frames
from faceloom.curation.exports._moving import follow_move, write_script
from faceloom.curation.exports._relocate import BRACKETS, quote
from faceloom.curation.exports._sizes import Size as Size
from faceloom.curation.exports._stills import IMAGES, ExportedStill, list_stills
from faceloom.curation.exports._storage import as_trainer_sees, find_bytes, find_files
from faceloom.curation.exports.loaders import (
    AI_TOOLKIT,
    AI_TOOLKIT_AUDIO,
    ANY,
    DIFFSYNTH,
    DIFFUSION_PIPE,
    DIFFUSION_PIPE_AUDIO,
    LTX2,
    MUSUBI,
    MUSUBI_H3,
    NEMO,
    NEMO_TRIPLETS,
    VIDEOX,
    VIDEOX_CONTROLLED,
    VIDEOX_SPEECH,
    Loader,
)
from faceloom.errors import UserError
from faceloom.shards._format.storage import remove_files, write_atomic
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.transfers import current

Part = Literal[
    "video", "caption", "face", "pose", "points", "reference", "sound", "driver", "driver_caption", "voice",
    "control", "face_mask", "lip_mask", "keep_mask", "landmarks",
]  # fmt: skip
"""What a model reads of a clip.

- ``face``: a video of the face alone, 512×512
- ``pose``: a video of the skeleton. Without :attr:`Target.skeleton` it is null, or else :data:`BLACK` for all clips
- ``points``: the skeleton's points, as a NumPy file
- ``reference``: a picture of the person, from another sample if there is one
- ``sound``: mono at 16 kHz
- ``driver``: a video of somebody else who moves in the same way at the same time
- ``driver_caption``: what that shows. Nobody has said it, so it is :data:`CAPTION`
- ``voice``: the person's speech in another clip, at the rate of the video's track
- ``control``: a video of the face's landmarks, drawn as in the paper
- ``face_mask``, ``lip_mask``: videos that are white inside the face or the lips, and black elsewhere
- ``keep_mask``: the negative of ``face_mask``, for a trainer that keeps what is white and learns the rest
- ``landmarks``: the landmarks, blendshapes and head pose of each frame, as a NumPy archive
"""

TEXTS: frozenset[Part] = frozenset({"caption", "driver_caption"})
"""The parts that are no files."""
_DRAWN: tuple[Part, ...] = ("control", "face_mask", "lip_mask")
"""The videos of ``--control``."""

BLACK = "black.mp4"
ASIDE = "dropped"
"""The folder of an export for clips that are set aside. Trainers read lists, or the folder of the videos beside it."""
_BORROWED: frozenset[Part] = frozenset({"reference", "voice", "driver"})
"""The parts that may come from other footage than the clip's."""
CAPTION = "a portrait video of a person"
SAMPLE_S = 4.0
"""Time between the first and the last frame of a whole sample."""
MOST_FRAMES = 81
"""The most frames that Wan's models are usually trained on."""
_LONGEST_S = 9.9
"""Time between the first and the last frame of the longest clip that can be exported."""
_AUTO_S = 2.6, 5.0
"""The shortest clip of ``--frames auto``, and its longest unless the usual one is longer. Motion and sync need a window of
2.7 s, and a shot that is too long for one clip should soon have room for two."""
_SAMPLE_SIZE = WIDTH, HEIGHT
_FLAT_CLIPS = 5000
_SPOOLED_BYTES = 1 << 22
_ANY_ID, _ANY_PROMPT = "\ud800" * 16, "\ud801"
"""No path can have these characters."""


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
    """Arguments of the trainer for this data, with ``{out}`` and ``{frames}``; see :meth:`printed` for other sizes."""
    nullable: frozenset[str] = frozenset()
    """Columns that may be null, or whose file may be missing."""
    listing: str = "metadata.json"
    """Name of the trainer's list, if it reads one."""
    settings: str | None = None
    """Content of ``dataset.toml`` for clips of the samples' size, with ``{videos}``, ``{cache}`` and ``{frames}``."""
    delay: int = 0
    """How many frames after the video its face, pose and sound begin, because the trainer pairs them so."""
    remainder: int | None = 1
    """Of the number of trained frames, divided by :attr:`step`. None if any number will do."""
    trains_middle: bool = False
    """Whether only the middle four fifths of a video are trained on."""
    together: bool = False
    """Whether all files of a clip lie side by side, and the caption's file also says where the clip comes from."""
    optional: Mapping[str, Part] = field(default_factory=dict)
    """Columns that the model can do without. Exports have them only if asked. Lists that have them are checked with them."""
    sizes: Mapping[str, tuple[Size, ...]] = field(default_factory=lambda: _sizes.WAN)
    """The model's own sizes, by the name that ``--size`` takes: landscape, upright and square."""
    takes_samples: bool = True
    """Whether an export without ``--size`` has the samples' 720×480. If not, it has the first of ``sizes``."""
    track: tuple[int, int] | None = None
    """Samples per second and channels of the audio in the video; None if the video is silent."""
    speech: str | None = None
    """How the model's prompts quote what is said; None if they do not."""
    skeleton: bool = True
    """False for an export that a released version began: it goes on without skeletons."""
    multiple: int = 16
    """What width and height must be multiples of."""
    step: int = 4
    """Frames from one length that the model takes to the next."""
    fewest: int = 1
    most: int | None = None
    """The fewest and the most frames that the trainer accepts."""
    usual: int | None = None
    """How many frames the model is usually trained on. None for Wan's, whose exports stop at :data:`MOST_FRAMES`."""
    size_arguments: _recipes.SizeArguments | None = None
    """Gives the arguments that name the sizes of the clips."""
    sample_arguments: str = ""
    """Those of :attr:`arguments` that they replace. Without any, they come last."""
    recipe: _recipes.Recipe | None = None
    """Gives the trainer's configuration files."""
    caches: tuple[str, ...] = ()
    """Folders of the export that the trainer fills with latents, also in subfolders, in files named after the clip's id."""
    packed_caches: tuple[str, ...] = ()
    """The same where the latents of many clips share a file."""
    pose_on_reference: bool = False
    """Whether the model lays the pose video over the reference image, which must therefore be of the clip's own shot."""
    _digits: int = 0
    """So many digits at the start of a clip's id name the subfolder of its files."""
    _guide: _readme.Guide = ""
    """What the export's README says about training."""
    _control_columns: Mapping[Part, str] = field(default_factory=dict)

    @property
    def _controls(self) -> Mapping[Part, str]:
        """The videos of ``--control`` that the trainer can read, each with its column."""
        return {part: part for part in _DRAWN} if self.together else self._control_columns

    _packed: bool = False
    """Whether clips go into tars. Their files lie in :attr:`folder` only until then."""

    @property
    def _takes_stills(self) -> bool:
        """Not with voices or control videos, which a trainer then needs for every sample."""
        if self.together:
            return not self._packed
        return self.recipe is not None and self.parts.isdisjoint({"voice", *self._controls})

    @property
    def _has_words(self) -> bool:
        """Whether prompts or samples have what is said."""
        return self.speech is not None or self._packed

    def _list_stills(self, out: Path) -> list[ExportedStill]:
        return list_stills(out) if self._takes_stills else []

    def _choose_digits(self, clips: int) -> int:
        """For a new export. Hubs and file browsers want under 10 000 entries in a folder, and most clips have two files."""
        allowed = self.loader.lists or self.loader.subfolders or self.recipe is _recipes.musubi
        return 0 if clips < _FLAT_CLIPS or not allowed else 2 if clips < 1_000_000 else 3

    def _files(self, clip_id: str) -> list[str]:
        """The paths of all files that a clip may have."""
        absent = {"driver_caption": True, "caption": not self.loader.beside, "pose": not self.skeleton}
        return [self.file(part, clip_id) for part in sorted(self.parts) if not absent.get(part)]

    def _own_files(self, clip_id: str) -> set[str]:
        """The same without the files that may come from other footage."""
        return set(self._files(clip_id)) - {self.file(part, clip_id) for part in self.parts & _BORROWED}

    @property
    def names_references(self) -> bool:
        """Whether each clip has its own list of references, which its prompt names."""
        return self.loader.references and "reference" in self.parts

    @property
    def hears(self) -> bool:
        """Whether the model is trained on audio."""
        return not self.together and (self.track is not None or "sound" in self.parts)

    def sizes_of(self, given: str) -> tuple[Size, ...]:
        """The sizes that ``--size`` names: ``480p``, ``720p``, ``WxH``, or several with commas between them.

        Raises :class:`UserError` if the model cannot take one, or the trainer cannot take them together.
        """
        sizes = _sizes.parse_sizes(given, self.sizes, self.multiple)
        if len(sizes) > 1 and self.loader.one_shape:
            raise UserError(
                f"--size {given}: this trainer takes one size for all clips, such as {_sizes.spelled(sizes[:1])}"
            )
        if len(sizes) > 1 and self.loader.own_buckets and _sizes.family(sizes, self.sizes) is None:
            nearest = min(self.sizes.values(), key=lambda own: abs(_sizes.area(own[0]) - _sizes.area(sizes[0])))
            raise UserError(
                f"--size {given}: this trainer would crop these to buckets of its own; give one size, or some of "
                f"{_sizes.spelled(nearest)}"
            )
        return sizes

    def _lengths_of(self, given: Frames) -> Lengths:
        """The lengths that ``--frames`` names. ``auto`` is all that the model takes, from about 2.5 s to the usual length.

        A trainer that takes no short ones gets the longer ones. Raises :class:`UserError` if ``given`` has no
        lengths, or several that the trainer cannot take together.
        """
        if is_auto(given):
            first, last = (self.frames_in(seconds) for seconds in _AUTO_S)
            last = max(last, self.usual_frames) if first else self.frames_in(_LONGEST_S)
            lengths = tuple(each for each in self._numbers(_LONGEST_S) if first <= each <= last)
            lengths = tuple(each for each in lengths if self._round_down(each) == each) or lengths
        else:
            lengths = parse_frames(given)
        if (is_auto(given) or len(lengths) > 1) and not self.loader.several_lengths:
            others = dict.fromkeys(
                name.partition(":")[0] for name, each in TARGETS.items() if each.loader.several_lengths
            )
            raise UserError(
                f"--frames {as_option(given)}: this trainer has no buckets of frames, and needs one length for all clips; "
                f"give one, such as {self.usual_frames}, or take another trainer: {', '.join(others)}"
            )
        return lengths

    def _refuse_buckets(self, lengths: Lengths, sizes: Collection[Size]) -> None:
        """Raise :class:`UserError` if the trainer cannot have a bucket for each of ``sizes`` in each of ``lengths``."""
        if len(lengths) > 1 and self.loader.settings == "diffusion-pipe" and not _recipes.shared_resolution(sizes):
            raise UserError(
                f"--size {_sizes.spelled(sizes)}: with several lengths, diffusion-pipe gives all sizes one area, and would "
                "scale these; give one size, 480p or 720p, or one length"
            )

    def refuse_length(self, frames: int) -> None:
        """Raise :class:`UserError` if the model cannot be trained on so many frames, or if no clip can be so long."""
        numbers = self._numbers(_LONGEST_S)
        if frames in numbers:
            return
        nearest = [number for number in numbers if number < frames][-1:] + [n for n in numbers if n > frames][:1]
        why = f"the model takes {self.lengths}"
        if self.takes(frames):
            why = f"a clip lasts at most {_LONGEST_S:g} s"
            if self.usual is None and self.remainder is not None:
                why = f"the model is trained on at most {numbers[-1]} frames"
        are = "are" if nearest[1:] else "is"
        raise UserError(f"--frames {frames}: {why}; the nearest {are} {' and '.join(map(str, nearest))}")

    def printed(self, out: AnyPath, frames: int | Lengths, sizes: Collection[Size]) -> str:
        """The trainer's arguments for the export ``out``, whose clips have these ``sizes``."""
        out = location(out)
        contents = self._contents(out, parse_frames(frames), sizes, self._list_stills(out), bool(sizes))
        return self._spell_arguments(shlex.quote(str(contents.out)), contents, sizes)

    def _spell_arguments(self, out: str, contents: _recipes.Contents, sizes: Collection[Size]) -> str:
        text = self.arguments + " --one_frame" * bool(contents.stills and self.loader == MUSUBI_H3)
        if self.size_arguments and not self._as_samples(sizes):
            own = self.size_arguments(contents)
            text = text.replace(self.sample_arguments, own) if self.sample_arguments else f"{text} {own}"
        return text.format(out=out, frames=contents.frames)

    def notes(self, out: AnyPath, sizes: Collection[Size]) -> list[str]:
        """What the user must do besides passing the :meth:`printed` arguments."""
        out = location(out)
        notes = self._note_arguments(as_trainer_sees(out) if is_remote(out) else out, sizes)
        if self.recipe is _recipes.musubi and re.search(r"\[[^/]+\]", str(as_trainer_sees(out))):
            notes.append(BRACKETS)
        if "control" in self.parts and not self.together and self.recipe is not _recipes.ltx2:
            notes.append(f"control videos need Wan's Fun-Control; {out / _readme.README} has its commands")
        if self.recipe is _recipes.ltx2 and "voice" in self.parts:
            notes.append(_readme.LTX2_VOICE)
        if self.recipe is _recipes.ltx2 and sizes and self._list_stills(out):
            notes.append(_readme.LTX2_MIXED)
        if isinstance(self.recipe, _recipes.AiToolkit) and self._list_stills(out):
            file = out / _recipes.TRAIN_YAML
            if f"/{IMAGES}".encode() not in (find_bytes(file) or b""):
                notes.append(f"you have edited {file}, so it lacks the stills; add {IMAGES}/ to its datasets")
        return notes

    def _note_arguments(self, out: Path, sizes: Collection[Size]) -> list[str]:
        if self.loader == DIFFSYNTH and len(set(sizes)) > 1:
            return ["delete --height and --width from the trainer's script, or it crops all clips to that size"]
        if self.size_arguments is _recipes.videox_sizes and len(set(sizes)) > 1:
            return ["delete --random_hw_adapt from the trainer's script, or it scales the clips down at random"]
        if self.size_arguments is _recipes.nemo_sizes and len(set(sizes)) > 1:
            return ["leave out --resolution_preset, which the trainer refuses together with --max_pixels"]
        if self.names_references:
            return ["pass the arguments to both caching scripts and to the training, with the Ref2VA weights as --dit"]
        if self.recipe is _recipes.ltx2:
            return [
                f"the arguments are for process_dataset.py; then set the weights in {out / _recipes.TRAIN_YAML}, and train"
            ]
        if isinstance(self.recipe, _recipes.DiffusionPipe):
            return [f"set the paths of the weights in {out / _recipes.TRAIN_TOML}"]
        return []

    def _as_samples(self, sizes: Collection[Size]) -> bool:
        return self.takes_samples and set(sizes) <= {_SAMPLE_SIZE}

    def _contents(
        self, out: Path, lengths: Lengths, sizes: Collection[Size], stills: Collection[ExportedStill], has_clips: bool
    ) -> _recipes.Contents:
        # An export without clips still gets valid files.
        present = tuple(sorted(set(sizes), key=lambda size: (-size[0], size[1]))) or next(iter(self.sizes.values()))
        family = _sizes.family(present, self.sizes) or present
        places = as_trainer_sees(out), as_trainer_sees(out) / self.folder
        contents = _recipes.Contents(*places, lengths, self.fps, present, family, self.multiple, "voice" in self.parts)
        contents = replace(contents, control="control" in self.parts, masks="keep_mask" in self.parts)
        of_stills = {(still.width, still.height) for still in stills}
        return replace(contents, subfolders=bool(self._digits), stills=of_stills, has_clips=has_clips or not stills)

    @property
    def parts(self) -> frozenset[Part]:
        """What the model reads."""
        return frozenset(part for part in self.columns.values() if self.skeleton or part != "points")

    @property
    def black(self) -> bool:
        """Whether :data:`BLACK` stands for the poses of all clips."""
        needed = any(part == "pose" and column not in self.nullable for column, part in self.columns.items())
        return needed and not self.skeleton

    @property
    def paired(self) -> bool:
        """Whether the model learns from pairs of videos."""
        return "driver" in self.parts

    @property
    def folders(self) -> frozenset[str]:
        """Where the workers write."""
        written = self.parts - ({"driver_caption"} if self.skeleton else {"pose", "driver_caption"})
        return frozenset(str(Path(self.file(part, "")).parent) for part in written)

    def file(self, part: Part, clip_id: str) -> str:
        """The path in the export of a clip's file."""
        endings = {"caption": self.loader.beside, "reference": ".png" if self.together else ".jpg"}
        endings |= {"sound": ".wav", "voice": ".wav", "points": ".npy", "landmarks": ".npz"}
        if self.together and part in _DRAWN:
            endings[part] = f".{part}.mp4"
        beside = self.together or part in ("video", "caption")
        subfolder = f"{clip_id[: self._digits]}/" if self._digits and clip_id else ""
        if self._packed:
            ending = ".jpg" if part == "reference" else endings.get(part, ".mp4")
            return f"{self.folder}/{subfolder}{clip_id}.{part}{ending}"
        return f"{self.folder if beside else part}/{subfolder}{clip_id}{endings.get(part, '.mp4')}"

    def row(self, clip_id: str, caption: str) -> dict[str, Any]:
        """The row of a clip in the trainer's list."""

        def cell(column: str, part: Part) -> str | None:
            if part == "pose" and not self.skeleton:
                return None if column in self.nullable else BLACK
            return {"caption": caption, "driver_caption": CAPTION}.get(part) or self.file(part, clip_id)

        return {column: cell(column, part) for column, part in self.columns.items()} | dict(self.loader.constants)

    def written(self, frames: int) -> int:
        """How many frames a video needs so that ``frames`` are trained on."""
        return -(-frames * 5 // 4) if self.trains_middle else frames

    def takes(self, frames: int) -> bool:
        """Whether the model can be trained on so many frames."""
        in_range = self.fewest <= frames <= (self.most or frames)
        return in_range and (self.remainder is None or frames % self.step == self.remainder)

    @property
    def lengths(self) -> str:
        """What :meth:`takes` allows, in words."""
        if self.remainder is None:
            return "any number of frames"
        limits = f" from {self.fewest} to {self.most}" if self.most else f" from {self.fewest}" * (self.fewest > 1)
        return f"{self.step}n{f' + {self.remainder}' * bool(self.remainder)} frames{limits}"

    @property
    def most_frames(self) -> int:
        """The largest number of frames that a whole sample lets the model train on; 0 if it needs more."""
        return self.frames_in(SAMPLE_S)

    def frames_in(self, seconds: float) -> int:
        """The same for a video whose last frame is shown so long after its first."""
        return max(self._numbers(seconds), default=0)

    @property
    def usual_frames(self) -> int:
        """How many frames the model is usually trained on."""
        return self.usual or self._round_down(self.frames_in(SAMPLE_S if self.remainder is None else _LONGEST_S))

    def _round_down(self, frames: int) -> int:
        """Shards take any length, but get 8n + 1 frames unless the user names another. That suits Wan and LTX-2."""
        return frames - (frames - 1) % 8 if self._packed and frames > 8 else frames

    def _numbers(self, seconds: float) -> list[int]:
        """The numbers of frames that can be exported from so long a video, in order."""
        longest = int(seconds * self.fps) + 1
        last = MOST_FRAMES if self.usual is None and self.remainder is not None else longest
        return [number for number in range(last + 1) if self.takes(number) and self.written(number) <= longest]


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
_VIDEOX_SIZES: Mapping[str, Any] = {
    "sizes": _sizes.VIDEOX,
    "arguments": _VIDEOX,
    "size_arguments": _recipes.videox_sizes,
}
_DIFFSYNTH_SIZES: Mapping[str, Any] = {
    "size_arguments": _recipes.diffsynth_sizes,
    "sample_arguments": f"--width {WIDTH} --height {HEIGHT}",
}

# A row of the flat layout is a model, and what a trainer adds to it.
_WAN = Target(ANY, fps=16, folder="videos", columns=_VIDEO_AND_TEXT, takes_samples=False, fewest=5)
_BY_32 = replace(_WAN, fps=24, sizes=_sizes.BY_32, multiple=32)
_LTX2 = replace(_BY_32, step=8, fewest=9, usual=121, track=(48_000, 2), speech="ltx2")
_H3 = replace(_BY_32, step=17, remainder=5, usual=124, track=(32_000, 2), speech="h3")
_BY_MUSUBI: Mapping[str, Any] = {
    "recipe": _recipes.musubi,
    "arguments": "--dataset_config {out}/dataset.toml",
    "caches": ("cache",),
}
_BY_AI_TOOLKIT: Mapping[str, Any] = {
    "arguments": "{out}/train.yaml",
    "caches": tuple(f"{folder}/{kind}" for folder in ("videos", IMAGES) for kind in ("_latent_cache", "_t_e_cache")),
    "_guide": _readme.AI_TOOLKIT,
}
_BY_DIFFUSION_PIPE: Mapping[str, Any] = {
    "arguments": "--config {out}/train.toml",
    "packed_caches": ("videos/cache", f"{IMAGES}/cache"),
    "_guide": _readme.DIFFUSION_PIPE,
}

TARGETS: Mapping[str, Target] = {
    "diffsynth": Target(
        loader=DIFFSYNTH,
        fps=16,
        folder="video",
        columns={"video": "video", "prompt": "caption"},
        arguments=_DIFFSYNTH.format(files="video", inputs="input_image"),
        **_DIFFSYNTH_SIZES,
        _guide=_readme.guide_diffsynth("Wan2.2-I2V-A14B.sh"),
        _control_columns={"control": "control_video"},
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
        **_DIFFSYNTH_SIZES,
        _guide=_readme.guide_diffsynth("Wan2.2-Animate-14B.sh"),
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
        **_DIFFSYNTH_SIZES,
        _guide=_readme.guide_diffsynth("Wan2.2-S2V-14B.sh"),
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
        **_DIFFSYNTH_SIZES,
        _guide=_readme.guide_diffsynth("Wan2.2-Animate-2-14B.sh", "the first"),
    ),
    "videox-fun": Target(
        loader=VIDEOX,
        fps=16,
        folder="train",
        columns=_VIDEOX_COLUMNS,
        sizes=_sizes.VIDEOX,
        arguments=_VIDEOX,
        size_arguments=_recipes.videox_image_sizes,
        _guide=_readme.guide_videox("train_lora.sh"),
        _control_columns={"control": "control_file_path"},
    ),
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
        pose_on_reference=True,
        **_VIDEOX_SIZES,
        _guide=_readme.guide_videox("train_animate_lora.sh"),
    ),
    "videox-fun:s2v": Target(
        loader=VIDEOX_SPEECH,
        fps=16,
        folder="train",
        columns={**_VIDEOX_COLUMNS, "control_file_path": "pose", "audio_path": "sound"},
        remainder=0,
        **_VIDEOX_SIZES,
        _guide=_readme.guide_videox("train_s2v_lora.sh"),
    ),
    "nemo": Target(
        loader=NEMO,
        fps=16,
        folder="videos",
        columns=_VIDEO_AND_TEXT,
        arguments="--video_dir {out}/videos --caption_format sidecar --target_frames {frames}",
        size_arguments=_recipes.nemo_sizes,
        _guide=_readme.NEMO,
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
        sizes={name: sizes[:1] for name, sizes in _sizes.WAN.items()},
        size_arguments=_recipes.nemo_triplet_sizes,
        sample_arguments="--resolution_preset 512p",
        _guide=_readme.NEMO_TRIPLETS,
    ),
    "musubi": Target(
        loader=MUSUBI,
        fps=16,
        folder="videos",
        columns=_VIDEO_AND_TEXT,
        settings=_MUSUBI,
        **_BY_MUSUBI,
        _guide=_readme.MUSUBI,
        _control_columns={"control": "control_path"},
    ),
    "musubi:h3": replace(_H3, loader=MUSUBI_H3, fewest=124, most=345, **_BY_MUSUBI, _guide=_readme.guide_musubi_h3),
    "ltx2": replace(
        _LTX2,
        loader=LTX2,
        listing="dataset.json",
        optional={"reference_audio": "voice"},
        arguments="{out}/dataset.json",
        size_arguments=_recipes.ltx2_sizes,
        recipe=_recipes.ltx2,
        caches=tuple(
            f"{_recipes.LTX2_CACHE}/{kind}/{folder}"
            for folder in ("videos", IMAGES)
            for kind in ("latents", "audio_latents", "conditions", "decoded_videos")
        ),
        _guide=_readme.guide_ltx2,
        # It thresholds a mask in cells of 32 px, and most lips are too small for that.
        _control_columns={"control": "reference_video", "keep_mask": "video_mask"},
    ),
    "ai-toolkit": replace(_WAN, loader=AI_TOOLKIT, recipe=_recipes.AI_TOOLKIT_WAN, **_BY_AI_TOOLKIT),
    "ai-toolkit:ltx2": replace(_LTX2, loader=AI_TOOLKIT_AUDIO, recipe=_recipes.AI_TOOLKIT_LTX2, **_BY_AI_TOOLKIT),
    "ai-toolkit:h3": replace(_H3, loader=AI_TOOLKIT_AUDIO, recipe=_recipes.AI_TOOLKIT_H3, **_BY_AI_TOOLKIT),
    "diffusion-pipe": replace(
        _WAN,
        loader=DIFFUSION_PIPE,
        recipe=_recipes.DIFFUSION_PIPE_WAN,
        **_BY_DIFFUSION_PIPE,
    ),
    "diffusion-pipe:h3": replace(
        _H3,
        loader=DIFFUSION_PIPE_AUDIO,
        # It rounds down to whole chunks of the VAE, and would cut off the last words of the model's own 17n + 5.
        remainder=0,
        fewest=17,
        usual=136,
        recipe=_recipes.DIFFUSION_PIPE_H3,
        **_BY_DIFFUSION_PIPE,
    ),
    "folder": Target(
        loader=ANY,
        fps=24,
        folder="clips",
        columns={**_VIDEO_AND_TEXT, "reference": "reference", "sound": "sound", "points": "points"},
        nullable=frozenset({"reference", "sound", "points"}),
        track=(48_000, 2),
        multiple=2,
        remainder=None,
        together=True,
        _guide=_readme.FOLDER,
    ),
    "webdataset": Target(
        loader=ANY,
        fps=24,
        folder="unpacked",
        columns={**_VIDEO_AND_TEXT, "reference": "reference", "landmarks": "landmarks"},
        track=(48_000, 2),
        takes_samples=False,
        multiple=2,
        remainder=None,
        together=True,
        _packed=True,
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
            "--fps, or take --for folder or --for webdataset"
        )
    return replace(target, fps=fps)


def write_lists(
    out: AnyPath,
    target: Target,
    frames: int | Lengths,
    clips: Iterable[tuple[str, str]],
    sizes: Mapping[str, Size] | None = None,
    frames_of: Mapping[str, int] | None = None,
    voiced: Collection[str] = (),
) -> None:
    """Write the files of the export that name its videos. ``clips`` yields id and prompt of each.

    ``sizes`` has the size of each by its id; without it, all are 720×480. With several lengths, ``frames_of`` has that of
    each. The clips ``voiced`` have a voice, where not all need one. A configuration that the user has edited stays.
    """
    listed = (
        _Listed(clip, prompt, sizes[clip] if sizes else None, frames_of[clip] if frames_of else None, clip in voiced)
        for clip, prompt in clips
    )
    _write_lists(location(out), target, parse_frames(frames), listed)


class _Listed(NamedTuple):
    clip_id: str
    prompt: str
    size: Size | None
    frames: int | None
    voiced: bool


def _write_lists(
    out: Path, target: Target, lengths: Lengths, clips: Iterable[_Listed], unchanged: bool = False
) -> list[Path]:
    """The same, without holding the clips in memory. See :func:`write_dataset_toml` for ``unchanged`` and the result."""
    if target._packed:  # its list and README follow the tars
        return []
    buckets: set[tuple[Size, int]] = set()
    lists: dict[str, IO[bytes]] = {}
    stills, clips = target._list_stills(out), iter(clips)
    first = list(islice(clips, 1))
    clips = chain(first, clips)
    follow_move(out)

    def bucket_of(clip: _Listed) -> tuple[Size, int]:
        bucket = clip.size or _SAMPLE_SIZE, clip.frames or lengths[-1]
        if clip.size or clip.frames or target._digits:
            buckets.add(bucket)
        return bucket

    with ExitStack() as stack:
        if target.loader.lists:
            spell = _make_speller(partial(_make_row, target))
            rows = chain(
                (spell(clip, bucket_of(clip)[0]) for clip in clips),
                (_recipes.json_line({"video": still.file, "caption": still.prompt}).encode() for still in stills),
            )
            write_atomic(out / target.listing, partial(_write_list, target, rows))
        else:
            spell = _make_speller(partial(_make_musubi_row, as_trainer_sees(out), target))
            name_bucket = cache(_recipes.name_bucket)
            for clip in clips:
                bucket = bucket_of(clip)
                if target.recipe is _recipes.musubi:
                    if (name := name_bucket(*bucket, lengths)[1]) not in lists:
                        spool = partial(SpooledTemporaryFile, _SPOOLED_BYTES, dir=current().config.scratch)
                        lists[name] = stack.enter_context(spool())
                    lists[name].write(spell(clip, bucket[0]) + b"\n")
        sizes = {size for size, _ in buckets}
        voice = target.file("voice", first[0].clip_id) if first and "voice" in target.parts else None
        contents = replace(target._contents(out, lengths, sizes, stills, bool(first)), buckets=buckets, voice=voice)
        files = _configure(target, contents, sizes)
        named = [name for name in lists if f'/{name}"' in files[_recipes.DATASET]]
        for name in named:
            lists[name].seek(0)
            write_atomic(out / name, partial(shutil.copyfileobj, lists[name]))
    copies = []
    for name, text in files.items():
        if name != _recipes.DATASET:
            _recipes.write_settings(out / name, text)
        else:
            copies = write_dataset_toml(out, text, unchanged)
    if target.recipe is _recipes.musubi:  # the last clip of a bucket may have been taken down or dropped
        remove_files([path for path in find_files(out, _recipes.MUSUBI_LISTS) if path.name not in named])
    if files:
        write_script(out)
    arguments = target._spell_arguments("$EXPORT", contents, sizes)
    readme = _readme.compose_readme(target._guide, contents, arguments, relocates=bool(files))
    _recipes.write_settings(out / _readme.README, readme, "<!-- {} -->")
    return copies


def _make_speller(make_row: Callable[[_Listed], Mapping[str, object]]) -> Callable[[_Listed, Size], bytes]:
    """Gives the row of a clip in a size as JSON. Filling in a pattern is several times faster than making each row."""

    @cache
    def make_pattern(size: Size, voiced: bool) -> str:
        line = _recipes.json_line(make_row(_Listed(_ANY_ID, _ANY_PROMPT, size, None, voiced)))
        line = line.replace("{", "{{").replace("}", "}}").replace(_ANY_ID, "{0}").replace(f'"{_ANY_PROMPT}"', "{1}")
        return re.sub(f"{_ANY_ID[0]}+", lambda subfolder: f"{{0:.{len(subfolder[0])}}}", line)

    def spell(clip: _Listed, size: Size) -> bytes:
        texts = encode_basestring(clip.clip_id)[1:-1], encode_basestring(clip.prompt)
        return _recipes.escape_breaks(make_pattern(size, clip.voiced).format(*texts)).encode()

    return spell


def _make_row(target: Target, clip: _Listed) -> dict[str, Any]:
    row = target.row(clip.clip_id, clip.prompt)
    if "width" in target.loader.constants:
        row["width"], row["height"] = clip.size or _SAMPLE_SIZE
    return row


def _write_list(target: Target, rows: Iterable[bytes], stream: IO[bytes]) -> None:
    in_lines = target.listing.endswith(".jsonl")
    stream.write(b"" if in_lines else b"[")
    before = b"" if in_lines else b"\n"
    for row in rows:
        stream.write(before + row)
        before = b"\n" if in_lines else b",\n"
    stream.write(before if in_lines else b"\n]\n")  # an empty line would stop the trainer


def _make_musubi_row(root: Path, target: Target, clip: _Listed) -> dict[str, object]:
    row: dict[str, object] = {"video_path": f"{root}/{target.file('video', clip.clip_id)}", "caption": clip.prompt}
    if "control" in target.parts:
        row["control_path"] = f"{root}/{target.file('control', clip.clip_id)}"
    if target.names_references:
        before = f"{root}/" if root.is_absolute() else ""  # a relative reference counts from the list
        voice = [{"type": "audio", "path": before + target.file("voice", clip.clip_id)}] * clip.voiced
        row["references"] = [{"type": "image", "path": before + target.file("reference", clip.clip_id)}, *voice]
    return row


def _configure(target: Target, contents: _recipes.Contents, sizes: Collection[Size]) -> Mapping[str, str]:
    """The text of each configuration file by its name."""
    is_plain = contents.has_clips and len(contents.lengths) == 1 and not (contents.subfolders or contents.control)
    if target.settings is not None and target._as_samples(sizes) and is_plain:
        places = {"videos": quote(contents.videos), "cache": quote(contents.out / "cache")}
        text = target.settings.format(**places, frames=contents.frames)
        return {_recipes.DATASET: text + _recipes.musubi_stills(contents)}
    return {} if target.recipe is None else target.recipe(contents)
