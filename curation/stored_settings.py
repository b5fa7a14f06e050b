"""Convert between today's curation settings and those that a dataset's record stores.

A stored *tree* is the nested mapping in ``DatasetRecord.config``. It differs from a :class:`CurationConfig` in two ways:

- A key that is missing has the default of the release that wrote the record, which may not be today's. Settings that
  the first release lacked are still left out while they have that implied value, so that the fingerprints of existing
  datasets stay valid.
- It has *retired* keys, which once chose between a former algorithm and the present one. They are still written, as
  constants, because fingerprints and the keys of the stored analysis hash them. If one is missing or has another value,
  former algorithms made the data. One of them, ``history.fixes``, is raised by each release that changes the results.

Reading a tree never changes the dataset. New blocks always come from today's algorithms, and are recorded as a
:class:`~faceloom.shards.dataset.LaterRun` if the dataset was begun with others.
"""

import copy
from collections.abc import Mapping
from functools import cache
from typing import Any

from pydantic import ValidationError

from faceloom.config import Section, leaves, packaged_settings, set_leaf, values
from faceloom.curation.config import (
    DEFAULT_MEASURES,
    CurationConfig,
    attach_measures,
    declarations,
    diff_settings,
    keep_weight_versions,
    own_measures,
)
from faceloom.curation.crop.config import CLIP_ENCODING, ExportConfig
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.measure.loading.own import DeclaredMeasure, MeasureDeclaration
from faceloom.errors import UserError
from faceloom.video.config import SampleVideoConfig
from faceloom.weights.own import WeightsConfig

DECLARATIONS = "declarations"
"""The key under which a tree stores the declarations of the added measures, by name."""

_RETIRED: Mapping[str, Mapping[str, object]] = {
    "analysis": {"compact": True, "defer_others": True, "skip_hopeless": True},
    "beside": {"by_form": True},
    "census": {"skim": True},
    "character": {"own_panel": True, "rejoin": True},
    "crop": {"search": True, "yuv": True},
    "edits": {"recheck": True},
    "face": {"open_eyes": True},
    "history": {"fixes": 4},
    "listing": {"all_shapes": True, "as_shown": True},
    "measures.transcript": {"keep_signs": True},
    "motion": {"measure_noise": True, "own": True},
    "overlays": {"thorough": True},
    "people": {"strict": True},
    "quality": {"grading": True, "judge_exports": True},
    "video": {"salvage": True},
    "window": {"avoid_extremes": True, "stride": 25, "tile": True},
}
"""The retired keys of each section, with the values that stand for today's algorithms."""

FIXES_OF_0_7_0 = 2
"""``history.fixes`` of a build of 0.7.0. That release did not correct the landmarks of closed lips, and judged the
light on a face without the white of the eye.
"""
FIXES_OF_0_8_0 = 3
"""``history.fixes`` of 0.8.0. That release gave cropped anamorphic Matroska files the wrong shape."""

_EXACT_AUDIO_KEY = "exact_audio"
"""A constant in a measure's record. Values that were stored without it may have missed the first 20 ms of audio."""

_OMITTED: Mapping[str, Mapping[str, object]] = {
    "beside": {"metadata": False},
    "bystanders": {"allow_large": False, "allow_small": False},
    "census": {"rest": False},
    "character": {
        "each": False,
        "max_passer_share": None,
        "max_people": 9.0,
        "max_silhouette_share": None,
        "silhouettes": False,
    },
    "continuity": {"min_lasting_ratio": 0.0, "min_sudden_ratio": 0.0},
    "crop": {"max_above_head": None, "max_off_centre": 0.27, "min_headroom": 0.1},
    "edits": {"replays": False},
    "face": {"per": "sample"},
    "flow": {"coarse": False, "dtype": "auto", "every": 1, "quick": False, "subtract_camera": False},
    "landmarks": {"runtime": "litert"},
    "motion": {"max_held_yaw_deg": None, "min_expression_strength": None},
    "occlusion": {"hands": False, "max_hand_share": 0.2, "max_turn_deg": 180.0, "skim": False},
    "overlays": {"probe": False, "watermarks": False},
    "people": {"max_photo_distance": None, "photos": [], "short_shots": False},
    "quality": dict.fromkeys(("max_clipped_share", "max_colour_jump", "max_held_s", "min_contrast", "repeat_fps")),
    "sample_video": {"constant_qp": False, "quick": False},
    "shots": {"min_light_ratio": 0.0},
    "sound": {"allow_silent": False, "max_unfixed_ms": None, "own_turns": False, "required": False},
    "video": {"decomb": False, "piece_frames": 0, "piece_s": 0.0, "vet": False},
    "weights": dict.fromkeys(WeightsConfig.model_fields, 1),
    "window": {"frames": 49, "longer_s": 0.0, "min_take_frames": None, "per_minute": None},
}
"""The settings that the first release lacked, with the values that behave as it did. A tree omits these values."""

