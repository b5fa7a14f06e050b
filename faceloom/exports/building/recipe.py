"""Fit a build's settings to the trainer of ``--for``, and write its options into the commands that a build suggests.

A *tree* is a nested dictionary of settings. ``config.export.seconds`` is the duration of the clips that a dataset was
curated for, or 0 if it was curated for no trainer.
"""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.builder.changes import resolve_recipe_config
from faceloom.builder.recipe import BuildRecipe, select_passed
from faceloom.config import values
from faceloom.curation.audio.roles import MAX_LISTENING_S, MAX_OVERLAP_S
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.config import CLIP_ENCODING, ExportConfig
from faceloom.curation.measure.sound_limits import has_limits
from faceloom.curation.planning.hardware import choose_transcript_defaults
from faceloom.curation.recipe import Recipe
from faceloom.curation.selection.clip_lengths import count_analysed_frames, count_window_frames
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.registry import target_of
from faceloom.exports.selection.audio_rules import get_audio_limits
from faceloom.exports.selection.voices import needs_single_voice
from faceloom.exports.targets.frames import AUTO, TAKE, Frames, Lengths
from faceloom.exports.targets.shapes import frames_of, resolve_export_crops, resolve_lengths
from faceloom.exports.targets.sizes import format_sizes
from faceloom.exports.targets.target import Target, count_extra_frames
from faceloom.shards.format.build_folder import EXPORT_FOLDER, EXPORT_RECORD_NAME

SPEAKER_LIMITS = {"max_listening_s": MAX_LISTENING_S, "max_overlap_s": MAX_OVERLAP_S}
"""The limits of the measure ``speaker`` that keep other voices from a model that trains on audio."""
_MAX_CLIP_S = 10.0
"""The duration of the longest clip that a build can look for, unless its clips are takes."""
_SHORTER_CLIP_FRACTION = 0.6
"""A suggested shorter clip has at most about this fraction of the current length."""


