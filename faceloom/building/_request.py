"""What a build is asked for, and the settings that follow from it."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from faceloom.building._hardware import transcript_settings
from faceloom.config import load, values
from faceloom.curation._audio.roles import MOST_LISTENING_S, MOST_OVERLAP_S
from faceloom.curation._framing.export_crop import ExportConfig
from faceloom.curation.config import CurationConfig, other_than_default, recorded_config, with_measures
from faceloom.curation.exports._audio_rules import audio_limits, has_limits
from faceloom.curation.exports._shapes import SLACK_S, crops_of, window_seconds
from faceloom.curation.exports._sizes import spelled
from faceloom.curation.exports.cutting import later_by
from faceloom.curation.exports.folders import exported_frames
from faceloom.curation.exports.plan import RECORD, ExportRecord, frames_of, read_record, refuse_unpaired
from faceloom.curation.exports.targets import Target, target_of
from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.shards._format.storage import file_names
from faceloom.shards._selecting.selection import Selection
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage.location import is_remote

_LONGEST_S = 10.0
"""The longest clip that is looked for."""
_SPEAKER_RULES = {"max_listening_s": MOST_LISTENING_S, "max_overlap_s": MOST_OVERLAP_S}


def quick_settings() -> dict[str, Any]:
    """Those of the packaged config ``quick``, except for the flow, which depends on the hardware."""
    return {name: tree for name, tree in other_than_default(load(CurationConfig, "quick")).items() if name != "flow"}


def _every_second() -> dict[str, Any]:
    """Settings that take all that passes the rules, of every person, in pieces and quickly, and say who speaks."""
    character = {"each": True, "silhouettes": True}
    tree = {"character": character, "window": {"tile": True, "most": 100_000}, "video": {"piece_s": 60.0}}
    return {**quick_settings(), **tree, "measures": {"speaker": {}}}


@dataclass(frozen=True)
class ExportOptions:
    """``--frames``, ``--size``, ``--framing`` and the selection of a build's export."""

    frames: int
    size: str | None
    framing: str | None
    selection: Selection | None = None
    other_voices: bool = False


