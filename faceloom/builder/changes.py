"""Derive the settings of a build that differs from an existing one, and format the command that makes it.

Such a rebuild runs in a new folder with ``--reuse``. An *override* is one ``key=value`` argument of ``--set``, and
``leaves(values(config))`` flattens settings into a dictionary with dotted keys.
"""

import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count, filterfalse, islice, takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any

from faceloom import add_ons
from faceloom.builder.migrations import list_outdated_settings
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.recipe import BuildRecipe, select_passed
from faceloom.config import leaves, load, values
from faceloom.curation.config import CurationConfig, attach_measures, own_measures
from faceloom.curation.measure.loading.own import DeclaredMeasure
from faceloom.curation.planning.hardware import GPU_FLOW_SETTINGS
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.stored_settings import has_former_cpu_flow
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.storage.urls import is_remote
from faceloom.text.settings_yaml import load_yaml

if TYPE_CHECKING:
    from faceloom.builder.request import BuildRequest


_UNRECOVERED_PREFIXES = ("run.", "storage.", "flow.device", "face.device", "face.per", "video.piece_frames")
"""The prefixes of the settings for which :func:`recover_recipe` makes no override."""
_TRAINER_MEASURES = ("acoustics", "speaker", "transcript")
"""Measures that a rebuild gets if its trainer needs them, even if the first build did not have them."""
_SEARCH_SWITCHES = ("video.vet", "overlays.watermarks", "overlays.probe")
"""The settings that search the footage for unsuitable formats, watermarks and graphics.

If a build had one of them off, a rebuild that turns it on needs a new analysis.
"""
_MEASURE_PLACEHOLDER = "FILE.py:CLASS"
"""Stands in a command for a user's own measure, whose file is not known."""


def recover_recipe(dataset: Path, config: CurationConfig) -> BuildRecipe:
    """Return the recipe that reproduces the settings of an existing build.

    Settings that the hardware chose are left out, and so are those of :data:`_UNRECOVERED_PREFIXES`, such as ``run.*``.

    Each of the user's own measures is represented only by a placeholder.

    Args:
        config: The settings of ``dataset``.

    Raises:
        UserError: If the build is for a trainer, and has no export yet.
    """
    recipe = BuildRecipe()

    # Only a build for a trainer has a clip duration. The trainer and its options are saved in the export's record, not
    # in the settings.
    if config.export.seconds:
        if (export_folder := BuildOutputs.from_dataset(dataset).export) is None:
            raise UserError(
                f"{dataset} was built for another trainer, but its export does not exist yet; run the same `faceloom "
                "build` command again to finish it"
            )
        recipe = add_ons.ExportFolder(dataset, export_folder).recover_recipe(config)

    # Whatever differs from the settings of this recipe becomes an override. The user's own measures have no defaults to
    # compare with.
    default_config = recipe.make_config()
    custom_prefixes = tuple(measure.declaration.setting_key("") for measure in _list_custom_measures(config))
    default_values = {
        key: value for key, value in leaves(values(default_config)).items() if not key.startswith(custom_prefixes)
    }
    # The hardware chooses between a CPU and a GPU variant of the flow settings. Any other variant is the user's, and
    # needs all its settings to come out the same.
    unfitted_flow = CurationConfig().flow  # The flow before the hardware is known.
    cpu_flow = load(CurationConfig, "quick").flow
    strided_cpu_flow = cpu_flow.model_copy(update={"every": config.flow.every})
    hardware_flows = (
        unfitted_flow,
        strided_cpu_flow,
        unfitted_flow.model_copy(update=GPU_FLOW_SETTINGS),
    )

    # These three settings play no part in telling the variants apart, so each variant gets the build's own values.
    ignored_fields = {name: getattr(config.flow, name) for name in ("device", "quick", "subtract_camera")}
    is_hardware_flow = config.flow in [flow.model_copy(update=ignored_fields) for flow in hardware_flows]
    is_hardware_flow |= has_former_cpu_flow(config.flow, cpu_flow.model_copy(update=ignored_fields))
    has_custom_stride = strided_cpu_flow != cpu_flow and config.flow == strided_cpu_flow.model_copy(
        update=ignored_fields
    )
    has_custom_flow = not is_hardware_flow and config.flow.model != "none"
    skipped_prefixes = (*_UNRECOVERED_PREFIXES, *list_outdated_settings(config))

    # Some settings are named even if they equal the default, because the default changes with the circumstances. The
    # hardware would choose the flow's scale, iterations and stride. And a user's `crf` or `preset` turns `constant_qp`
    # off, unless that is set too.
    overrides = [
        f"{key}={_format_override_value(value)}"
        for key, value in leaves(values(config)).items()
        if not key.startswith(skipped_prefixes)
        if (value != default_values.get(key) and not (key.startswith("flow.") and is_hardware_flow))
        or (has_custom_flow and key in ("flow.scale", "flow.iterations"))
        or (has_custom_stride and key == "flow.every")
        or (key == "sample_video.constant_qp" and value and config.sample_video != default_config.sample_video)
    ]

    # Turn off the default measures that the build does not have.
    overrides += [
        f"measures.{name}=false"
        for name in default_config.measures
        if name not in (*config.measures, *_TRAINER_MEASURES)
    ]
    return replace(recipe, overrides=overrides, measures=[_MEASURE_PLACEHOLDER] * len(_list_custom_measures(config)))


