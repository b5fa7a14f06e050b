"""Describe an export's target: a third-party trainer together with one of its models, as named by ``--for``.

A target defines the frame rate, sizes and lengths of the videos, and the files that each clip needs.
"""

import shlex
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from faceloom.curation.crop.config import MAX_TAKE_S
from faceloom.errors import UserError
from faceloom.exports.stills import ExportedStill, list_stills
from faceloom.exports.storage import get_trainer_path
from faceloom.exports.targets.contents import ExportContents, ReadmeGuide, SizeArguments, TrainerConfigFn
from faceloom.exports.targets.face_crop import FaceCrop
from faceloom.exports.targets.frames import TAKE, Frames, Lengths, format_frames_option, parse_frames
from faceloom.exports.targets.loader import Loader
from faceloom.exports.targets.sizes import (
    SMALL_NON_SQUARE_SIZE,
    SMALL_SIZE,
    WAN_SIZES,
    area,
    find_size_family,
    format_sizes,
    parse_sizes,
)
from faceloom.exports.targets.trainer import TrainerAdapter
from faceloom.record_types import Size
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location

ClipPart = Literal[
    "video", "caption", "face", "pose", "points", "reference", "sound", "driver", "driver_caption", "voice",
    "control", "face_mask", "lip_mask", "keep_mask", "landmarks", "meta",
]  # fmt: skip
"""One kind of data that a model reads for each clip.

- ``video``, ``caption``: the clip itself and its prompt
- ``face``: a 512×512 video of the face alone
- ``pose``: a video of the body's skeleton
- ``points``: the skeleton's keypoints, as a NumPy file
- ``reference``: an image of the person, from another sample if there is one
- ``sound``: the audio, in mono at 16 kHz
- ``driver``: a driving video, in which somebody else makes the same motion at the same time
- ``driver_caption``: the caption of the driving video. None is known, so it is :data:`CAPTION`
- ``voice``: the person's speech from another clip, at the sample rate of the video's audio track
- ``control``: a video of the face landmarks, drawn as in the SkyReels-A1 paper
- ``face_mask``, ``lip_mask``: videos that are white inside the face or the lips, and black elsewhere
- ``keep_mask``: the inverse of ``face_mask``, for a trainer that keeps what is white and learns the rest
- ``landmarks``: the landmarks, blendshapes and head pose of each frame, as a NumPy archive
- ``meta``: a JSON file that names the clip's video and audio, and says where the face is in each frame
"""
TEXTS: frozenset[ClipPart] = frozenset({"caption", "driver_caption"})
"""The parts whose column holds a text instead of a file's path."""
_CONTROL_PARTS: tuple[ClipPart, ...] = ("control", "face_mask", "lip_mask")
"""The videos that ``--control`` can request."""
SKELETON_PARTS: frozenset[ClipPart] = frozenset({"pose", "points"})
"""The parts that are made from the body's skeleton."""
VIDEO_CAPTION_COLUMNS: Mapping[str, ClipPart] = {"video": "video", "caption": "caption"}
"""The columns of a model that needs only a video and a caption."""

ASIDE = "dropped"
"""The subfolder of an export for clips that were *set aside*: left out after they were extracted, but kept so that they can
be restored. Trainers do not see it, because they read lists or the video folder.
"""
_BORROWED_PARTS: frozenset[ClipPart] = frozenset({"reference", "voice", "driver"})
"""The parts that may come from footage other than the clip's own."""
CAPTION = "a portrait video of a person"
"""The default caption."""
SAMPLE_S = 4.0
"""The time in seconds from the first to the last frame of a full-length sample."""
MAX_FRAMES = 81
"""The maximum number of frames on which Wan models are usually trained."""
_MAX_CLIP_S = 9.9
"""The time in seconds from the first to the last frame of the longest clip that can be exported."""
_AUTO_RANGE_S = 2.6, 5.0
"""The durations of the shortest and the longest clip for ``--frames auto``. The model's usual length wins if it is
longer.

The lower limit exists because the motion and lip-sync checks need a window of 2.7 s. The upper limit is low, so that a
shot that is too long for one clip soon has room for two.
"""
SAMPLE_SIZE = WIDTH, HEIGHT
"""The width and height of a sample's own crop."""
_FLAT_CLIPS = 5000
"""The number of clips from which a new export uses subfolders, if its trainer can read them."""


