"""The one list of how earlier releases behaved in curation, expressed as values of today's settings.

A *build* is a run of ``faceloom build`` with its output. A build that was begun with an earlier release keeps the
former values, so that its samples stay consistent. Its *analysis* is the stored shots, faces and landmarks, which
``--reuse`` and ``what-if`` can use again. A *takedown* removes footage for good, and a *receipt* records it.

A bug fix gets neither a row nor a setting of its own. If an already begun build or a repair needs the former behaviour,
the code checks the setting ``history.fixes``.

``curate`` is the command that runs only a build's middle step, which turns listed clips into samples. ``what-if``
predicts the effect of other settings. A *packaged config* is a YAML file that ships with Faceloom, such as
``skyreels_a1``. The meaning of each setting is in ``docs/reference/settings.md``.
"""

from dataclasses import dataclass
from typing import Literal

CURRENT_FIX_LEVEL = 2
"""The value of ``history.fixes`` for a new build.

After a release, the first fix whose code checks this setting increments it. Further fixes share the new value.
"""


@dataclass(frozen=True)
class Former:
    """The value that a setting had in an earlier release, and the cases in which it still applies.

    A build that was begun with the value always keeps it.

    Attributes:
        key: The setting's dotted name.
        value: The former value. The default, False, is that of a switch whose behaviour did not exist yet.
    """

    key: str
    value: object = False
    fixed: object = None
    """The value for new builds if the setting exists only for compatibility, else None.

    Settings that are real choices for users get their values from ``configs/build.yaml`` instead.
    """
    was_default: bool = False
    """Whether ``value`` was the default of ``curate`` or of a packaged config.

    A dataset's record that lacks the key then implies this value.
    """
    inherited_with: Literal["analysis", "samples", "flow", "cpu flow", "takedowns"] | None = None
    """``--reuse`` keeps the former value if it takes this kind of result from the earlier build.

    Any other value would force that work to be repeated.
    """
    is_search: bool = False
    """Whether changing the value requires a new analysis.

    If so, ``what-if --config`` keeps the former value unless the config asks for another.
    """

    @property
    def override(self) -> str:
        """The former value as an argument for ``--set``: ``key=value``."""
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
    Former("sample_video.preset", "veryfast", inherited_with="samples"),  # It implies the next two rows.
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
    Former("listing.as_shown", fixed=True, inherited_with="takedowns"),  # Receipts refer to source keys.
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
"""The former value of each setting whose behaviour has changed."""

HISTORY_ONLY_SETTINGS = {row.key: row.fixed for row in FORMER_SETTINGS if row.fixed is not None}
"""The settings that exist only for compatibility with earlier builds, with their values for a new build."""