_OPTIONAL_SECTIONS = ("copies", "export", "measures", "sound", "text", "voice", "weights")
"""The sections that a tree omits if it would imply the same values without them."""

_FORMER_DEFAULTS: Mapping[str, Mapping[str, object]] = {
    "beside": {"captions": False, "downloads": False},
    "census": {"tiles": 4},
    "character": {"min_face_px": 64.0},
    "copies": {"keep": "all"},
    "crop": {"max_outside_share": 0.1, "max_upscale": 4 / 3},
    "edits": {"find": False},
    "export": {"framing": "wide"},
    "face": {"encoder": "patches"},
    "identity_check": {"max_shift_cm": 0.35},
    "inset": {"max_support": 0.85},
    "measures": {},
    "motion": {"max_yaw_deg": 45.0, "min_lip_gap_range_cm": 0.8},
    "occlusion": {"max_occluded_share": 0.2},
    "overlays": {"find": False},
    "people": {"find": False},
    "sample_video": {"crf": 14, "preset": "medium"},
    "sound": {"fix_sync": False, "measure": False},
    "voice": {"find": False},
    "window": {"most": 4},
}
"""The other settings whose defaults have changed, with the value that a tree implies if it lacks them."""

_LAST_CURATE_DEFAULTS: Mapping[str, Mapping[str, object]] = {
    "census": {"tiles": 0},
    "continuity": {"min_lasting_ratio": 2.0, "min_sudden_ratio": 2.5},
    "identity_check": {"max_shift_cm": 0.42},
    "inset": {"max_support": 0.7},
    "occlusion": {"hands": True, "max_turn_deg": 12.0},
    "shots": {"min_light_ratio": 1.4},
}
"""The defaults of plain ``curate`` in 0.7.0, where they differ from what a tree implies."""

_LAST_BUILD_DEFAULTS: Mapping[str, Mapping[str, object]] = {"motion": {"max_yaw_deg": 60.0}}
"""The defaults of ``build`` in 0.7.0, where they differ from today's."""

_FORMER_CLIP_ENCODING = SampleVideoConfig(crf=14, preset="medium", quick=False, constant_qp=False)
"""The default of ``export.video`` up to 0.7.0, unless a build was for a trainer."""

_ADDED_TO_PAPER_CONFIG = ("landmarks.backend", "window.min_take_frames")
"""The settings that the packaged config ``skyreels_a1`` once left at their defaults."""


def store_config(config: CurationConfig) -> dict[str, Any]:
    """Return the tree that a record stores for ``config``, without the section ``run``.

    Storage and devices are left out, because where a run works does not change what it writes.
    """
    implied = _dump_implied_config()
    tree = {
        name: section
        for name, section in _dump(config).items()
        if name not in _OPTIONAL_SECTIONS or section != implied[name]
    }
    if declared := {declaration.name: declaration.model_dump(mode="json") for declaration in declarations(config)}:
        tree[DECLARATIONS] = declared
    for section in _list_sections_with_retired_keys(tree):
        for key, value in _RETIRED[section].items():
            set_leaf(tree, f"{section}.{key}", value)
    return tree


def _dump(config: CurationConfig) -> dict[str, Any]:
    """Return the sections that a tree can hold, without their omitted values."""
    tree = config.model_dump(
        mode="json", exclude={"run": True, "storage": True, "flow": {"device"}, "face": {"device"}}
    )
    tree["export"].pop("video", None)
    if config.export.video != _get_implied_encoding(has_sizes=bool(config.export.sizes)):
        tree["export"]["video"] = config.export.video.model_dump(mode="json")
    return {name: _omit(name, section) for name, section in tree.items()}


def _get_implied_encoding(*, has_sizes: bool) -> SampleVideoConfig:
    """Return the ``export.video`` of a stored section ``export`` that lacks it.

    Without ``export.sizes``, the dataset was not made for any export, so its clips get today's default. With sizes, the
    default of 0.7.0 is implied: existing clips may have been encoded with it, or a user may have chosen it in place of
    what ``--for`` sets.
    """
    return _FORMER_CLIP_ENCODING if has_sizes else CLIP_ENCODING