def recover_requested_recipe(request: "BuildRequest", config: CurationConfig) -> BuildRecipe:
    """Return the recipe of the build that ``request`` has run, with all the overrides that the user has passed.

    :func:`recover_recipe` alone omits those that choose devices, workers or storage, or that equal a default.

    Args:
        config: The build's settings.
    """
    recipe = override_recipe(recover_recipe(request.dataset, config), overrides=request.overrides)
    if recipe.target is not None and (pairs := request.export_arguments.get("pairs")):  # No record has this path.
        recipe = recipe.with_export_arguments(pairs=pairs)

    # A recovered recipe has only placeholders for the user's own measures, so this run's measures are preferred.
    return replace(recipe, measures=request.measures or recipe.measures)


def restore_requested_config(recipe: BuildRecipe, request: "BuildRequest") -> BuildRecipe:
    """Return a recovered recipe with the ``--config`` of ``request``, in place of the overrides that came from it."""
    if request.config is None:
        return recipe
    default_values = leaves(values(replace(request.recipe, config=None, overrides=(), measures=()).make_config()))
    implied_overrides = {
        f"{key}={_format_override_value(value)}"
        for key, value in leaves(values(request.recipe.make_config())).items()
        if value != default_values.get(key)
    }
    implied_overrides -= set(request.overrides)
    overrides = [override for override in recipe.overrides if override not in implied_overrides]
    return replace(recipe, config=request.config, overrides=overrides)


def override_recipe(
    recipe: BuildRecipe, target: str | None = None, overrides: Sequence[str] = (), **export_arguments: Any
) -> BuildRecipe:
    """Return a copy of ``recipe`` in which the passed options replace its own.

    A different ``target`` resets the export options except the framing, so that it gets its own default length and
    size. It also drops the overrides of flow and face tokens, which no trainer reads.
    """
    # A target that is None, or the same as before, resets nothing.
    if target not in (None, recipe.target):
        unused_prefixes = "flow.", "face.encoder", "face.siglip_model", "face.device", "face.per"
        recipe = replace(
            recipe,
            target=target,
            export_arguments=select_passed(framing=recipe.export_arguments.get("framing")),
            overrides=[override for override in recipe.overrides if not override.startswith(unused_prefixes)],
        )
    replaced_keys = {override.partition("=")[0].strip() for override in overrides}
    # A new setting of a measure also replaces `measures.NAME=false`, which turns the measure on again.
    replaced_keys |= {key.rpartition(".")[0] for key in replaced_keys}
    earlier_overrides = [
        override for override in recipe.overrides if override.partition("=")[0].strip() not in replaced_keys
    ]
    return replace(recipe.with_export_arguments(**export_arguments), overrides=[*earlier_overrides, *overrides])


