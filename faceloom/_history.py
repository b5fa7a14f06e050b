"""What earlier releases did in curation, as values of today's settings. Nothing else lists this.

A fix gets no row and no setting. If a begun build or a repair needs the former behaviour, the code asks ``history.fixes``.
"""

from dataclasses import dataclass
from typing import Literal

CURRENT_FIX_LEVEL = 1
"""``history.fixes`` of a new build. The first such fix after a release raises it, and the next ones share it."""


@dataclass(frozen=True)
class Former:
    """The former ``value`` of the setting ``key``, and who keeps it. A begun build always does."""

    key: str
    value: object = False
    fixed: object = None
    """A new build's value, if the setting is only history. A user's real choices are in ``configs/build.yaml``."""
    was_default: bool = False
    """Whether it was the default of ``curate`` or of a packaged config. A record without the key then means this value."""
    inherited_with: Literal["analysis", "samples", "flow", "cpu flow", "takedowns"] | None = None
    """``--reuse`` keeps the value if it takes this from the earlier build. Another value would repeat that work."""
    is_search: bool = False
    """Whether another value needs a new analysis, so that ``what-if --config`` keeps it unless the config asks for more."""

    @property
    def override(self) -> str:
        """The value as ``--set`` takes it."""
        return f"{self.key}={'null' if self.value is None else str(self.value).lower()}"


FORMER_SETTINGS = (
    Former("census.tiles", 4, was_default=True),
    Former("continuity.min_sudden_ratio", 0.0, was_default=True),
    Former("continuity.min_lasting_ratio", 0.0, was_default=True),
    Former("identity_check.max_shift_cm", 0.35, was_default=True),
    Former("inset.max_support", 0.85, was_default=True),
    Former("landmarks.backend", "mediapipe", was_default=True),  # of skyreels_a1
    Former("occlusion.hands", was_default=True),
    Former("occlusion.max_turn_deg", 180.0, was_default=True),
    Former("shots.min_light_ratio", 0.0, was_default=True),
    Former("window.avoid_extremes", was_default=True),
    Former("window.min_take_frames", None, was_default=True),  # of skyreels_a1
    Former("sample_video.preset", "veryfast", inherited_with="samples"),  # it brings the next two with it
    Former("sample_video.crf", 11),
    Former("sample_video.constant_qp"),
    Former("flow.model", "raft-large", inherited_with="cpu flow"),
    Former("census.skim", fixed=True, inherited_with="analysis", is_search=True),
    Former("analysis.compact", fixed=True, inherited_with="analysis"),
    Former("analysis.defer_others", fixed=True, inherited_with="analysis"),
    Former("crop.yuv", fixed=True, inherited_with="analysis"),
    Former("flow.quick", fixed=True, inherited_with="flow"),
    Former("flow.coarse", fixed=True, inherited_with="flow"),
    Former("flow.subtract_camera", inherited_with="flow"),
    Former("listing.as_shown", fixed=True, inherited_with="takedowns"),  # receipts name sources by their keys
    Former("video.vet", is_search=True),
    Former("overlays.watermarks", is_search=True),
    Former("overlays.probe", is_search=True),
    Former("overlays.thorough", fixed=True, is_search=True),
    Former("character.own_panel", fixed=True, is_search=True),
    Former("edits.recheck", fixed=True, is_search=True),
    Former("measures.transcript.keep_signs", fixed=True, is_search=True),
    Former("analysis.skip_hopeless", fixed=True),
    Former("beside.by_form", fixed=True),
    Former("character.rejoin", fixed=True),
    Former("crop.search", fixed=True),
    Former("face.open_eyes", fixed=True),
    Former("listing.all_shapes", fixed=True),
    Former("motion.measure_noise", fixed=True),
    Former("motion.own", fixed=True),
    Former("people.strict", fixed=True),
    Former("quality.grading", fixed=True),
    Former("quality.judge_exports", fixed=True),
    Former("video.salvage", fixed=True),
    Former("history.fixes", 0, fixed=CURRENT_FIX_LEVEL, is_search=True),
)

HISTORY_ONLY_SETTINGS = {row.key: row.fixed for row in FORMER_SETTINGS if row.fixed is not None}
"""The settings that are only history, with the values of a new build."""
