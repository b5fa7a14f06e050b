"""Convert between today's curation settings and those that a dataset's record stores.

A stored *tree* is the nested mapping in ``DatasetRecord.config``. It differs from a :class:`CurationConfig` in two ways:

- A key that is missing has the default of the release that wrote the record, which may not be today's.
- It has *retired* keys, which once chose between a former algorithm and the present one. They are still written, as
  constants, because fingerprints and the keys of the stored analysis hash them. If one is missing or has another value,
  former algorithms made the data.

Reading a tree never changes the dataset. New blocks always come from today's algorithms, and are recorded as a
:class:`~faceloom.shards.dataset.LaterRun` if the dataset was begun with others.
"""

import copy
from collections.abc import Mapping
from typing import Any

from pydantic import ValidationError

from faceloom.config import Section, leaves, packaged_settings, set_leaf, values
from faceloom.curation.config import (
    CurationConfig,
    attach_measures,
    declarations,
    diff_settings,
    keep_weight_versions,
    own_measures,
)
from faceloom.curation.measure.loading.own import DeclaredMeasure, MeasureDeclaration
from faceloom.errors import UserError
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
    "history": {"fixes": 2},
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

_EXACT_AUDIO_KEY = "exact_audio"
"""A constant in a measure's record. Values that were stored without it may have missed the first 20 ms of audio."""

_FORMER_DEFAULTS: Mapping[str, Any] = {
    "census.tiles": 4,
    "continuity.min_sudden_ratio": 0.0,
    "continuity.min_lasting_ratio": 0.0,
    "identity_check.max_shift_cm": 0.35,
    "inset.max_support": 0.85,
    "landmarks.backend": "mediapipe",  # of skyreels_a1
    "occlusion.hands": False,
    "occlusion.max_turn_deg": 180.0,
    "shots.min_light_ratio": 0.0,
    "window.min_take_frames": None,  # of skyreels_a1
}
"""The defaults that earlier releases had for today's settings. A tree that lacks one of these keys implies its value."""


def store_config(config: CurationConfig) -> dict[str, Any]:
    """Return the tree that a record stores for ``config``, without the section ``run``.

    Storage and devices are left out, because where a run works does not change what it writes.
    """
    tree = config.model_dump(
        mode="json", exclude={"run": True, "storage": True, "flow": {"device"}, "face": {"device"}}
    )
    if declared := {declaration.name: declaration.model_dump(mode="json") for declaration in declarations(config)}:
        tree[DECLARATIONS] = declared
    for section in _list_sections_with_retired_keys(tree):
        for key, value in _RETIRED[section].items():
            set_leaf(tree, f"{section}.{key}", value)
    return tree


def store_run(block_clips: int) -> dict[str, Any]:
    """Return the section ``run`` of a stored tree, with its retired key."""
    return {"block_clips": block_clips, "all_statistics": False}


def store_section(name: str, section: Section, exclude: set[str] | None = None) -> dict[str, Any]:
    """Return one section as it is hashed, with its retired keys.

    Args:
        name: The section's dotted name, such as ``census`` or ``measures.transcript``.
        exclude: The settings to leave out.
    """
    return section.model_dump(mode="json", exclude=exclude) | dict(_RETIRED.get(name, {}))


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

    The values of former algorithms can then be extended, and their record does not pass them off as today's.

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