def replace_config(recipe: BuildRecipe, config: str) -> BuildRecipe:
    """Return a copy of ``recipe`` with the file or packaged config ``config`` in place of its overrides.

    The overrides that keep an older analysis usable stay, unless the config asks for other values. They are the
    ``KEY=false`` of :data:`_SEARCH_SWITCHES`, and the ``weights.NAME=...`` that pin the versions of weights.
    """
    new_config = load(CurationConfig, config)
    requested_values = leaves(new_config.model_dump(exclude_unset=True))

    kept_prefixes = [f"{key}=false" for key in _SEARCH_SWITCHES if not requested_values.get(key)]
    kept_prefixes += [
        f"weights.{name}=" for name, _ in new_config.weights if name not in new_config.weights.model_fields_set
    ]
    return replace(
        recipe,
        config=config,
        overrides=[override for override in recipe.overrides if override.startswith(tuple(kept_prefixes))],
    )


def resolve_recipe_config(recipe: BuildRecipe, existing_config: CurationConfig) -> CurationConfig:
    """Return the settings of ``recipe``, with the user's own measures taken from an existing build.

    The code of those measures is not needed.

    Args:
        existing_config: The settings of the existing build.
    """
    recipe.refuse_export_options()
    custom_measures = _list_custom_measures(existing_config)
    custom_names = [measure.declaration.name for measure in custom_measures]
    custom_overrides = [
        override
        for override in recipe.overrides
        if override.startswith(tuple(f"measures.{name}." for name in custom_names))
    ]

    # Make the settings without the user's own measures, whose code would have to be loaded. Then add those as the
    # existing build declares them, with their overrides applied.
    config = replace(
        recipe, overrides=[override for override in recipe.overrides if override not in custom_overrides], measures=()
    ).make_config()
    settings = config.measures | {
        name: reconfigured(existing_config, None, custom_overrides).measures[name] for name in custom_names
    }
    measures_by_name = {measure.declaration.name: measure for measure in (*own_measures(config), *custom_measures)}
    measures = [measures_by_name[name] for name in sorted(settings)]
    return attach_measures(config, settings, measures)


def format_rebuild_command(
    footage: object, build: Path, recipe: BuildRecipe, extra_arguments: Sequence[str] = (), number: int = 0
) -> str:
    """Return the command that builds ``footage`` with ``recipe`` in a new folder, reusing an existing build's analysis.

    Args:
        build: The folder of the existing build.
        extra_arguments: Further arguments of the command. Any additional manifests must come first.
        number: Which of the free folder names to use, from 0. Commands that are shown together need different numbers.
    """
    out = _choose_folder(build, number)
    manifests = list(takewhile(lambda word: not word.startswith("-"), extra_arguments))
    extra_arguments = extra_arguments[len(manifests) :]
    arguments = ["build", footage, *manifests, "--out", out, "--reuse", build]
    arguments += trainer.format_arguments(build) if (trainer := recipe.trainer) else []
    arguments += [] if recipe.config is None else ["--config", recipe.config]
    arguments += [
        word
        for measure in recipe.measures
        for word in ("--measure", measure if isinstance(measure, str) else _MEASURE_PLACEHOLDER)
    ]

    # `people.photos` is derived from the photos of --person, so the command asks for that option instead.
    overrides = [override for override in recipe.overrides if not override.startswith("people.photos=")]
    if len(overrides) < len(recipe.overrides) and "--person" not in extra_arguments:
        arguments += ["--person", "PHOTO"]
    # Shorten values such as 2.0 to 2, except for a measure, whose settings may be of any type.
    overrides = [
        re.sub(r"^(?!measures)([\w.]+=\d+)\.0$", r"\1", override)
        for override in overrides
        if override != "people.short_shots=true"  # It comes with the inherited --stills.
    ]
    return format_command(
        *arguments, *extra_arguments, *(word for override in overrides for word in ("--set", override))
    )