@dataclass(frozen=True)
class Target:
    """A third-party trainer together with one of its models.

    It determines what an export contains, and what ``--check`` expects of a folder that somebody else made.
    """

    loader: Loader
    """How the trainer reads its data."""
    fps: int
    """The model's native frame rate, which every exported video has."""
    folder: str
    """The subfolder of the export that holds the videos."""
    columns: Mapping[str, ClipPart]
    """Maps each column of the trainer's list to the part that it holds. For a trainer without a list, messages use
    these names.
    """
    arguments: str = ""
    """A template of the trainer's command-line arguments, with ``{out}`` and ``{frames}``.
    :meth:`format_printed_arguments` fills it in, and adapts it to the sizes.
    """
    nullable: frozenset[str] = frozenset()
    """The columns that may be null, or whose file may be missing."""
    listing: str = "metadata.json"
    """The file name of the trainer's list, if it reads one."""
    settings: str | None = None
    """A template of ``dataset.toml`` for clips of 720×480, with ``{videos}``, ``{cache}`` and ``{frames}``."""
    delay: int = 0
    """The number of frames by which the face, pose and sound files start after the video, because the trainer pairs
    them that way.
    """
    remainder: int | None = 1
    """The required remainder when the number of trained frames is divided by :attr:`step`. It is None if any remainder
    is allowed.
    """
    trains_middle: bool = False
    """Whether the trainer uses only the middle four fifths of a video."""
    one_folder: bool = False
    """Whether all files of a clip are in one folder, and the caption file also records where the clip comes from.

    This is true for the generic targets, ``folder`` and ``webdataset``.
    """
    optional: Mapping[str, ClipPart] = field(default_factory=dict)
    """The columns that the model can do without. An export has them only on request, and ``--check`` checks them if a
    list has them.
    """
    sizes: Mapping[str, tuple[Size, ...]] = field(default_factory=lambda: WAN_SIZES)
    """The model's size presets, keyed by the name that ``--size`` accepts. The order in a preset is landscape,
    portrait, square.
    """
    takes_samples: bool = True
    """Whether clips have the samples' size of 720×480 by default. If not, the default is the first preset of ``sizes``."""
    track: tuple[int, int] | None = None
    """The sample rate and the number of channels of the video's audio track, or None if the video has no audio."""
    speech: str | None = None
    """The name of the style in which the model's prompts quote speech, or None if they do not quote it."""
    missing_parts: frozenset[ClipPart] = frozenset()
    """The :data:`SKELETON_PARTS` that stored clips may lack, because the record does not have ``skeleton``."""
    multiple: int = 16
    """The number of pixels of which the width and height must be multiples."""
    step: int = 4
    """The difference in frames between consecutive lengths that the model accepts."""
    min_frames: int = 1
    """The minimum number of frames that the trainer accepts."""
    max_frames: int | None = None
    """The maximum number of frames that the trainer accepts, or None if it has no limit."""
    typical_frames: int | None = None
    """The number of frames on which the model is usually trained.

    It is None for the generic targets, and for Wan models, whose exports are limited to :data:`MAX_FRAMES`.
    """
    size_arguments: SizeArguments | None = None
    """Returns the trainer's arguments for the sizes of the clips. It is not used if the clips have the default size of
    720×480.
    """
    sample_arguments: str = ""
    """The text in :attr:`arguments` that the size arguments replace. If it is empty, they are appended."""
    recipe: TrainerConfigFn | None = None
    """Returns the trainer's configuration files."""
    caches: tuple[str, ...] = ()
    """The folders of the export in which the trainer caches latents, in files that are named after clip ids and may be
    in subfolders.
    """
    cache_files: tuple[str, ...] = ()
    """The files that the trainer writes beside a clip's own, with ``{}`` for the clip id."""
    packed_caches: tuple[str, ...] = ()
    """The folders of the export in which the trainer caches the latents of many clips in one file."""
    pose_on_reference: bool = False
    """Whether the model overlays the pose video on the reference image, which must therefore come from the clip's own
    shot.
    """
    digits: int = 0
    """The number of leading digits of a clip's id that name the subfolder of its files. 0 means that there are no
    subfolders.
    """
    guide: ReadmeGuide = ""
    """The training instructions for the export's README."""
    control_columns: Mapping[ClipPart, str] = field(default_factory=dict)
    """Maps each control video that the trainer can read to its column in the list."""
    packed: bool = False
    """Whether the clips are packed into tars. Their files stay in :attr:`folder` only until then."""
    holds_out: bool = False
    """Whether some people are held out for validation (``--hold-out-people``)."""
    thickness: int = 0
    """The line thickness of landmark drawings, as OpenCV counts it. 0 makes it depend on each clip's height."""
    min_take: int | None = None
    """The number of frames of the shortest useful take. If it is set, the clips are takes by default."""
    exact_sync: bool = False
    """Whether the lip sync is corrected to the nearest frame, and not only where viewers would notice the offset."""
    face_crop: FaceCrop | None = None
    """How the clips follow the face, or None if their crop stands still. A target that follows the face accepts only
    its presets, each of which has a single size. If there are several, the last is the fallback for small faces.
    """

    @property
    def validation_listing(self) -> str | None:
        """The file name of the list of the held-out clips, or None if nobody is held out or the trainer has no lists."""
        if self.holds_out and self.loader.lists:
            return Path(self.listing).with_stem("validation").as_posix()
        return "validation.jsonl" if self.holds_out and self.trainer.bucket_lists else None

    @property
    def trainer(self) -> TrainerAdapter:
        """The trainer's hooks for special behaviour."""
        return self.loader.trainer

    @property
    def controls(self) -> Mapping[ClipPart, str]:
        """The control videos that this target can have, each with its column. The generic targets can have all that
        ``--control`` names.
        """
        return {part: part for part in _CONTROL_PARTS} if self.one_folder else self.control_columns

    @property
    def takes_stills(self) -> bool:
        """Whether the export can include stills.

        A trainer that gets voice references or control videos cannot take stills, because it then needs those for every
        sample.
        """
        if self.one_folder:
            return not self.packed
        return self.recipe is not None and not self.face_crop and self.parts.isdisjoint({"voice", *self.controls})

    @property
    def has_transcripts(self) -> bool:
        """Whether the spoken words appear in the prompts or in the packed samples."""
        return self.speech is not None or self.packed

    def list_stills(self, out: Path) -> list[ExportedStill]:
        """Return the stills of the export in ``out``, or an empty list if this target takes no stills."""
        return list_stills(out) if self.takes_stills else []

    def choose_subfolder_digits(self, num_clips: int) -> int:
        """Return how many leading digits of a clip's id should name its subfolder in a new export, or 0 for no
        subfolders.

        Dataset hubs and file browsers need fewer than 10 000 entries per folder, and most clips have two files.
        """
        allows_subfolders = self.loader.lists or self.loader.subfolders or self.trainer.bucket_lists

        # A trainer with a list per bucket would read a flat folder whole, with the held-out clips. It ignores subfolders.
        needs_subfolders = num_clips >= _FLAT_CLIPS or (self.holds_out and self.trainer.bucket_lists)
        return 0 if not (needs_subfolders and allows_subfolders) else 2 if num_clips < 1_000_000 else 3

    def list_clip_files(self, clip_id: str) -> list[str]:
        """Return the paths, relative to the export, of all files that a clip may have."""
        # A caption has a file only if the trainer's format has one beside the video (`loader.caption_suffix` is its
        # extension).
        has_no_file = {"driver_caption": True, "caption": not self.loader.caption_suffix}
        return [self.file(part, clip_id) for part in sorted(self.parts) if not has_no_file.get(part)]

    def list_own_files(self, clip_id: str) -> set[str]:
        """Return the relative paths of a clip's files, except the reference image, voice and driving video, which may
        come from other footage.
        """
        return set(self.list_clip_files(clip_id)) - {self.file(part, clip_id) for part in self.parts & _BORROWED_PARTS}

    @property
    def names_references(self) -> bool:
        """Whether each clip has its own list of references, to which its prompt refers."""
        return self.loader.references and "reference" in self.parts

    @property
    def uses_audio(self) -> bool:
        """Whether the model is trained on audio. It is False for the generic targets."""
        return not self.one_folder and self.carries_audio

    @property
    def max_offset_ms(self) -> float | None:
        """The largest tolerated offset between lips and audio, which is half a frame. None unless the model needs exact
        sync.
        """
        return 500 / self.fps if self.exact_sync else None

    @property
    def carries_audio(self) -> bool:
        """Whether the clips come with audio, in their video or in a file of its own."""
        return self.track is not None or "sound" in self.parts

    @property
    def default_frames(self) -> Frames:
        """The value of ``--frames`` with which a new build is made by default."""
        return TAKE if self.min_take else self.usual_frames

    @property
    def take_lengths(self) -> Lengths:
        """The frame counts that a take may have, or an empty tuple if the trainer cannot use takes.

        The shortest is :attr:`min_take`, or else the length that the trainer draws, but at least 2.6 s. Clips in tars
        get only lengths of 8n + 1 frames.
        """
        if not (self.one_folder or self.loader.draws_windows):
            return ()
        trained_frames = self.usual_frames if self.loader.draws_windows else 1
        min_frames = max(self.min_take or trained_frames, int(_AUTO_RANGE_S[0] * self.fps) + 1)
        max_frames = MAX_TAKE_S * self.fps
        lengths = range(min_frames, min(max_frames, self.max_frames or max_frames) + 1)
        return tuple(frames for frames in lengths if self.round_down(frames) == frames)

    def are_takes(self, lengths: Lengths) -> bool:
        """Return whether these frame counts are those of ``--frames take``."""
        return len(lengths) > 1 and lengths == self.take_lengths

    def lacks_context(self, lengths: Lengths) -> bool:
        """Return whether even the longest of these frame counts leaves no room for the model's context frames.

        Some models see frames from before the window on which they are trained. Their :attr:`min_take` includes these
        frames, and so exceeds :attr:`usual_frames`. For all other models, the result is False.
        """
        return (self.min_take or 0) > max(lengths[-1], self.usual_frames)

    def get_trained_lengths(self, lengths: Lengths) -> Lengths:
        """Return the frame counts on which the model is trained, given those of the clips. They differ only if the
        trainer draws windows from takes.
        """
        return (self.usual_frames,) if self.loader.draws_windows and self.are_takes(lengths) else lengths

    def format_lengths(self, lengths: Lengths) -> str:
        """Return the value of ``--frames`` that gives these frame counts."""
        return TAKE if self.are_takes(lengths) else format_frames_option(lengths)

    def sizes_of(self, given: str) -> tuple[Size, ...]:
        """Return the sizes for a value of ``--size``.

        Args:
            given: ``480p``, ``720p``, ``WxH``, or several of these separated by commas.

        Raises:
            UserError: If the model cannot take one of the sizes, or if the trainer cannot take them together.
        """
        if self.face_crop:
            sizes_by_name = {format_sizes(sizes): sizes for sizes in self.sizes.values()}
            with suppress(UserError):
                if (sizes := parse_sizes(given, self.sizes, self.multiple)) in sizes_by_name.values():
                    return sizes
            raise UserError(f"--size {given}: this model takes only {' or '.join(sizes_by_name)}")
        sizes = parse_sizes(given, self.sizes, self.multiple)
        if len(sizes) > 1 and self.loader.one_shape:
            raise UserError(
                f"--size {given}: this trainer needs the same size for all clips, such as {format_sizes(sizes[:1])}"
            )
        if len(sizes) > 1 and self.loader.own_buckets and find_size_family(sizes, self.sizes) is None:
            nearest_preset = min(
                self.sizes.values(), key=lambda preset_sizes: abs(area(preset_sizes[0]) - area(sizes[0]))
            )
            raise UserError(
                f"--size {given}: this trainer would crop these sizes to fit its own buckets; pass a single size, or "
                f"some of {format_sizes(nearest_preset)}"
            )
        return sizes

    def choose_small_size(self, lengths: Lengths, sizes: Collection[Size]) -> Size | None:
        """Return the fallback size for source videos that are too small for ``sizes``, or None if the trainer would
        upscale it again.
        """
        if self.face_crop:
            _, *smaller_presets = self.sizes.values()
            return smaller_presets[-1][0] if smaller_presets else None

        # The presets already have a square size. A trainer that scales all media of one aspect ratio to one size would
        # enlarge a second square, so it gets a slightly narrower one.
        small_size = SMALL_NON_SQUARE_SIZE if self.trainer.buckets_by_shape else SMALL_SIZE
        try:
            self.trainer.validate_buckets(lengths, (*sizes, small_size))
        except UserError:
            return None

        # These trainers accept only one size, or only the sizes of one preset.
        return None if self.loader.one_shape or self.loader.own_buckets else small_size

    def choose_lengths(self) -> Lengths:
        """Return the frame counts for ``--frames auto``.

        They range from the longest that fits into 2.6 s to the longest that fits into 5 s, or to the model's usual
        length if that is longer. A trainer that accepts no clips as short as 2.6 s gets all lengths up to the export
        limit instead. Clips in tars get only lengths of 8n + 1 frames, if there are any in that range.
        """
        min_frames, max_frames = (self.frames_in(seconds) for seconds in _AUTO_RANGE_S)
        max_frames = max(max_frames, self.usual_frames) if min_frames else self.frames_in(_MAX_CLIP_S)
        lengths = tuple(frames for frames in self._list_frame_counts(_MAX_CLIP_S) if min_frames <= frames <= max_frames)
        return tuple(frames for frames in lengths if self.round_down(frames) == frames) or lengths

    def refuse_length(self, frames: int) -> None:
        """Raise :class:`UserError` if the model cannot be trained on this number of frames, or if no exported clip can
        be that long.
        """
        frame_counts = self._list_frame_counts(_MAX_CLIP_S)
        if frames in frame_counts:
            return
        nearest_counts = [length for length in frame_counts if length < frames][-1:] + [
            length for length in frame_counts if length > frames
        ][:1]
        reason = f"the model accepts {self.lengths}"

        # If the model itself accepts this length, one of the export's limits is the reason. A target without `typical_frames`
        # but with a `remainder` is a Wan model.
        if self.accepts_frames(frames):
            reason = f"a clip can last at most {_MAX_CLIP_S:g} s"
            if self.typical_frames is None and self.remainder is not None:
                reason = f"the model is trained on at most {frame_counts[-1]} frames"
        if frames > frame_counts[-1] and self.take_lengths:
            reason += f" (--frames {TAKE} gives clips of up to {round(self.take_lengths[-1] / self.fps)} s)"
        subject = "lengths are" if nearest_counts[1:] else "length is"
        raise UserError(
            f"--frames {frames}: {reason}; the nearest valid {subject} {' and '.join(map(str, nearest_counts))}"
        )

    def format_printed_arguments(self, out: AnyPath, frames: int | Lengths, sizes: Collection[Size]) -> str:
        """Return the trainer's command-line arguments for an export, as they are shown to the user.

        Args:
            out: The export's folder.
            frames: The frame count of the clips, or all frame counts if there are several.
            sizes: The sizes of the clips.
        """
        out = location(out)
        contents = self.make_contents(out, parse_frames(frames), sizes, self.list_stills(out), bool(sizes))
        return self.format_arguments(shlex.quote(str(contents.out)), contents, sizes)

    def format_arguments(self, out: str, contents: ExportContents, sizes: Collection[Size]) -> str:
        """Fill in the template of the trainer's arguments, and adapt it to the clips' sizes.

        Args:
            out: The text to use for the export's path, such as a quoted path or ``$EXPORT``.
        """
        text = self.arguments + self.trainer.extend_arguments(contents)
        if self.size_arguments and not self.uses_sample_size(sizes):
            size_text = self.size_arguments(contents)
            text = text.replace(self.sample_arguments, size_text) if self.sample_arguments else f"{text} {size_text}"
        return text.format(out=out, frames=contents.frames)

    def notes(self, out: AnyPath, sizes: Collection[Size]) -> list[str]:
        """Return what the user must do to train on the export, besides passing the arguments from
        :meth:`format_printed_arguments`.
        """
        return list(self.trainer.advise(self, location(out), sizes))

    def uses_sample_size(self, sizes: Collection[Size]) -> bool:
        """Return whether 720×480 is this target's default size, and ``sizes`` contains no other."""
        return self.takes_samples and set(sizes) <= {SAMPLE_SIZE}

    def make_contents(
        self, out: Path, lengths: Lengths, sizes: Collection[Size], stills: Collection[ExportedStill], has_clips: bool
    ) -> ExportContents:
        """Summarise an export for the functions that generate the trainer's arguments, configuration and README.

        The fields ``buckets``, ``voice`` and ``samples`` keep their defaults.
        """
        # An export without clips gets the first size preset, so that its configuration is still valid.
        clip_sizes = tuple(sorted(set(sizes), key=lambda size: (-size[0], -size[1]))) or next(iter(self.sizes.values()))
        size_family = find_size_family(clip_sizes, self.sizes) or clip_sizes
        lengths = self.get_trained_lengths(lengths)
        root = get_trainer_path(out)
        videos = get_trainer_path(out) / self.folder
        contents = ExportContents(
            root, videos, lengths, self.fps, clip_sizes, size_family, self.multiple, "voice" in self.parts
        )
        contents = replace(contents, control="control" in self.parts, masks="keep_mask" in self.parts)
        contents = replace(contents, validation=self.validation_listing)
        still_sizes = {(still.width, still.height) for still in stills}
        return replace(contents, subfolders=bool(self.digits), stills=still_sizes, has_clips=has_clips or not stills)

    @property
    def parts(self) -> frozenset[ClipPart]:
        """The kinds of data that the model reads for each clip."""
        return frozenset(self.columns.values())

    @property
    def paired(self) -> bool:
        """Whether the model learns from pairs of a target video and a driving video."""
        return "driver" in self.parts

    @property
    def folders(self) -> frozenset[str]:
        """The folders, relative to the export, into which the workers write the clips' files."""
        written_parts = self.parts - {"driver_caption"}
        return frozenset(str(Path(self.file(part, "")).parent) for part in written_parts)

    def file(self, part: ClipPart, clip_id: str) -> str:
        """Return the path of one of a clip's files, relative to the export."""
        extensions = {"caption": self.loader.caption_suffix, "reference": ".png" if self.one_folder else ".jpg"}
        extensions |= {"sound": ".wav", "voice": ".wav", "points": ".npy", "landmarks": ".npz", "meta": ".json"}
        if self.one_folder and part in _CONTROL_PARTS:
            extensions[part] = f".{part}.mp4"
        is_beside_video = self.one_folder or part in ("video", "caption")
        subfolder = f"{clip_id[: self.digits]}/" if self.digits and clip_id else ""

        # Clips that will be packed have all their files in one folder, with the part in each name.
        if self.packed:
            extension = ".jpg" if part == "reference" else extensions.get(part, ".mp4")
            return f"{self.folder}/{subfolder}{clip_id}.{part}{extension}"
        return f"{self.folder if is_beside_video else part}/{subfolder}{clip_id}{extensions.get(part, '.mp4')}"

    def row(self, clip_id: str, caption: str) -> dict[str, Any]:
        """Return a clip's row in the trainer's list."""
        texts = {"caption": caption, "driver_caption": CAPTION}
        cells = {column: texts.get(part) or self.file(part, clip_id) for column, part in self.columns.items()}
        return cells | dict(self.loader.constants)

    def count_written_frames(self, frames: int) -> int:
        """Return how many frames an exported video needs so that the trainer uses ``frames`` of them.

        That is 5/4 as many, rounded up, if the trainer uses only the middle of a video.
        """
        return -(-frames * 5 // 4) if self.trains_middle else frames

    def accepts_frames(self, frames: int) -> bool:
        """Return whether the model can be trained on this number of frames."""
        is_in_range = self.min_frames <= frames <= (self.max_frames or frames)
        return is_in_range and (self.remainder is None or frames % self.step == self.remainder)

    @property
    def lengths(self) -> str:
        """The frame counts that the model accepts, as a phrase for messages such as "4n + 1 frames (at least 5)"."""
        limits = (
            f" (from {self.min_frames} to {self.max_frames})"
            if self.max_frames
            else f" (at least {self.min_frames})" * (self.min_frames > 1)
        )
        if self.remainder is None:
            return f"any number of frames{limits}"
        return f"{self.step}n{f' + {self.remainder}' * bool(self.remainder)} frames{limits}"

    def frames_in(self, seconds: float) -> int:
        """Return the largest number of trained frames that fits into a video, or 0 if the model needs more.

        Args:
            seconds: The time from the video's first frame to its last.
        """
        return max(self._list_frame_counts(seconds), default=0)

    @property
    def usual_frames(self) -> int:
        """The number of frames on which the model is usually trained.

        Without :attr:`typical_frames`, it is the longest exportable length for a Wan model, and what fits into a full-length
        sample for a generic target.
        """
        return self.typical_frames or self.round_down(
            self.frames_in(SAMPLE_S if self.remainder is None else _MAX_CLIP_S)
        )

    def round_down(self, frames: int) -> int:
        """Round a default length down to 8n + 1 frames if the clips are packed into tars. Other targets' lengths stay
        as they are.

        Tars can hold any length that the user asks for, but 8n + 1 suits both Wan and LTX-2.
        """
        return frames - (frames - 1) % 8 if self.packed and frames > 8 else frames

    def _list_frame_counts(self, seconds: float) -> list[int]:
        """Return, in ascending order, the numbers of trained frames that can be exported from a video that spans
        ``seconds``.
        """
        available_frames = int(seconds * self.fps) + 1

        # A target without `typical_frames` but with a `remainder` is a Wan model, whose exports have a limit of their own.
        max_frames = MAX_FRAMES if self.typical_frames is None and self.remainder is not None else available_frames
        return [
            frames
            for frames in range(max_frames + 1)
            if self.accepts_frames(frames) and self.count_written_frames(frames) <= available_frames
        ]


def add_voice_references(target: Target) -> Target:
    """Return the target with voice references added. A target whose trainer cannot read them is returned unchanged."""
    return target.trainer.add_voices(target) or target


def has_skeleton(target: Target) -> bool:
    """Return whether the export includes body skeletons, as a video or as points."""
    return bool(target.parts & SKELETON_PARTS)


def count_extra_frames(target: Target) -> int:
    """Return how many source frames an export needs after the video's last, for the files that begin later than the
    video.
    """
    return target.delay if "face" in target.parts or has_skeleton(target) else 0
