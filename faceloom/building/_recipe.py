"""The settings of a build: the packaged config ``build``, fitted to a trainer and to the hardware, below the user's own."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from faceloom.building._hardware import (
    ClusterHardware,
    choose_face_defaults,
    choose_flow_defaults,
    choose_measure_defaults,
    choose_pool_defaults,
    choose_transcript_defaults,
)
from faceloom.config import _packaged_settings, load, values
from faceloom.curation._audio.roles import MAX_LISTENING_S, MAX_OVERLAP_S
from faceloom.curation._select.clip_lengths import count_analysed_frames, count_window_frames
from faceloom.curation.config import (
    CurationConfig,
    _keep_weight_versions,
    _list_packaged_measures,
    _read_weight_versions,
    _restore_recipe,
    with_measures,
)
from faceloom.curation.crop._export_crop import ExportConfig
from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.exports._choosing.audio_rules import get_audio_limits, has_limits
from faceloom.exports._targets.frames import Frames, Lengths
from faceloom.exports._targets.shapes import resolve_export_crops, resolve_lengths
from faceloom.exports.cutting import later_by
from faceloom.exports.plan import frames_of
from faceloom.exports.targets import Target, target_of

NAME = "build"
"""The name of the packaged config."""
SPEAKER_LIMITS = {"max_listening_s": MAX_LISTENING_S, "max_overlap_s": MAX_OVERLAP_S}
"""The limits of the measure ``speaker`` that keep other voices from a model that trains on audio."""
_FOR_TRAINERS = {"preset": "ultrafast", "crf": 13, "constant_qp": False}
"""Trainers mostly read a clip once, to cache its latents, so time counts for more than bytes. See bench.presets."""
_LONGEST_S = 10.0
"""The longest clip that is looked for."""


@dataclass(frozen=True)
class BuildRecipe:
    """The options of a build that decide its settings. Needs no footage, no output folder and no model.

    Every method raises :class:`UserError` for a target, length, size or setting that is not valid.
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
        self, hardware: ClusterHardware | None = None, begun: Mapping[str, Any] | None = None
    ) -> CurationConfig:
        """The settings of a new build, or of one that was ``begun`` with this tree of settings.

        Without ``hardware``, flow, devices and pools have the defaults of ``curate``. None of these affects what is selected.
        """
        defaults = self._defaults() if begun is None else begun

        def complete(*fitted: Mapping[str, Any]) -> CurationConfig:
            config = self._load_config(defaults, *fitted)
            if begun is not None:  # a user's config that extends the packaged one would bring later choices
                config = _keep_weight_versions(config, _read_weight_versions(begun))
                if self.config is not None:
                    config = _restore_recipe(config, load(CurationConfig, None, defaults=[begun]))
            return with_measures(config, self.measures)

        asked = complete()
        if begun is None and "transcript" in _list_packaged_measures(asked):
            defaults["measures"].setdefault("transcript", {})["keep_signs"] = True
            asked = complete()
        if hardware is None:
            return asked
        networks: dict[str, Any] = {}
        if begun is None:
            networks = (
                choose_flow_defaults(asked, hardware)
                | choose_face_defaults(asked, hardware)
                | choose_transcript_defaults(asked)
            )
        measuring = choose_measure_defaults(asked, hardware)
        if measuring or "measures" in networks:  # both change the memory that workers need
            asked = complete(networks, measuring)
        return complete(networks, measuring, choose_pool_defaults(asked, hardware))

    def is_enabled_by_user(self, section: str, name: str) -> bool:
        """Whether the user's config or overrides turn this setting on, whatever its default is."""
        config = self._load_config(self._defaults(), {section: {name: False}})
        return bool(getattr(getattr(config, section), name))

    def make_crops(self, target: Target, known: ExportConfig, lengths: Lengths) -> ExportConfig:
        """The sizes and the framing of the export; those of ``known`` where none are asked for."""
        crops = resolve_export_crops(target, self.size, self.framing or known.framing, known, lengths)
        assert crops is not None  # a build always has the model's own sizes
        return crops

    def refuse_export_options(self, others: Mapping[str, object] | None = None) -> None:
        """Refuse options that need a target, if there is none. ``others`` are further such options, None if not given."""
        given = {"--frames": self.frames, "--size": self.size, "--framing": self.framing, **(others or {})}
        given |= {"--fps": self.fps, "--control": self.control or None, "--silent-share": self.silent_share}
        given["--other-voices"] = self.other_voices or None
        if self.target is None and (option := next((name for name in given if given[name] is not None), None)):
            raise UserError(f"{option} is for the clips of another trainer; name that with --for, or leave it out")

    def _load_config(self, *defaults: Mapping[str, Any]) -> CurationConfig:
        """The user's settings, on top of the trees ``defaults``."""
        # As the user's config, the recipe would undo what is fitted to trainer and hardware.
        is_recipe = self.config == NAME and not Path(NAME).is_file()
        return load(CurationConfig, None if is_recipe else self.config, self.overrides, defaults=defaults)

    def _defaults(self) -> dict[str, Any]:
        """The packaged config, changed so that it computes what the trainer reads, and no more."""
        tree = _packaged_settings(NAME, CurationConfig.part)
        del tree["face"]["per"]  # it depends on the hardware, and so does the rest of the flow
        tree["flow"] = {"subtract_camera": tree["flow"]["subtract_camera"]}
        sound = tree.pop("sound")
        given = self._load_config(tree, {"sound": {"measure": True}})
        if not (given.run.store_analysis and given._fills_shots):
            del tree["people"]  # embeddings belong to lanes, and are kept in the analysis
        if "max_hand_share" in given.occlusion.model_fields_set and given.occlusion.max_hand_share < 1:
            del tree["occlusion"]["hands"]  # the user's limit needs the search
        own = given.sample_video.model_fields_set
        if own & {"crf", "preset"} and "constant_qp" not in own:  # they keep x264's usual meaning
            tree["sample_video"] = _packaged_settings("quick", CurationConfig.part)["sample_video"]
        if self.target is not None:
            return self._for_trainer(self.target, tree, sound)
        if not given.character.each:
            del tree["measures"]["speaker"]  # with one person in the picture, nothing here needs to know who speaks
        elif given.sound.measure:
            tree["sound"] = sound | {"own_turns": False} if has_limits(given.sound) else sound
        return tree

    def _for_trainer(self, name: str, tree: dict[str, Any], sound: dict[str, Any]) -> dict[str, Any]:
        """``tree`` with windows as long as the trainer's clips, with its crops, and with ``sound`` if it trains on audio."""
        target = target_of(name, self.fps)
        given = self._load_config()
        lengths = resolve_lengths(target, self.frames or target.usual_frames)
        crops = self.make_crops(target, self._load_config({"export": tree["export"]}).export, lengths)
        small = None if self.size or given.export.sizes else target._choose_small_size(lengths, crops.sizes)
        if given.export.small_size not in (None, small):
            choices = f"{list(small)} or null" if small else "null with this trainer, length and size"
            raise UserError(f"export.small_size must be {choices}; name sizes of your own with --size")
        for frames in lengths:
            target.refuse_length(frames)
            frames_of(name, target, frames, _LONGEST_S)
        target._trainer.validate_buckets(lengths, crops.sizes)
        written = [*map(target.written, lengths)]
        fps = given.video.fps
        window = {
            "frames": count_window_frames(written[-1] + later_by(target), target.fps, fps),
            "min_frames": count_analysed_frames(written[0], target.fps, fps),
        }
        export = {"seconds": round(written[-1] / target.fps, 4), "frames": written, "fps": target.fps}
        tree["sample_video"] |= _FOR_TRAINERS
        tree |= {
            "flow": {"model": "none"},
            "face": tree["face"] | {"encoder": "none"},
            "export": values(crops) | export | {"small_size": small, "video": dict(tree["sample_video"])},
        }
        tree["video"]["max_fps"] = fps  # frames that are closer together would make a window too short
        # Motion and sync cannot be judged in less time.
        tree["window"] |= {key: max(frames, given.window.min_frames) for key, frames in window.items()}
        tree["quality"]["repeat_fps"] = target.fps
        if target.hears:
            tree["sound"] = sound | {"required": True, **get_audio_limits(self._load_config({"sound": sound}).sound)}
            tree["sound"]["allow_silent"] = bool(self.silent_share)
            tree["measures"]["acoustics"] = {}
            if not self.other_voices:  # what the export would leave out is not worth encoding
                tree["measures"]["speaker"] = dict(SPEAKER_LIMITS)
        if target._has_transcripts:
            tree["measures"]["transcript"] = {}
            tree["measures"] |= choose_transcript_defaults(self._load_config(tree)).get("measures", {})
        return tree
