"""A trainer with one of its models: rate, sizes and lengths of its videos, and the files of a clip."""

import shlex
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from faceloom.errors import UserError
from faceloom.exports._stills import ExportedStill, list_stills
from faceloom.exports._storage import get_trainer_path
from faceloom.exports._targets.contents import (
    EXPORT_REVISION,
    ExportContents,
    ReadmeGuide,
    SizeArguments,
    TrainerConfigFn,
)
from faceloom.exports._targets.frames import Lengths, parse_frames
from faceloom.exports._targets.loader import Loader
from faceloom.exports._targets.sizes import (
    SMALL_NON_SQUARE_SIZE,
    SMALL_SIZE,
    WAN_SIZES,
    Size,
    area,
    find_size_family,
    format_sizes,
    parse_sizes,
)
from faceloom.exports._targets.trainer import TrainerAdapter
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location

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
VIDEO_CAPTION_COLUMNS: Mapping[str, Part] = {"video": "video", "caption": "caption"}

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
SAMPLE_SIZE = WIDTH, HEIGHT
_FLAT_CLIPS = 5000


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
    sizes: Mapping[str, tuple[Size, ...]] = field(default_factory=lambda: WAN_SIZES)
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
    size_arguments: SizeArguments | None = None
    """Gives the arguments that name the sizes of the clips."""
    sample_arguments: str = ""
    """Those of :attr:`arguments` that they replace. Without any, they come last."""
    recipe: TrainerConfigFn | None = None
    """Gives the trainer's configuration files."""
    caches: tuple[str, ...] = ()
    """Folders of the export that the trainer fills with latents, also in subfolders, in files named after the clip's id."""
    packed_caches: tuple[str, ...] = ()
    """The same where the latents of many clips share a file."""
    pose_on_reference: bool = False
    """Whether the model lays the pose video over the reference image, which must therefore be of the clip's own shot."""
    _digits: int = 0
    """So many digits at the start of a clip's id name the subfolder of its files."""
    _guide: ReadmeGuide = ""
    """What the export's README says about training."""
    _control_columns: Mapping[Part, str] = field(default_factory=dict)
    _packed: bool = False
    """Whether clips go into tars. Their files lie in :attr:`folder` only until then."""
    _thickness: int = 0
    """See ``ExportRecord.line_thickness``."""
    _revision: int = EXPORT_REVISION

    @property
    def _trainer(self) -> TrainerAdapter:
        return self.loader._trainer

    @property
    def _controls(self) -> Mapping[Part, str]:
        """The videos of ``--control`` that the trainer can read, each with its column."""
        return {part: part for part in _DRAWN} if self.together else self._control_columns

    @property
    def _takes_stills(self) -> bool:
        """Not with voices or control videos, which a trainer then needs for every sample."""
        if self.together:
            return not self._packed
        return self.recipe is not None and self.parts.isdisjoint({"voice", *self._controls})

    @property
    def _has_transcripts(self) -> bool:
        """Whether prompts or samples have what is said."""
        return self.speech is not None or self._packed

    def _list_stills(self, out: Path) -> list[ExportedStill]:
        return list_stills(out) if self._takes_stills else []

    def _choose_subfolder_digits(self, clips: int) -> int:
        """For a new export. Hubs and file browsers want under 10 000 entries in a folder, and most clips have two files."""
        allowed = self.loader.lists or self.loader.subfolders or self._trainer.bucket_lists
        return 0 if clips < _FLAT_CLIPS or not allowed else 2 if clips < 1_000_000 else 3

    def _list_clip_files(self, clip_id: str) -> list[str]:
        """The paths of all files that a clip may have."""
        absent = {"driver_caption": True, "caption": not self.loader.beside, "pose": not self.skeleton}
        return [self.file(part, clip_id) for part in sorted(self.parts) if not absent.get(part)]

    def _list_own_files(self, clip_id: str) -> set[str]:
        """The same without the files that may come from other footage."""
        return set(self._list_clip_files(clip_id)) - {self.file(part, clip_id) for part in self.parts & _BORROWED}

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
        sizes = parse_sizes(given, self.sizes, self.multiple)
        if len(sizes) > 1 and self.loader.one_shape:
            raise UserError(
                f"--size {given}: this trainer takes one size for all clips, such as {format_sizes(sizes[:1])}"
            )
        if len(sizes) > 1 and self.loader.own_buckets and find_size_family(sizes, self.sizes) is None:
            nearest = min(self.sizes.values(), key=lambda own: abs(area(own[0]) - area(sizes[0])))
            raise UserError(
                f"--size {given}: this trainer would crop these to buckets of its own; give one size, or some of "
                f"{format_sizes(nearest)}"
            )
        return sizes

    def _choose_small_size(self, lengths: Lengths, sizes: Collection[Size]) -> Size | None:
        """A last resort beside ``sizes``; None if the trainer would enlarge it again."""
        small = SMALL_NON_SQUARE_SIZE if self._trainer.buckets_by_shape else SMALL_SIZE
        try:
            self._trainer.validate_buckets(lengths, (*sizes, small))
        except UserError:
            return None
        return None if self.loader.one_shape or self.loader.own_buckets else small

    def _choose_lengths(self) -> Lengths:
        """For ``--frames auto``: from about 2.5 s to the usual length. Without short clips, the trainer gets longer ones."""
        first, last = (self.frames_in(seconds) for seconds in _AUTO_S)
        last = max(last, self.usual_frames) if first else self.frames_in(_LONGEST_S)
        lengths = tuple(each for each in self._list_frame_counts(_LONGEST_S) if first <= each <= last)
        return tuple(each for each in lengths if self._round_down(each) == each) or lengths

    def refuse_length(self, frames: int) -> None:
        """Raise :class:`UserError` if the model cannot be trained on so many frames, or if no clip can be so long."""
        numbers = self._list_frame_counts(_LONGEST_S)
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
        contents = self._make_contents(out, parse_frames(frames), sizes, self._list_stills(out), bool(sizes))
        return self._format_arguments(shlex.quote(str(contents.out)), contents, sizes)

    def _format_arguments(self, out: str, contents: ExportContents, sizes: Collection[Size]) -> str:
        text = self.arguments + self._trainer.extend_arguments(contents)
        if self.size_arguments and not self._uses_sample_size(sizes):
            own = self.size_arguments(contents)
            text = text.replace(self.sample_arguments, own) if self.sample_arguments else f"{text} {own}"
        return text.format(out=out, frames=contents.frames)

    def notes(self, out: AnyPath, sizes: Collection[Size]) -> list[str]:
        """What the user must do besides passing the :meth:`printed` arguments."""
        return list(self._trainer.advise(self, location(out), sizes))

    def _uses_sample_size(self, sizes: Collection[Size]) -> bool:
        return self.takes_samples and set(sizes) <= {SAMPLE_SIZE}

    def _make_contents(
        self, out: Path, lengths: Lengths, sizes: Collection[Size], stills: Collection[ExportedStill], has_clips: bool
    ) -> ExportContents:
        # An export without clips still gets valid files.
        present = tuple(sorted(set(sizes), key=lambda size: (-size[0], -size[1]))) or next(iter(self.sizes.values()))
        own = find_size_family(present, self.sizes) or present
        places = get_trainer_path(out), get_trainer_path(out) / self.folder
        contents = ExportContents(*places, lengths, self.fps, present, own, self.multiple, "voice" in self.parts)
        contents = replace(contents, control="control" in self.parts, masks="keep_mask" in self.parts)
        contents = replace(contents, revision=self._revision)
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
        return max(self._list_frame_counts(seconds), default=0)

    @property
    def usual_frames(self) -> int:
        """How many frames the model is usually trained on."""
        return self.usual or self._round_down(self.frames_in(SAMPLE_S if self.remainder is None else _LONGEST_S))

    def _round_down(self, frames: int) -> int:
        """Shards take any length, but get 8n + 1 frames unless the user names another. That suits Wan and LTX-2."""
        return frames - (frames - 1) % 8 if self._packed and frames > 8 else frames

    def _list_frame_counts(self, seconds: float) -> list[int]:
        """The numbers of frames that can be exported from so long a video, in order."""
        longest = int(seconds * self.fps) + 1
        last = MOST_FRAMES if self.usual is None and self.remainder is not None else longest
        return [number for number in range(last + 1) if self.takes(number) and self.written(number) <= longest]