def store_as_former_curate(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return a tree of today as plain ``curate`` stored it up to 0.7.0, where every retired switch was off."""
    defaults = CurationConfig().model_dump(mode="json")
    optional_sections = ("analysis", "history", "edits", "overlays", "listing", "beside", "people")
    return {
        name: section
        for name, section in _drop_retired(tree).items()
        if name not in optional_sections or section != defaults.get(name, {})
    } | {"window": {key: value for key, value in tree["window"].items() if key != "tile"}}


def drop_unhashed(tree: Mapping[str, Any]) -> dict[str, Any]:
    """Return a tree without the one retired key that the fingerprint of the samples has never covered."""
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

    A setting that is missing from a recorded section gets its former default if :data:`_FORMER_DEFAULTS` has one. All
    other missing settings, and the whole section ``run``, get the current defaults. Retired settings, and the record's
    entries on where the dataset came from, are ignored.

    Raises:
        UserError: If the record has settings that this version does not know.
    """
    tree = _drop_retired(tree)
    sections = {name: tree[name] for name in CurationConfig.model_fields if name in tree and name != "run"}
    for path, former_default in _FORMER_DEFAULTS.items():
        name, _, key = path.partition(".")
        if name in sections:
            sections[name].setdefault(key, former_default)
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


def read_weight_versions(tree: Mapping[str, Any]) -> WeightsConfig:
    """Return the weight versions in a recorded configuration.

    Raises:
        UserError: If they include settings that this version does not know.
    """
    return recorded_config({"weights": tree.get("weights", {})}).weights


def as_begun(config: CurationConfig, tree: Mapping[str, Any]) -> CurationConfig:
    """Return ``config`` adjusted for continuing an existing dataset.

    If the dataset was begun with a default of an earlier release, that default still applies, unless the user has set
    the setting. The same holds for the versions of weights. If the dataset was begun with ``edits.find``, as a build
    is, it also holds for the values of the packaged config ``build``.

    Args:
        tree: The configuration in the dataset's record.
    """
    sections: dict[str, Section] = {}

    # `model_fields_set` holds the settings that the user has set. A record that lacks a setting has the former default.
    for path, former_default in _FORMER_DEFAULTS.items():
        section_name, _, key = path.partition(".")
        section = sections.get(section_name, getattr(config, section_name))
        if (
            key not in section.model_fields_set
            and tree.get(section_name, {}).get(key, former_default) == former_default
        ):
            sections[section_name] = section.model_copy(update={key: former_default})
    config = keep_weight_versions(config.model_copy(update=sections), read_weight_versions(tree))
    return restore_recipe(config, recorded_config(tree)) if tree.get("edits", {}).get("find") else config


def restore_recipe(config: CurationConfig, begun_config: CurationConfig) -> CurationConfig:
    """Return ``config`` without the changes that the packaged config ``build`` has had since a dataset was begun.

    A setting goes back to its value in ``begun_config`` if it has the packaged value and the user has not set it. If
    any setting goes back, the measures that the packaged config adds and the dataset lacks are removed too.
    """
    recipe = packaged_settings("build", CurationConfig.part)
    sections = {}
    for section_name in recipe.keys() - {"run", "measures", "weights"}:
        section = getattr(config, section_name)
        begun_section = getattr(begun_config, section_name)
        recipe_keys = [
            key
            for key in recipe[section_name].keys() - section.model_fields_set
            if getattr(section, key) == recipe[section_name][key]
        ]
        if begun_values := {
            key: getattr(begun_section, key)
            for key in recipe_keys
            if getattr(begun_section, key) != getattr(section, key)
        }:
            sections[section_name] = section.model_copy(update=begun_values)
    if not sections:
        return config

    newer_measures = recipe["measures"].keys() - begun_config.measures.keys()
    measures = {
        section_name: settings
        for section_name, settings in config.measures.items()
        if section_name not in newer_measures
    }
    kept_measures = [measure for measure in own_measures(config) if measure.declaration.name in measures]
    return attach_measures(config.model_copy(update=sections), measures, kept_measures)


def kept_defaults(given: CurationConfig, begun: CurationConfig) -> list[str]:
    """List the former defaults that :func:`as_begun` has restored, in the format of ``--set``.

    Args:
        given: The configuration that the user passed.
        begun: The same configuration after :func:`as_begun`.
    """
    changed = leaves(diff_settings(values(given), values(begun)))
    recipe = leaves(packaged_settings("build", CurationConfig.part))
    paths = (path for path in {**_FORMER_DEFAULTS, **recipe} if path in changed)
    return [f"{path}={'null' if changed[path] is None else changed[path]}" for path in paths]
