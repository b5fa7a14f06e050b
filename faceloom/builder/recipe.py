"""Compute the settings of a build from its options.

The settings are layered. The defaults of curation come first, and are adapted to the trainer and then to the hardware.
The user's config and ``--set`` overrides go on top. A *tree* is a nested dictionary of settings.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from faceloom.config import load, values
from faceloom.curation.audio.roles import MAX_LISTENING_S, MAX_OVERLAP_S
from faceloom.curation.config import DEFAULT_MEASURES, DEFAULT_SOUND, CurationConfig, with_measures
from faceloom.curation.crop.config import CLIP_ENCODING, ExportConfig
from faceloom.curation.measure.base import Measure
from faceloom.curation.planning.hardware import (
    ClusterHardware,
    choose_face_defaults,
    choose_flow_defaults,
    choose_measure_defaults,
    choose_pool_defaults,
    choose_transcript_defaults,
)
from faceloom.curation.selection.clip_lengths import count_analysed_frames, count_window_frames
from faceloom.curation.stored_settings import as_begun
from faceloom.errors import UserError
from faceloom.exports.registry import target_of
from faceloom.exports.selection.audio_rules import get_audio_limits, has_limits
from faceloom.exports.targets.frames import Frames, Lengths
from faceloom.exports.targets.shapes import frames_of, resolve_export_crops, resolve_lengths
from faceloom.exports.targets.target import Target, count_extra_frames

NAME = "build"
"""The name of the packaged config that stands for the defaults."""
SPEAKER_LIMITS = {"max_listening_s": MAX_LISTENING_S, "max_overlap_s": MAX_OVERLAP_S}
"""The limits of the measure ``speaker`` that keep other voices from a model that trains on audio."""
_NO_SOUND = {"own_turns": False, "fix_sync": False, "max_unfixed_ms": None}
"""The values that turn off what the defaults do with audio."""
_MAX_CLIP_S = 10.0
"""The duration of the longest clip that a build can look for, unless its clips are takes."""


@dataclass(frozen=True)
class BuildRecipe:
    """The options of a build that determine its settings. It needs no footage, output folder or model.

    The fields are the command's options of the same names, except that ``target`` is ``--for`` and ``overrides`` has
    the ``key=value`` arguments of ``--set``. The methods raise :class:`UserError` for an invalid target, length, size
    or setting.
    """

    target: str | None = None
    frames: Frames | None = None
    size: str | None = None
    framing: str | None = None
    other_voices: bool = False
    config: str | None = None
    overrides: Sequence[str] = ()
    measures: Sequence[str | Measure | type[Measure]] = ()
    fps: int | None = None
    control: str | Sequence[str] | None = None
    silent_share: float | None = None

    def make_config(
        self, hardware: ClusterHardware | None = None, stored_settings: Mapping[str, Any] | None = None
    ) -> CurationConfig:
        """Return the complete settings of a build.

        Args:
            hardware: The cluster to fit the settings to. Without it, no flow settings, devices or worker pools are
                chosen for the hardware. None of these affects which samples are selected.
            stored_settings: The tree of settings that an existing build was begun with, or None for a new build.
        """
        defaults = self._make_defaults() if stored_settings is None else stored_settings

        def load_with(*hardware_defaults: Mapping[str, Any]) -> CurationConfig:
            """Load the user's settings on top of the build's defaults and these further trees."""
            config = self._load_config(defaults, *hardware_defaults)
            if stored_settings is not None:  # A packaged config may have changed since.
                config = as_begun(config, stored_settings)
            if config.export.seconds:  # Only a build for a trainer has a clip duration.
                config = _skip_unread_fields(config, stored_settings or {})
            return with_measures(config, self.measures)

        requested_config = load_with()
        if hardware is None:
            return requested_config

        # An existing build keeps its models, so the hardware chooses them only for a new one.
        model_defaults: dict[str, Any] = {}
        if stored_settings is None:
            model_defaults = (
                choose_flow_defaults(requested_config, hardware)
                | choose_face_defaults(requested_config, hardware)
                | choose_transcript_defaults(requested_config)
            )
        measure_defaults = choose_measure_defaults(requested_config, hardware)
        if measure_defaults or "measures" in model_defaults:  # Both change the memory that workers need.
            requested_config = load_with(model_defaults, measure_defaults)
        return load_with(model_defaults, measure_defaults, choose_pool_defaults(requested_config, hardware))

    def make_crops(self, target: Target, known: ExportConfig, lengths: Lengths) -> ExportConfig:
        """Return the sizes and the framing of the export.

        Args:
            known: Provides the sizes and the framing where the recipe has none.
        """
        # The clips of a lip-sync model follow the face, with a fixed framing. `target.face_crop` marks such a model,
        # which takes no framing from `known`. `known.face_share` says that `known` was made for one, and its framing
        # does not carry over to other models.
        known_framing = "auto" if known.face_share else known.framing
        framing = self.framing or (None if target.face_crop else known_framing)
        crops = resolve_export_crops(target, self.size, framing, known, lengths)
        assert crops is not None  # A build always has the trainer's own sizes.
        return crops

    def refuse_export_options(self, other_options: Mapping[str, object] | None = None) -> None:
        """Raise :class:`UserError` if an option that needs a target is set without one.

        Args:
            other_options: Further such options by their command-line names, each with None if it was not passed.
        """
        options = {"--frames": self.frames, "--size": self.size, "--framing": self.framing, **(other_options or {})}
        options |= {"--fps": self.fps, "--control": self.control or None, "--silent-share": self.silent_share}
        options["--other-voices"] = self.other_voices or None
        if self.target is None and (option := next((name for name in options if options[name] is not None), None)):
            raise UserError(
                f"{option} applies only to an export for another trainer; pass --for TRAINER, or remove the option"
            )

    def _load_config(self, *defaults: Mapping[str, Any]) -> CurationConfig:
        """Load the user's config and overrides on top of the settings trees ``defaults``."""
        # Ignore `--config build`. Loaded on top, it would undo what was fitted to the trainer and the hardware.
        return load(CurationConfig, None if self.config == NAME else self.config, self.overrides, defaults=defaults)

    def _make_defaults(self) -> dict[str, Any]:
        """Return the changes to the defaults that follow from the user's settings and from what the trainer reads."""
        # `user_config` shows what the user's settings make of the defaults. In it, `sound.measure` is on unless the user
        # turns it off.
        tree: dict[str, Any] = {"measures": {name: {} for name in sorted(DEFAULT_MEASURES)}, "sound": dict(_NO_SOUND)}
        sound = dict(DEFAULT_SOUND)

        user_config = self._load_config(tree, {"sound": {"measure": True}})
        if not user_config.run.store_analysis:
            tree["people"] = {"find": False}  # Face embeddings are kept in the analysis.

        # The sync is measured and corrected whatever the trainer, because a later export may carry the audio. With
        # `own_turns`, the audio statistics cover only the person's own turn to speak. It is turned on if every person
        # in the image is tracked (`character.each`), unless the user has set limits on the audio, which are meant for
        # the whole shot.
        if user_config.sound.measure:
            tree["sound"] = sound | {"own_turns": user_config.character.each and not has_limits(user_config.sound)}
        if self.target is not None:
            return self._adapt_to_trainer(self.target, tree, sound)
        if not user_config.character.each:
            del tree["measures"]["speaker"]  # With one person in the frame, it does not matter who speaks.
        return tree

    def _adapt_to_trainer(self, name: str, tree: dict[str, Any], sound: dict[str, Any]) -> dict[str, Any]:
        """Adapt a settings tree to a trainer in place, and return it.

        Windows become as long as the trainer's clips, crops get its sizes, and flow and face tokens are turned off.

        Args:
            name: The value of ``--for``.
            sound: The default audio settings, to which limits are added if the model trains on audio.
        """
        target = target_of(name, self.fps)
        user_config = self._load_config()
        lengths = resolve_lengths(target, self.frames or target.default_frames)
        are_takes = target.are_takes(lengths)
        crops = self.make_crops(target, user_config.export, lengths)

        # The small size is a fallback for videos in which the regular sizes give no clean crop. There is none if the
        # user has chosen sizes.
        small_size = None if self.size or user_config.export.sizes else target.choose_small_size(lengths, crops.sizes)
        if user_config.export.small_size not in (None, small_size):
            choices = f"{list(small_size)} or null" if small_size else "null with this trainer, length and size"
            raise UserError(f"export.small_size must be {choices}; use --size to choose other sizes")

        # These calls only validate. They raise if the model does not accept a length, if a clip would be too long, or
        # if the trainer cannot have a bucket for each length and size.
        for frames in () if are_takes else lengths:
            target.refuse_length(frames)
            frames_of(name, target, frames, _MAX_CLIP_S)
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
            tree["sound"] = sound | {"required": True, **get_audio_limits(self._load_config({"sound": sound}).sound)}
            tree["sound"]["allow_silent"] = bool(self.silent_share)
            if target.exact_sync:  # Correct any offset of more than half a frame.
                tree["sound"] |= {"max_unfixed_ms": target.max_offset_ms, "refine_offset": True}
            tree["measures"]["acoustics"] = {}
            if not self.other_voices:  # Clips that the export would leave out are not worth encoding.
                tree["measures"]["speaker"] = dict(SPEAKER_LIMITS)
        if target.has_transcripts:
            tree["measures"]["transcript"] = {}
            tree["measures"] |= choose_transcript_defaults(self._load_config(tree)).get("measures", {})
        return tree


def _skip_unread_fields(config: CurationConfig, begun: Mapping[str, Any]) -> CurationConfig:
    """Turn off flow and face tokens, which no other trainer reads, where only a packaged config asks for them.

    Args:
        begun: The settings of the existing build, if any. It keeps the fields that it has.
    """
    sections = {
        name: section.model_copy(update={key: "none"})
        for name, section, key in (("flow", config.flow, "model"), ("face", config.face, "encoder"))
        if key not in section.model_fields_set and getattr(section, key) != "none"
        if begun.get(name, {}).get(key, "none") == "none"
    }
    return config.model_copy(update=sections)