class TrainerRecipe:
    """What a trainer adds to the recipe of a build.

    Args:
        name: The value of ``--for``.

    Attributes:
        options: The options of the export, as they were passed.
        target: What the trainer reads, at the frame rate of these options.

    Raises:
        UserError: If there is no such trainer, or it does not allow the frame rate.
    """

    def __init__(self, name: str, recipe: BuildRecipe) -> None:
        self._name = name
        self._recipe = recipe
        self.options = ExportOptions(**recipe.export_arguments)
        self.target = target_of(name, self.options.fps)

    def adapt_settings(self, tree: dict[str, Any], sound: dict[str, Any]) -> dict[str, Any]:
        """Adapt a settings tree to the trainer in place, and return it.

        Windows become as long as the trainer's clips, crops get its sizes, and flow and face tokens are turned off.

        Args:
            sound: The default audio settings, to which limits are added if the model trains on audio.
        """
        target = self.target
        load_config = Recipe(self._recipe.config, self._recipe.overrides).load_config
        user_config = load_config()
        lengths = resolve_lengths(target, self.options.frames or target.default_frames)
        are_takes = target.are_takes(lengths)
        crops = self.make_crops(target, user_config.export, lengths)

        # The small size is a fallback for videos in which the regular sizes give no clean crop. There is none if the
        # user has chosen sizes.
        small_size = (
            None if self.options.size or user_config.export.sizes else target.choose_small_size(lengths, crops.sizes)
        )
        if user_config.export.small_size not in (None, small_size):
            choices = f"{list(small_size)} or null" if small_size else "null with this trainer, length and size"
            raise UserError(f"export.small_size must be {choices}; use --size to choose other sizes")

        # These calls only validate. They raise if the model does not accept a length, if a clip would be too long, or
        # if the trainer cannot have a bucket for each length and size.
        for frames in () if are_takes else lengths:
            target.refuse_length(frames)
            frames_of(self._name, target, frames, _MAX_CLIP_S)
        target.trainer.validate_buckets(lengths, crops.sizes)

        # A video may need more frames than the trainer uses of it. Convert the longest and the shortest length (the
        # lengths ascend) from the trainer's frame rate to analysed frames. `count_extra_frames` adds the frames for the
        # clip's files that begin later than its video.
        written_lengths = [*map(target.count_written_frames, (lengths[0], lengths[-1]) if are_takes else lengths)]
        fps = user_config.video.fps
        window = {
            "frames": count_window_frames(written_lengths[-1] + count_extra_frames(target), target.fps, fps),
            "min_frames": count_analysed_frames(written_lengths[0], target.fps, fps),
        }
        export = {"seconds": round(written_lengths[-1] / target.fps, 4), "frames": written_lengths, "fps": target.fps}
        export["takes"] = are_takes
        tree["sample_video"] = values(CLIP_ENCODING)
        tree |= {
            "flow": {"model": "none", "subtract_camera": False},
            "face": {"encoder": "none"},
            "export": values(crops) | export | {"small_size": small_size, "video": values(CLIP_ENCODING)},
        }
        tree["video"] = {"max_fps": fps}  # A higher rate of analysed frames would make a window too short.
        # Windows stay at least `window.min_frames` long, because motion and lip sync cannot be judged in less time.
        tree["window"] = {key: max(frames, user_config.window.min_frames) for key, frames in window.items()}

        # Judge repeated frames at the rate at which they will be exported.
        tree["quality"] = {"repeat_fps": target.fps}

        if target.uses_audio:
            tree["sound"] = sound | {"required": True, **get_audio_limits(load_config({"sound": sound}).sound)}
            tree["sound"]["allow_silent"] = bool(self.options.silent_share)
            if target.exact_sync:  # Correct any offset of more than half a frame.
                tree["sound"] |= {"max_unfixed_ms": target.max_offset_ms, "refine_offset": True}
            tree["measures"]["acoustics"] = {}
        if needs_single_voice(target, are_takes=are_takes) and not self.options.other_voices:
            # Takes end where these limits fail, and clips that the export would leave out are not worth encoding.
            tree["measures"]["speaker"] = dict(SPEAKER_LIMITS)

            # A generic target keeps listeners, with their role, unless the user's own limits are meant to reject them.
            has_own_limits = has_limits(user_config.sound) or _limits_listening(user_config)
            if not target.uses_audio and user_config.sound.measure and not has_own_limits:
                tree["sound"]["allow_silent"] = True
        if target.has_transcripts:
            tree["measures"]["transcript"] = {}
            tree["measures"] |= choose_transcript_defaults(load_config(tree)).get("measures", {})
        return tree

    def make_crops(self, target: Target, known: ExportConfig, lengths: Lengths) -> ExportConfig:
        """Return the sizes and the framing of the export.

        Args:
            known: Provides the sizes and the framing where the recipe has none.
        """
        # The clips of a lip-sync model follow the face, with a fixed framing. `target.face_crop` marks such a model,
        # which takes no framing from `known`. `known.face_share` says that `known` was made for one, and its framing
        # does not carry over to other models.
        known_framing = "auto" if known.face_share else known.framing
        framing = self.options.framing or (None if target.face_crop else known_framing)
        crops = resolve_export_crops(target, self.options.size, framing, known, lengths)
        assert crops is not None  # A build always has the trainer's own sizes.
        return crops

    def list_models(self) -> list[str]:
        """Return the names of the pinned weight files that the export loads, besides those of curation."""
        from faceloom.exports.clips.extractor import list_extractor_models  # imports the video decoders

        return [*list_extractor_models(self.target, None)]

    def format_arguments(self, build: Path) -> list[str]:
        """Return the words that pass the trainer and its options to a rebuild.

        Args:
            build: The folder of the existing build. Its export provides the options that the recipe does not have.
        """
        options = self.options
        if (build / EXPORT_FOLDER / EXPORT_RECORD_NAME).exists():
            record = read_record(build / EXPORT_FOLDER)
            if record.trainer == self._name:
                options = options.inherit(record, "build")
            elif options.hold_out_people is None:  # Even another trainer must not train on the held-out people.
                options = replace(options, hold_out_people=record.hold_out_people)

        # An export does not save where its pairs are, so the user must replace this placeholder.
        if self.target.paired and options.pairs is None:
            options = replace(options, pairs="FILE")
        return ["--for", self._name, *options.format_arguments()]

    def allow_several_lengths(self) -> BuildRecipe:
        """Return the recipe with ``--frames auto``, if the trainer can mix lengths and the user has not chosen one."""
        if self.target.loader.several_lengths and not self.options.frames:
            return self._recipe.with_export_arguments(frames=AUTO)
        return self._recipe

    def find_auto_lengths(self, config: CurationConfig) -> tuple[BuildRecipe, CurationConfig] | None:
        """Return the recipe and settings with ``--frames auto``, or None if that is refused or changes no length.

        Args:
            config: The settings of a build that was curated for the trainer.
        """
        if not config.export.takes:
            with suppress(UserError):  # Resolving the recipe fails if the trainer needs a single length.
                recipe = self._recipe.with_export_arguments(frames=AUTO)
                if (new_config := resolve_recipe_config(recipe, config)).export.frames != config.export.frames:
                    return recipe, new_config
        return None

    def find_shorter_length(self, config: CurationConfig) -> tuple[BuildRecipe, CurationConfig] | None:
        """Return the recipe and settings with the longest valid length that is much shorter than the current one.

        Args:
            config: The settings of a build that was curated for the trainer.

        Returns:
            None if the build has several lengths, or if the windows would not become shorter.
        """
        if len(config.export.frames) > 1:
            return None
        for frames in range(round(_SHORTER_CLIP_FRACTION * config.export.seconds * self.target.fps), 0, -1):
            with suppress(UserError):  # Resolving the recipe fails if the trainer's model does not accept this length.
                recipe = self._recipe.with_export_arguments(frames=frames)
                new_config = resolve_recipe_config(recipe, config)
                return (recipe, new_config) if new_config.window.frames < config.window.frames else None
        return None