@dataclass(frozen=True)
class Request:
    """The arguments of :func:`faceloom.build`, and the paths in ``out``."""

    footage: Path
    out: Path
    target: str | None = None
    config: str | None = None
    overrides: Sequence[str] = ()
    frames: int | None = None
    pairs: Path | None = None
    address: str | None = None
    columns: Sequence[str] = ()
    measures: Sequence[str | Measure | type[Measure]] = ()
    size: str | None = None
    framing: str | None = None
    selection: Selection | None = None
    other_voices: bool = False

    @property
    def manifest(self) -> Path:
        return self.out / "manifest.parquet"

    @property
    def dataset(self) -> Path:
        return self.out / "dataset"

    @property
    def audit(self) -> Path:
        return self.out / "audit.html"

    @property
    def export(self) -> Path:
        return self.out / "export"

    def settings(self, *defaults: Mapping[str, Any]) -> CurationConfig:
        """The user's settings, on top of the trees ``defaults``. Raises :class:`UserError` if they are not valid."""
        return with_measures(load(CurationConfig, self.config, self.overrides, defaults=defaults), self.measures)

    def begun_with(self) -> dict[str, Any] | None:
        """The settings of the dataset in ``out``, as far as they are not defaults; None if there is none yet."""
        if not (self.dataset / RECORD_NAME).exists():
            return None
        return other_than_default(recorded_config(DatasetRecord.load(self.dataset).config))

    def target_settings(self) -> dict[str, Any]:
        """Default settings that compute what the trainer reads, and no more. Raises :class:`UserError` for a wrong target."""
        if self.target is None:
            usual = {"face": {"encoder": "siglip"}, **_every_second()}
            given = load(CurationConfig, self.config, self.overrides, defaults=[usual, {"sound": {"measure": True}}])
            if not given.character.each:
                del usual["measures"]  # with one person in the picture, nothing here needs to know who speaks
            elif given.sound.measure and not has_limits(given.sound):
                usual["sound"] = {"own_turns": True}  # for a later export: a sample alone is too short to judge sync
            return usual
        target = target_of(self.target, None)
        given = load(CurationConfig, self.config, self.overrides)
        frames = self.frames or target.usual_frames
        target.refuse_length(frames)
        frames_of(self.target, target, frames, _LONGEST_S)
        written, fps = target.written(frames), given.video.fps
        analysed = math.ceil(((written + later_by(target) - 1) / target.fps + SLACK_S) * fps) + 1
        # Motion and sync cannot be judged in less time.
        analysed = max(analysed, given.window.min_frames)
        crops = self._crops(target, given.export)
        tree: dict[str, Any] = {
            "flow": {"model": "none"},
            "face": {"encoder": "none"},
            **_every_second(),
            "export": {**values(crops), "seconds": round(written / target.fps, 4)},
        }
        tree["export"]["video"] = dict(tree["sample_video"])
        tree["video"]["max_fps"] = fps  # frames that are closer together would make a window too short
        tree["window"] |= {"frames": analysed, "min_frames": analysed}
        if target.hears:
            tree["sound"] = {"required": True, "own_turns": True, **audio_limits(given.sound)}
            if not self.other_voices:  # what the export would leave out is not worth encoding
                tree["measures"]["speaker"] = dict(_SPEAKER_RULES)
        if target.speech is not None:
            tree["measures"]["transcript"] = {}
            larger = transcript_settings(load(CurationConfig, self.config, self.overrides, defaults=[tree]))
            tree["measures"] |= larger.get("measures", {})
        return tree

    def export_options(self, config: CurationConfig) -> ExportOptions | None:
        """What is exported from a dataset with ``config``; None without a target.

        Raises :class:`UserError` for all that would stop the export, so that nobody learns of it after days of curation.
        """
        if self.target is None:
            given = {"--frames": self.frames, "--size": self.size, "--framing": self.framing, "--pairs": self.pairs}
            given["--other-voices"] = self.other_voices or None
            if option := next((name for name, value in given.items() if value is not None), None):
                raise UserError(f"{option} is for the clips of another trainer; name that with --for, or leave it out")
            if self.selection is not None:
                raise UserError(
                    f"{next(iter(self.selection.limits))} selects the clips for another trainer; name that with --for, or "
                    f"build without it, and then run: faceloom shards repack {self.dataset} --out NEW {self.selection}"
                )
            return None
        target = target_of(self.target, None)
        refuse_unpaired(self.target, target, self.pairs)
        if self.pairs is not None and not self.pairs.is_file():
            raise UserError(f"--pairs {self.pairs}: there is no such file; make it with: faceloom pairs")
        if is_remote(self.out):
            raise UserError(f"--out {self.out} is remote, but trainers read local files; choose a local folder")
        before = read_record(self.export) if exported_frames(self.export, self.target)[0] else None
        seconds = window_seconds(config)
        if config.export.seconds:  # a short clip has a longer window
            seconds = min(seconds, config.export.seconds - 0.5 / target.fps)
        wanted = self.frames or (before and before.frames) or None
        frames = frames_of(
            self.target, target, wanted, config.window.longer_s, window_seconds(config) if wanted else seconds
        )
        crops = self._crops(target, (before and before.crops) or config.export)
        if before is not None and before.crops is None and not (self.size or self.framing):
            options = ExportOptions(frames, None, None)
        else:
            options = ExportOptions(frames, spelled(crops.sizes), crops.framing)
        same = before is not None and (before.frames, before.crops) == (frames, crops if options.size else None)
        if not same and (names := file_names(self.export)):
            holds = "an export for another trainer, length or size" if RECORD in names else "other files"
            raise UserError(f"{self.export} holds {holds}; move it away, or choose another --out")
        if before is not None and self.selection not in (None, before.selection):
            had = f"with {before.selection}" if before.selection else "without caps or --take"
            raise UserError(f"{self.export} holds an export {had}; move it away, or choose another --out")
        if selection := before.selection if before else self.selection:
            selection.refuse_shorter(target.written(frames) / target.fps)
        return replace(options, selection=selection, other_voices=self._other_voices(target, config, before))

    def _other_voices(self, target: Target, config: CurationConfig, before: ExportRecord | None) -> bool:
        """Whether the export takes clips with another voice. One that has begun goes on as it was."""
        if not (self.other_voices and target.hears):
            return before is not None and before.other_voices
        limits = config.measures.get("speaker", {})
        if self.begun_with() is not None and all(limits.get(name) is not None for name in _SPEAKER_RULES):
            raise UserError(f"--other-voices: {self.dataset} was begun without them; choose another --out")
        if before is not None and not before.other_voices:
            raise UserError(
                f"{self.export} holds an export without --other-voices; move it away, or choose another --out"
            )
        return True

    def _crops(self, target: Target, known: ExportConfig) -> ExportConfig:
        """A build always has the model's own sizes."""
        crops = crops_of(target, self.size, self.framing or known.framing, known)
        assert crops is not None
        return crops