def complete_export_section(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored section ``export``, or the crops in an export's record, with all values of ``video``."""
    if "video" in stored:
        return {**stored, "video": values(_FORMER_CLIP_ENCODING) | stored["video"]}
    return {**stored, "video": values(_get_implied_encoding(has_sizes=bool(stored.get("sizes"))))}


@cache
def _dump_implied_config() -> Mapping[str, Any]:
    """Return what :func:`_dump` makes of the settings that an empty tree implies."""
    return _dump(recorded_config({}))


def _omit(name: str, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of the section ``name`` without the values that a tree omits."""
    omitted = _OMITTED.get(name, {}).items()
    return {key: value for key, value in settings.items() if (key, value) not in omitted}


def store_run(block_clips: int) -> dict[str, Any]:
    """Return the section ``run`` of a stored tree, with its retired key."""
    return {"block_clips": block_clips, "all_statistics": False}


def store_section(name: str, section: Section, exclude: set[str] | None = None) -> dict[str, Any]:
    """Return one section as it is stored and hashed: with its retired keys, and without its omitted values.

    Args:
        name: The section's dotted name, such as ``census`` or ``measures.transcript``.
        exclude: The settings to leave out.
    """
    return _omit(name, section.model_dump(mode="json", exclude=exclude)) | dict(_RETIRED.get(name, {}))


def store_measure_settings(declaration: MeasureDeclaration, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of an added measure as they are stored and hashed, with its retired keys."""
    # A user's measure, which has hashes of code, may have the name of a packaged one.
    return dict(settings) | ({} if declaration.code else dict(_RETIRED.get(f"measures.{declaration.name}", {})))


def store_declaration(declaration: MeasureDeclaration, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return what the record of a measure that was run on a finished dataset stores as its ``declaration``."""
    stored = declaration.model_dump(mode="json") | {"settings": store_measure_settings(declaration, settings)}
    return stored if stored.get("vectors") else stored | {_EXACT_AUDIO_KEY: True}


def continue_declaration(stored: Mapping[str, Any], begun: Mapping[str, Any]) -> dict[str, Any]:
    """Return a result of :func:`store_declaration` without the constants that the measure's existing record lacks.

    The constants are the retired keys and ``exact_audio``. A record without them holds values that former algorithms
    computed. New values can then be added to that record, and it still shows that not all of them are today's.

    Args:
        begun: The ``declaration`` in the existing record.
    """
    retired = () if stored["code"] else _RETIRED.get(f"measures.{stored['name']}", ())
    settings = {
        key: value for key, value in stored["settings"].items() if key not in retired or key in begun["settings"]
    }
    continued = {key: value for key, value in stored.items() if key != _EXACT_AUDIO_KEY or key in begun}
    return continued | {"settings": settings}


def read_measure_settings(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings in the ``declaration`` of a measure's record, without its retired keys."""
    return dict(continue_declaration(stored, {"settings": {}})["settings"])


def migrate(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return the tree that today's algorithms would store for the same thresholds and models."""
    run = {"run": store_run(tree["run"]["block_clips"])} if "run" in tree else {}
    return dict(tree) | store_config(recorded_config(tree)) | run


def store_as_former_build(tree: Mapping[str, Any], fixes: int = FIXES_OF_0_7_0) -> dict[str, Any]:
    """Return a tree of today as ``build`` stored it in the release with this value of ``history.fixes``."""
    return {**tree, "history": {"fixes": fixes}}


def store_as_former_curate(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return a tree of today as plain ``curate`` stored it up to 0.7.0, where every retired switch was off."""
    defaults = _dump_implied_config()
    optional_sections = ("analysis", "history", "edits", "overlays", "listing", "beside", "people")
    return {
        name: section
        for name, section in _drop_retired(tree).items()
        if name not in optional_sections or section != defaults.get(name, {})
    } | {"window": {key: value for key, value in tree["window"].items() if key != "tile"}}


def drop_unhashed(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return a tree without ``analysis.defer_others``, a retired key that the samples' fingerprint has never covered."""
    if "analysis" not in tree:
        return dict(tree)
    return {**tree, "analysis": {key: value for key, value in tree["analysis"].items() if key != "defer_others"}}


def has_former_algorithms(tree: Mapping[str, Any]) -> bool:
    """Return whether the blocks with this tree were made by other algorithms than today's."""
    stored_values = leaves(tree)
    return bool(stored_values.get("run.all_statistics")) or any(
        stored_values.get(f"{section}.{key}") != value
        for section in _list_sections_with_retired_keys(tree)
        if section != "listing"  # No block depends on how its videos were found.
        for key, value in _RETIRED[section].items()
    )


def has_former_analysis(tree: Mapping[str, Any]) -> bool:
    """Return whether the blocks with this tree have a stored analysis that today's selection cannot read, and people who
    were clustered in another way.

    A build of 0.7.0 or 0.8.0 has former algorithms, but differs in neither respect.
    """
    if tree.get("history", {}).get("fixes") in (FIXES_OF_0_7_0, FIXES_OF_0_8_0):
        tree = {**tree, "history": _RETIRED["history"]}
    return has_former_algorithms(tree)


def has_only_best_windows(tree: Mapping[str, Any]) -> bool:
    """Return whether the blocks with this tree have only the best few windows of each video's main person.

    Plain ``curate`` selected these up to 0.7.0. It did not try every second, so its ledger rows have no stretches.
    """
    return not (tree.get("window", {}).get("tile") or tree.get("character", {}).get("each"))


def _list_sections_with_retired_keys(tree: Mapping[str, Any]) -> list[str]:
    """Return the sections of :data:`_RETIRED` that apply to a tree. A measure's do so only if it is used."""
    # A declaration has hashes of code only if the measure is a user's own.
    transcript = tree.get(DECLARATIONS, {}).get("transcript")
    has_transcript = bool(transcript) and not transcript.get("code")
    return [section for section in _RETIRED if has_transcript or section != "measures.transcript"]


def _drop_retired(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return a deep copy of a tree without its retired keys."""
    stripped = copy.deepcopy(dict(tree))
    for section in _list_sections_with_retired_keys(tree):
        settings = stripped
        for name in section.split("."):
            settings = settings.get(name, {})
        for key in _RETIRED[section]:
            settings.pop(key, None)
    return stripped


def recorded_config(tree: Mapping[str, Any]) -> CurationConfig:
    """Rebuild the configuration that a dataset was curated with from its record (``DatasetRecord.config``).

    A missing setting gets its value in :data:`_OMITTED` or :data:`_FORMER_DEFAULTS`. All other missing settings, and
    the whole section ``run``, get the current defaults. Retired settings, and the record's entries on where the dataset
    came from, are ignored.

    Raises:
        UserError: If the record has settings that this version does not know.
    """
    tree = _drop_retired(tree)
    sections = {
        name: {**_get_implied(name), **tree.get(name, {})} for name in CurationConfig.model_fields.keys() - {"run"}
    }
    sections["export"] = complete_export_section(sections["export"])
    try:
        config = CurationConfig.model_validate(sections)
        measures = [
            DeclaredMeasure(MeasureDeclaration.model_validate(declaration))
            for _, declaration in sorted(tree.get(DECLARATIONS, {}).items())
        ]
        return attach_measures(config, config.measures, measures)
    except ValidationError as error:
        first_error = error.errors()[0]
        key = ".".join(map(str, first_error["loc"]))
        raise UserError(
            f"the dataset was curated with settings that this version does not know ({key}: {first_error['msg']}); "
            "use the version of Faceloom that wrote it, or curate again"
        ) from None


def _get_implied(name: str) -> dict[str, object]:
    """Return the values that a tree implies for the section ``name``, where they need not be today's defaults."""
    return {**_OMITTED.get(name, {}), **_FORMER_DEFAULTS.get(name, {})}


def read_weight_versions(tree: Mapping[str, Any]) -> WeightsConfig:
    """Return the weight versions in a recorded configuration.

    Raises:
        UserError: If they include settings that this version does not know.
    """
    return recorded_config({"weights": tree.get("weights", {})}).weights


def as_begun(config: CurationConfig, tree: Mapping[str, Any]) -> CurationConfig:
    """Return ``config`` without the changes that the defaults have had since a dataset was begun.

    A setting goes back to its recorded value if the user has not set it, and its value is one that a later release has
    made the default or put into a packaged config. The same holds for the versions of weights. If any setting goes
    back, the default measures that the dataset lacks are removed too.

    Args:
        tree: The configuration in the dataset's record.
    """
    begun = recorded_config(tree)
    config = keep_weight_versions(config, begun.weights)
    if has_former_algorithms(tree) and tree.get("history", {}).get("fixes") != FIXES_OF_0_8_0:
        config = config.model_copy(update={"export": _keep_clip_encoding(config.export, tree.get("export", {}))})

    restored_settings: dict[str, dict[str, object]] = {}
    for path, new_values in _list_changed_defaults().items():
        name, _, key = path.partition(".")
        section = getattr(config, name)
        value, begun_value = getattr(section, key), getattr(getattr(begun, name), key)
        if key not in section.model_fields_set and value in new_values and value != begun_value:
            restored_settings.setdefault(name, {})[key] = begun_value
    if not restored_settings:
        return config

    sections = {name: getattr(config, name).model_copy(update=settings) for name, settings in restored_settings.items()}
    newer_measures = DEFAULT_MEASURES - begun.measures.keys()
    measures = {name: settings for name, settings in config.measures.items() if name not in newer_measures}
    kept_measures = [measure for measure in own_measures(config) if measure.declaration.name in measures]
    return attach_measures(config.model_copy(update=sections | {"measures": measures}), measures, kept_measures)


def _keep_clip_encoding(export: ExportConfig, stored: Mapping[str, Any]) -> ExportConfig:
    """Return ``export`` with the encoding that the user's settings meant up to 0.7.0.

    Args:
        stored: The section ``export`` in the record of such a release.
    """
    defaults = values(CLIP_ENCODING)
    chosen = {
        key: value
        for key, value in values(export.video).items()
        if key in export.video.model_fields_set or value != defaults[key]
    }
    video = values(_FORMER_CLIP_ENCODING) | stored.get("video", {}) | chosen
    if video == values(_FORMER_CLIP_ENCODING) and "video" not in stored:
        video = values(_get_implied_encoding(has_sizes=bool(export.sizes)))
    return export.model_copy(
        update={"video": SampleVideoConfig.model_construct(export.video.model_fields_set, **video)}
    )


def as_former_curate(config: CurationConfig) -> CurationConfig:
    """Return ``config`` with the defaults that plain ``curate`` had in 0.7.0, wherever the user has set nothing."""
    return as_begun(config, _LAST_CURATE_DEFAULTS)


def list_former_builds(config: CurationConfig) -> list[CurationConfig]:
    """Return ``config`` with each set of defaults that ``build`` had in 0.7.0, wherever the user has set nothing.

    That release measured the audio only for some trainers and settings, so the second set lacks it.
    """
    tree = store_config(config)
    for path, value in leaves(_LAST_BUILD_DEFAULTS).items():
        set_leaf(tree, path, value)
    return [as_begun(config, tree), as_begun(config, tree | {"sound": {}})]


def select_former_defaults(config: CurationConfig) -> dict[str, Any]:
    """Return those settings of ``config`` that have the default of an earlier release, as a nested mapping."""
    settings = leaves(values(config))
    selected: dict[str, Any] = {}
    for path, value in _list_former_defaults():
        if settings[path] == value:
            set_leaf(selected, path, value)
    return selected


def _list_former_defaults() -> list[tuple[str, object]]:
    """Return the dotted name and value of each default that a release has had. A setting may have several."""
    implied = {name: _get_implied(name) for name in CurationConfig.model_fields}
    return [item for tree in (implied, _LAST_CURATE_DEFAULTS, _LAST_BUILD_DEFAULTS) for item in leaves(tree).items()]


@cache
def _list_changed_defaults() -> Mapping[str, list[object]]:
    """Return the new values of the settings whose defaults may have changed, by the setting's dotted name.

    A setting may have several: today's default, and the value in the packaged config ``quick`` or ``skyreels_a1``. The
    versions of weights are left out.
    """
    defaults = leaves(values(CurationConfig()))
    paper = leaves(packaged_settings("skyreels_a1", CurationConfig.part))
    changed = {path: [defaults[path]] for path, value in _list_former_defaults() if value != defaults[path]}
    changed |= {path: [paper[path]] for path in _ADDED_TO_PAPER_CONFIG}
    for path, value in leaves(packaged_settings("quick", CurationConfig.part)).items():
        changed.setdefault(path, []).append(value)
    return {path: new_values for path, new_values in changed.items() if not path.startswith("weights.")}


def has_former_cpu_flow(flow: FlowConfig, cpu_flow: FlowConfig) -> bool:
    """Return whether ``flow`` is what an earlier release chose on CPUs, where a build now chooses ``cpu_flow``."""
    return flow == cpu_flow.model_copy(update={"model": "raft-large", "coarse": False})


def has_former_window_lengths(config: CurationConfig) -> bool:
    """Return whether an earlier release has chosen the window lengths of a build for a trainer.

    Such a release recorded the clips' duration (``export.seconds``), but not their frame counts (``export.frames``).
    """
    return bool(config.export.seconds and not config.export.frames)


def kept_defaults(given: CurationConfig, begun: CurationConfig) -> list[str]:
    """List the former defaults that :func:`as_begun` has restored, in the format of ``--set``.

    Args:
        given: The configuration that the user passed.
        begun: The same configuration after :func:`as_begun`.
    """
    changed = leaves(diff_settings(values(given), values(begun)))
    paths = (path for path in _list_changed_defaults() if path in changed)
    return [f"{path}={'null' if changed[path] is None else changed[path]}" for path in paths]