def _limits_listening(config: CurationConfig) -> bool:
    """Return whether the settings limit the time for which a person may listen."""
    return config.measures.get("speaker", {}).get("max_listening_s") is not None


def recover_trainer_recipe(record: ExportRecord, config: CurationConfig) -> BuildRecipe:
    """Return the trainer and the export's options with which a build was begun, without those that have their default.

    Args:
        record: The record of the build's export.
        config: The settings of the build's dataset.
    """
    target = target_of(record.trainer, record.fps)
    default_crops = BuildRecipe(record.trainer).make_config().export

    # A build for a model that trains on audio lacks the speaker limits only if --other-voices was passed.
    speaker_limits = config.measures.get("speaker", {})
    lacks_limits = all(speaker_limits.get(name) is None for name in SPEAKER_LIMITS)
    arguments = select_passed(
        frames=_abbreviate_lengths(record.lengths, target),
        size=None if config.export.sizes == default_crops.sizes else format_sizes(config.export.sizes),
        framing=None if config.export.framing == default_crops.framing else config.export.framing,
        other_voices=lacks_limits if target.uses_audio else record.other_voices,
        fps=record.fps,
        control=record.control,
        silent_share=record.silent_share,
    )
    return BuildRecipe(record.trainer, arguments)


def _abbreviate_lengths(lengths: Lengths, target: Target) -> Frames | None:
    """Return the shortest value of ``--frames`` that gives ``lengths``, or None if they are the target's default."""
    if target.are_takes(lengths):
        return None if target.default_frames == TAKE else TAKE
    if len(lengths) > 1:
        return AUTO if lengths == resolve_lengths(target, AUTO) else lengths
    return None if lengths[0] == target.default_frames else lengths[0]