def list_rebuild_options(request: "BuildRequest") -> list[str]:
    """Return the command-line arguments of ``request`` that a rebuild neither gets from a recipe nor inherits.

    Any additional manifests come first.
    """
    arguments = [f"./{path}" if str(path).startswith("-") else str(path) for path in request.more_footage]
    arguments += [word for column in request.columns for word in ("--column", column)]
    options = {"--limit": request.limit, "--address": request.address, "--captioner": request.captioner}
    arguments += [word for option, value in options.items() if value for word in (option, str(value))]
    return arguments + [word for person in request.person for word in ("--person", str(person))]


def suggest_rebuild_command(request: "BuildRequest", config: CurationConfig) -> str:
    """Return the command that carries out ``request`` in a new folder, because its own was begun with other settings.

    Args:
        config: The settings of the existing build, with the requested ones applied on top.
    """
    recipe = requested_recipe = request.recipe
    with suppress(UserError):  # This fails if there is no export yet that names the trainer.
        # The request need not repeat the options that the build was begun with, so recover them.
        stored_recipe = recover_recipe(request.dataset, config)

        # The command will have the requested --config, so drop the recovered overrides whose values the request gives
        # anyway.
        if requested_recipe.config:
            requested_values = leaves(values(requested_recipe.make_config()))
            config_values = leaves(values(config))
            implied_prefixes = tuple(
                f"{key}=" for key in config_values if requested_values.get(key) == config_values[key]
            )
            # On CPUs, a new build whose config sets a flow scale below 1 gets the large RAFT model by default. So name
            # the existing build's model in that case.
            flow_overrides = [
                f"{key}={_format_override_value(config_values[key])}"
                for key in ("flow.model", "flow.coarse")
                if requested_values["flow.scale"] < 1
            ]
            needed_overrides = dict.fromkeys(
                override
                for override in (*stored_recipe.overrides, *flow_overrides)
                if not override.startswith(implied_prefixes)
            )
            stored_recipe = replace(stored_recipe, overrides=list(needed_overrides))

        # The options that the request passes win over the recovered ones.
        stored_recipe = override_recipe(
            stored_recipe, requested_recipe.target, requested_recipe.overrides, **requested_recipe.export_arguments
        )
        recipe = replace(
            stored_recipe, config=requested_recipe.config, measures=requested_recipe.measures or stored_recipe.measures
        )
    saved_options = {"--caption": request.caption, "--trigger": request.trigger, "--stills": request.stills}
    saved_arguments = [
        word for option, value in saved_options.items() if value is not None for word in (option, str(value))
    ]
    return format_rebuild_command(
        request.footage, request.out, recipe, [*list_rebuild_options(request), *saved_arguments]
    )


def _choose_folder(build: Path, number: int) -> Path:
    """Return an unused folder among ``BUILD-2``, ``BUILD-3``, ..., after skipping ``number`` unused ones."""

    def is_taken(folder: Path) -> bool:
        with suppress(OSError):  # The user may not be allowed to list the bucket.
            return folder.exists() if is_remote(folder) else os.path.lexists(folder)
        return False

    named_build = build.resolve() if build.name in ("", "..") and not is_remote(build) else build
    folders = (named_build.parent / f"{named_build.name or 'build'}-{suffix}" for suffix in count(2))
    return next(islice(filterfalse(is_taken, folders), number, None))


def _format_override_value(value: object) -> str:
    """Format a value for ``--set``. Simple text is quoted only if YAML would misread it, as it does the language ``no``."""
    is_plain = isinstance(value, str) and re.fullmatch(r"[\w/][\w./-]*", value) and load_yaml(value, value) == value
    return str(value) if is_plain else json.dumps(value, ensure_ascii=False)


def _list_custom_measures(config: CurationConfig) -> list[DeclaredMeasure]:
    """Return the measures of ``config`` that are the user's own code, and do not come with Faceloom."""
    # `own_measures` also lists Faceloom's measures. Only the user's have hashes of their code in `declaration.code`.
    return [measure for measure in own_measures(config) if measure.declaration.code]
