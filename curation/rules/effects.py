"""Declare how changing each setting affects the decisions that a dataset has already recorded.

The ledger stores each video's statistics, so a changed threshold can simply be applied to them again. Other settings
change how something is measured, or which windows exist. The statistics that depend on such a setting become *stale*,
and count as not measured.

A statistic's *scope* is the step that produces it: probing the file, the census, tracking the face, judging a window,
or optical flow. A comparison with a statistic that was not measured does not hold.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Literal, get_args

from faceloom.config import leaves, values
from faceloom.curation.config import CurationConfig, declarations, get_builtin_measures
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.sound import SoundConfig
from faceloom.curation.rules.expressions import LessThan, minimum, setting, statistic
from faceloom.curation.rules.statistics import STATISTICS, Scope
from faceloom.shards.schema import FRAMES, HEIGHT
from faceloom.weights.own import list_measure_weights

Kind = Literal["threshold", "measurement", "sample", "nothing"]
"""What a setting affects.

- ``threshold``: only the rules that read it.
- ``measurement``: a change makes statistics stale, whether or not a rule also reads the setting.
- ``sample``: what a kept video becomes, but never whether it is kept.
- ``nothing``: only how a run is carried out.
"""


@dataclass(frozen=True)
class Effect:
    """The effect that changing any of some settings has on recorded decisions.

    Attributes:
        settings: Dotted setting names. The name of a section stands for all settings in it.
        explanation: An explanation for the user, worded to follow the setting's name.
        stale: The statistics that a change makes stale.
        condition: If given, the statistics become stale only for videos for which this comparison holds, under the
            configuration before or after the change.
    """

    settings: tuple[str, ...]
    kind: Kind
    explanation: str
    stale: frozenset[str] = frozenset()
    condition: LessThan | None = None

    def covers(self, path: str) -> bool:
        """Return whether the setting with the dotted name ``path`` is listed in this effect, or lies in a listed section."""
        return any(path == name or path.startswith(f"{name}.") for name in self.settings)


def _collect_statistics_from(first_scope: Scope, *extra_names: str) -> frozenset[str]:
    """Return the names of the statistics of ``first_scope`` and of all later scopes, plus ``extra_names``."""
    scopes = get_args(Scope)
    later_scopes = scopes[scopes.index(first_scope) :]
    return frozenset(entry.name for entry in STATISTICS.values() if entry.scope in later_scopes).union(
        STATISTICS[name].name for name in extra_names
    )


_CROP_STATISTICS = _collect_statistics_from(
    "flow",
    "upscale",
    "pad_share",
    "poster_in_crop",
    "mirror_in_crop",
    "other_in_crop",
    "silhouette_share",
    "face_crop_share",
    "passer_share",
    "overlay_share",
    "headroom",
    "off_centre",
)
"""The statistics that depend on the crop."""
_NUM_AVOIDED_FACES = statistic("posters") + statistic("mirrors")
"""The number of faces on posters and in mirrors. The crop leaves these out where its limits allow."""

_THRESHOLD_EXPLANATION = "is a threshold for a measured value"


def _iter_built_in_effects(section: str, measure: Measure) -> Iterator[Effect]:
    """Yield the effects of the settings of a built-in measure, which are in the configuration section ``section``."""
    yield Effect(tuple(f"{section}.{limit.setting}" for limit in measure.limits), "threshold", _THRESHOLD_EXPLANATION)

    # Besides its limits, a measure declares what its other settings do, and which statistics each makes stale.
    for name, (why, stale) in measure.setting_effects.items():
        yield Effect((f"{section}.{name}",), "measurement" if stale else "sample", why, frozenset(stale))


def _iter_added_measure_effects(config: CurationConfig | None) -> Iterator[Effect]:
    """Yield the effects of the settings of the measures that were added to ``config``.

    A setting that a limit reads is a threshold. Any other makes all statistics of its measure stale.
    """
    # A declaration is what a dataset records about a measure. Its thresholds are yielded first, because the first
    # effect that covers a setting applies.
    for declared in declarations(config):
        yield Effect(tuple(map(declared.setting_key, declared.thresholds)), "threshold", _THRESHOLD_EXPLANATION)
        why = f"changes what the {declared.name} measure computes"
        stale = frozenset([*map(declared.column_name, declared.statistics), *declared.text_column_meanings])
        yield Effect((f"measures.{declared.name}",), "measurement", why, stale)

        # Only a user's measure has ``code``. Faceloom's own load models that the section ``weights`` names. If the
        # built-in sound measure loads the same weights, its statistics become stale too.
        for name in () if declared.code else list_measure_weights(declared.name):
            sound_statistics = SoundConfig.statistics if name in list_measure_weights(SoundConfig.name) else ()
            yield Effect((f"weights.{name}",), "measurement", why, stale.union(sound_statistics))


EFFECTS: tuple[Effect, ...] = (
    Effect(
        ("run", "storage", "flow.device", "face.device"),
        "nothing",
        "controls where and how the run executes, and does not affect which footage is kept",
    ),
    Effect(
        (
            "video.max_repeated_share",
            "character.max_people",
            "character.max_silhouette_share",
            "character.min_face_px",
            "character.max_face_frame_share",
            "crop.max_outside_share",
            "crop.min_headroom",
            "crop.max_off_centre",
            "overlays.max_share",
            "character.max_passer_share",
            "quality.max_frozen_share",
            "quality.max_held_s",
            "quality.max_clipped_share",
            "quality.min_contrast",
            "quality.max_colour_jump",
            "quality.min_sharpness",
            "identity_check.max_shift_cm",
            "identity_check.min_similarity",
            "inset.max_support",
            "people.max_photo_distance",
            "occlusion.max_occluded_share",
            "motion",
        ),
        "threshold",
        _THRESHOLD_EXPLANATION,
    ),
    Effect(
        ("video.fps",),
        "measurement",
        "controls which frames of a video are analysed",
        stale=_collect_statistics_from("census", "analysis_fps", "repeated_share"),
    ),
    Effect(
        ("video.decomb",),
        "measurement",
        "controls which frames are read, and how",
        stale=_collect_statistics_from("census", "damaged", "combed_share"),
    ),
    Effect(
        ("video.vet",),
        "measurement",
        "controls whether files are checked for unsuitable formats, such as 3D or slow motion",
        stale=frozenset({"slowed_by", "sped_up_by", "stereo_3d", "declared_generated", "sideways", "swapped_colours"}),
    ),
    Effect(
        ("video.max_fps",),
        "measurement",
        "controls which frames are analysed in videos shorter than 49 frames",
        stale=_collect_statistics_from("census", "analysis_fps", "repeated_share"),
        condition=statistic("duration_s") < (FRAMES - 1) / setting("video.fps"),
    ),
    Effect(("census",), "measurement", "controls which faces are detected", stale=_collect_statistics_from("census")),
    Effect(
        ("landmarks.runtime",),
        "measurement",
        "changes all landmarks slightly",
        stale=_collect_statistics_from("census"),
    ),
    Effect(("weights.lips",), "measurement", "changes the lips' landmarks", stale=_collect_statistics_from("track")),
    Effect(
        ("bystanders",),
        "measurement",
        "controls which other faces count as still images or reflections",
        stale=_collect_statistics_from(
            "track", "contested_share", "contested_run", "clear_run_s", "posters", "mirrors"
        ),
        condition=statistic("background_faces") > 0,
    ),
    Effect(
        ("character.second_face_area", "character.second_face_frame_share"),
        "measurement",
        "controls which other faces count as a second person",
        stale=_collect_statistics_from("track", "contested_share", "contested_run", "clear_run_s"),
        condition=statistic("background_faces") > 0,
    ),
    Effect(
        ("character.max_contested_share", "character.max_contested_run"),
        "measurement",
        "controls whether footage with a second person is skipped, and therefore which windows exist",
        stale=_collect_statistics_from("window", "clear_run_s", "single_run_s", "windows"),
        condition=statistic("contested_share") > 0,
    ),
    Effect(
        (
            "overlays.find",
            "overlays.probe",
            "overlays.watermarks",
            "weights.laid_text",
            "weights.patches",
        ),
        "measurement",
        "controls which overlays a crop avoids",
        stale=_collect_statistics_from("census"),
    ),
    Effect(
        ("shots", "edits", "weights.jumps"),
        "measurement",
        "controls where a shot ends",
        stale=_collect_statistics_from("track"),
    ),
    # This does not affect every video. `faceloom.curation.character.migrations` tells which ones it does.
    Effect(
        ("continuity",), "measurement", "controls where a jump ends a shot", stale=_collect_statistics_from("track")
    ),
    Effect(
        ("occlusion.max_point_change", "occlusion.max_point_share", "occlusion.max_turn_deg"),
        "measurement",
        "controls in which frames the face counts as covered",
        stale=frozenset({STATISTICS["occluded_share"].name}),
    ),
    *(
        effect
        for section, measure in get_builtin_measures(CurationConfig()).items()
        for effect in _iter_built_in_effects(section, measure)
    ),
    Effect(
        ("identity_check.model",),
        "measurement",
        "selects the model that checks whether the face's identity changes",
        stale=frozenset({STATISTICS["identity_similarity"].name}),
    ),
    Effect(
        ("quality.still_change",),
        "measurement",
        "controls which frames count as repeats",
        stale=frozenset({STATISTICS["frozen_share"].name}),
    ),
    Effect(
        ("voice",),
        "measurement",
        "controls which audio is used, and its gain",
        stale=frozenset({*SoundConfig.statistics, "no_audio", "audio_gain_db", "audio_replaced", "audio_moved_ms"}),
    ),
    Effect(
        ("weights.lip_sync", "weights.sync_network"),
        "measurement",
        "controls how the lips are compared with the audio",
        frozenset(SoundConfig.statistics),
    ),
    Effect(("weights",), "nothing", "affects results only if the dataset has the measure that uses these weights"),
    Effect(
        ("quality.repeat_fps",),
        "measurement",
        "controls at which rate repeated frames are counted",
        stale=frozenset({STATISTICS["repeated_share"].name}),
    ),
    Effect(
        ("character.max_gap",),
        "measurement",
        "controls how long the face may be lost before its track is split",
        stale=_collect_statistics_from("window", "track_run_s", "shot_run_s", "single_run_s", "windows"),
        condition=statistic("found_share") < 1,
    ),
    Effect(
        ("character.min_found_share",),
        "measurement",
        "controls which windows exist where the face was lost",
        stale=_collect_statistics_from("window", "windows"),
        condition=statistic("found_share") < 1,
    ),
    Effect(
        ("window.frames", "window.min_frames", "window.min_take_frames"),
        "measurement",
        "controls which windows exist, and is also the threshold for durations",
        stale=_collect_statistics_from("window", "windows"),
    ),
    Effect(
        ("export.frames", "export.takes", "export.fps"),
        "measurement",
        "controls how long windows are",
        _collect_statistics_from("window"),
    ),
    Effect(("listing",), "sample", "controls which files count as footage"),
    Effect(("beside",), "sample", "controls whether sidecar files provide a video's caption, licence and URL"),
    Effect(("export.even_steps",), "sample", "controls whether frames of exported clips are interpolated"),
    Effect(("export.video",), "sample", "controls how exported clips are compressed"),
    Effect(
        ("export.sizes", "export.small_size", "export.framing", "export.face_share", "export.seconds"),
        "measurement",
        "controls where windows and their crops are",
        stale=_collect_statistics_from("window"),
    ),
    Effect(("video.piece_s", "video.piece_frames"), "sample", "controls how a long video is split into segments"),
    Effect(("copies",), "sample", "controls whether exports and training exclude lower-quality duplicates"),
    Effect(("people.photos",), "measurement", "controls who is tracked", frozenset({"photo_distance"})),
    Effect(
        ("people.find", "people.model"),
        "measurement",
        "controls whether and how faces are embedded, to cluster them by identity and to detect a change of person",
        frozenset({"identity_similarity"}),
    ),
    Effect(("people",), "sample", "controls whether and how faces are clustered by identity"),
    Effect(("window.longer_s",), "sample", "controls how long exported clips may be"),
    Effect(
        ("character.each",),
        "measurement",
        "controls which people and which windows are tested",
        _collect_statistics_from("census"),
    ),
    Effect(
        ("window.most", "window.per_minute"),
        "sample",
        "controls how many samples are made from a video, but not whether it is kept",
    ),
    Effect(
        (
            "crop.mode",
            "crop.max_above_head",
            "crop.portrait_min_share",
            "crop.portrait_max_share",
            "character.silhouettes",
        ),
        "measurement",
        "controls how the frame is cropped",
        stale=_CROP_STATISTICS,
    ),
    Effect(
        ("crop.max_upscale",),
        "measurement",
        "is a threshold, and also limits how far the crop zooms in; crops at the old limit or beyond the new one may change",
        stale=_CROP_STATISTICS,
        # The crop's height, HEIGHT / upscale, is a multiple of 4 px. If the limit has set it, it is less than 4 px
        # above the smallest height that the limit allows. The minimum acts as "or": the comparison also holds if there
        # are faces to leave out, because the limit decides whether a crop can do so.
        condition=minimum(
            HEIGHT / statistic("upscale") - HEIGHT / setting("crop.max_upscale") - 4, -1 * _NUM_AVOIDED_FACES
        )
        < 0,
    ),
    Effect(
        ("character.min_face_window_share",),
        "measurement",
        "is a threshold, and also limits how wide a crop may be",
        stale=_CROP_STATISTICS,
        # Adding `0 * other_in_crop` restricts the condition to the rows that have this statistic. In other rows, the
        # sum is NaN, and the comparison does not hold.
        condition=statistic("face_crop_share") + 0 * statistic("other_in_crop")
        < setting("character.min_face_window_share"),
    ),
    Effect(
        ("crop.max_pad_share",),
        "measurement",
        "is a threshold; if the crop must avoid a poster or a reflection of a face, it also affects the crop's position",
        stale=_CROP_STATISTICS,
        condition=_NUM_AVOIDED_FACES > 0,
    ),
    Effect(
        ("landmarks.backend", "sample_video", "flow", "face"),
        "sample",
        "changes the contents of samples, which would have to be rebuilt, but not which footage is kept",
    ),
)
"""The effects of Faceloom's own settings. The first entry that covers a setting applies, so the order matters."""


@dataclass(frozen=True)
class Change:
    """A setting that differs between two configurations, and the effect of the change."""

    setting: str
    before: Any
    now: Any
    effect: Effect


def get_setting_effect(path: str, config: CurationConfig | None = None) -> Effect:
    """Return the effect of changing the setting with the dotted name ``path``.

    Args:
        config: Needed for the settings of measures that were added to it.

    Raises:
        LookupError: If no effect is declared for the setting.
    """
    for effect in (*_iter_added_measure_effects(config), *EFFECTS):
        if effect.covers(path):
            return effect
    raise LookupError(f"faceloom.curation.rules.effects does not say what the setting {path} does to recorded results")


def changes(before: CurationConfig, now: CurationConfig) -> tuple[Change, ...]:
    """Return every setting that differs between two configurations, in the order of the configuration."""
    old_values = leaves(values(before))
    new_values = leaves(values(now))
    paths = {**new_values, **old_values}  # Mappings such as `run.face.resources` can gain and lose keys.
    return tuple(
        Change(path, old_values.get(path), new_values.get(path), get_setting_effect(path, before))
        for path in paths
        if old_values.get(path) != new_values.get(path)
    )
