"""A build that differs from an existing one: its settings, and the command that makes it."""

import json
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count, filterfalse, islice, takewhile
from pathlib import Path

from faceloom._history import CURRENT_FIX_LEVEL, FORMER_SETTINGS
from faceloom._takedown.beside import BuildOutputs
from faceloom.building._hardware import GPU_FLOW_SETTINGS
from faceloom.building._recipe import SPEAKER_LIMITS, BuildRecipe
from faceloom.building._request import BuildRequest
from faceloom.building._reuse import EarlierBuild
from faceloom.config import leaves, load, values
from faceloom.curation.config import (
    CurationConfig,
    _attach_measures,
    _list_packaged_measures,
    own_measures,
    reconfigured,
)
from faceloom.curation.measure._loading.own import DeclaredMeasure
from faceloom.errors import UserError
from faceloom.exports._targets.control import parse_control
from faceloom.exports._targets.frames import AUTO, Frames, Lengths, format_frames_option
from faceloom.exports._targets.shapes import resolve_lengths
from faceloom.exports._targets.sizes import format_sizes
from faceloom.exports.plan import read_record
from faceloom.exports.targets import Target, target_of
from faceloom.host._commands import format_command
from faceloom.inputs.settings_yaml import load_yaml
from faceloom.shards._format.build_folder import DATASET_FOLDER
from faceloom.storage.location import is_remote

_NOT_ASKED = ("run.", "storage.", "flow.device", "face.device", "face.per", "video.piece_frames")
_OF_LENGTHS = ("export.frames", "export.fps", "window.min_frames")
_OF_TRAINERS = ("acoustics", "speaker", "transcript")
"""Measures that a second cut gets if its trainer needs them, also where the first build had none."""
_NO_SIGNS = "measures.transcript.keep_signs=false"
_HINT = "FILE.py:CLASS"


def recover_recipe(dataset: Path, was: CurationConfig) -> BuildRecipe:
    """The options that give the settings ``was`` of a build, but for the hardware.

    A user's own measure is only hinted at. Raises :class:`UserError` if the build is for a trainer, and has no export yet.
    """
    recipe = BuildRecipe()
    if was.export.seconds:
        if (folder := BuildOutputs.from_dataset(dataset).export) is None:
            raise UserError(f"{dataset} has no export beside it yet; run the same `faceloom build` again to finish it")
        record = read_record(folder)
        target = target_of(record.trainer, record.fps)
        usual = BuildRecipe(record.trainer).make_config()
        limits = was.measures.get("speaker", {})
        recipe = BuildRecipe(
            record.trainer,
            _as_asked(record.lengths, target),
            None if was.export.sizes == usual.export.sizes else format_sizes(was.export.sizes),
            None if was.export.framing == usual.export.framing else was.export.framing,
            other_voices=target.hears and all(limits.get(name) is None for name in SPEAKER_LIMITS),
            fps=record.fps,
            control=record.control or None,
            silent_share=record.silent_share,
        )
    usual = recipe.make_config()
    theirs = tuple(own.declaration.setting_key("") for own in _foreign(was))
    usual_values = {key: value for key, value in leaves(values(usual)).items() if not key.startswith(theirs)}
    # The hardware chooses among two flows. Any other is the user's, and needs all its settings to come out the same.
    unchosen = CurationConfig().flow  # in settings that were made before the hardware was known
    on_cpus = load(CurationConfig, "build").flow
    formerly = on_cpus.model_copy(update={"model": unchosen.model, "coarse": False})
    paced = on_cpus.model_copy(update={"every": was.flow.every})
    flows = unchosen, paced, formerly, unchosen.model_copy(update=GPU_FLOW_SETTINGS)
    inherited = {name: getattr(was.flow, name) for name in ("device", "quick", "subtract_camera")}
    of_hardware = was.flow in [flow.model_copy(update=inherited) for flow in flows]
    own_pace = paced != on_cpus and was.flow == paced.model_copy(update=inherited)
    whole_flow = not of_hardware and was.flow.model != "none"
    # A build that an earlier version began has the windows of its day, which would undo --frames.
    not_asked = _NOT_ASKED + _OF_LENGTHS * bool(was.export.seconds and not was.export.frames)
    overrides = [
        f"{key}={_as_typed(value)}"
        for key, value in leaves(values(was)).items()
        if not key.startswith(not_asked)
        if (value != usual_values.get(key) and not (key.startswith("flow.") and of_hardware))
        or (whole_flow and key in ("flow.scale", "flow.iterations"))
        or (own_pace and key == "flow.every")
        or (key == "sample_video.constant_qp" and value and was.sample_video != usual.sample_video)
    ]
    overrides += [f"measures.{name}=false" for name in usual.measures if name not in (*was.measures, *_OF_TRAINERS)]
    if "transcript" in _list_packaged_measures(was) and "keep_signs" not in was.measures["transcript"]:
        overrides.append(_NO_SIGNS)
    return replace(recipe, overrides=overrides, measures=[_HINT] * len(_foreign(was)))


def override_recipe(
    recipe: BuildRecipe,
    target: str | None = None,
    frames: Frames | None = None,
    size: str | None = None,
    framing: str | None = None,
    overrides: Sequence[str] = (),
) -> BuildRecipe:
    """``recipe`` with what is given. Another ``target`` has its own usual length and size."""
    if target not in (None, recipe.target):
        unread = "flow.", "face.encoder", "face.siglip_model", "face.device", "face.per"  # by any trainer
        needed = [each for each in recipe.overrides if not each.startswith(unread)]
        of_words = [each for each in needed if each.startswith("measures.transcript.")]
        if target and of_words == [_NO_SIGNS] and not target_of(target, None)._has_transcripts:
            needed.remove(_NO_SIGNS)  # it would turn transcripts on
        recipe = BuildRecipe(
            target, framing=recipe.framing, config=recipe.config, overrides=needed, measures=recipe.measures
        )
    keys = {each.partition("=")[0].strip() for each in overrides}
    keys |= {key.rpartition(".")[0] for key in keys}  # a setting of a measure that was left out brings it back
    earlier = [each for each in recipe.overrides if each.partition("=")[0].strip() not in keys]
    recipe = replace(
        recipe, frames=frames or recipe.frames, size=size or recipe.size, framing=framing or recipe.framing
    )
    return replace(recipe, overrides=[*earlier, *overrides])


def replace_config(recipe: BuildRecipe, config: str) -> BuildRecipe:
    """``recipe`` with ``config`` in place of its overrides. An older analysis still serves, unless that asks for more."""
    loaded = load(CurationConfig, config)
    asked = leaves(values(loaded))
    kept = [row.override for row in FORMER_SETTINGS if row.is_search and asked.get(row.key, row.value) == row.value]
    kept += [f"weights.{name}=" for name, _ in loaded.weights if name not in loaded.weights.model_fields_set]
    return replace(recipe, config=config, overrides=[each for each in recipe.overrides if each.startswith(tuple(kept))])


def resolve_recipe_config(recipe: BuildRecipe, was: CurationConfig) -> CurationConfig:
    """The settings of ``recipe``, with the user's own measures of ``was``, whose code is not needed."""
    recipe.refuse_export_options()
    foreign = _foreign(was)
    names = [own.declaration.name for own in foreign]
    theirs = [each for each in recipe.overrides if each.startswith(tuple(f"measures.{name}." for name in names))]
    config = replace(
        recipe, overrides=[each for each in recipe.overrides if each not in theirs], measures=()
    ).make_config()
    settings = config.measures | {name: reconfigured(was, None, theirs).measures[name] for name in names}
    by_name = {each.declaration.name: each for each in (*own_measures(config), *foreign)}
    own = [by_name[name] for name in sorted(settings)]
    return _attach_measures(config, settings, own)


def format_rebuild_command(
    footage: object, build: Path, recipe: BuildRecipe, more: Sequence[str] = (), number: int = 0
) -> str:
    """The command that builds ``footage`` by ``recipe`` in a new folder, with the analysis of ``build``.

    ``more`` begins with the further manifests, if there are any. Commands that are shown together need a ``number`` each,
    so that their folders differ.
    """
    out = _choose_folder(build, number)
    manifests = list(takewhile(lambda word: not word.startswith("-"), more))
    more = more[len(manifests) :]
    words = ["build", footage, *manifests, "--out", out, "--reuse", build]
    frames = format_frames_option(recipe.frames) if recipe.frames else None
    options = {"--for": recipe.target, "--frames": frames, "--size": recipe.size, "--framing": recipe.framing}
    control = ",".join(parse_control(recipe.control)) or None
    extras = {"--fps": recipe.fps, "--control": control, "--silent-share": recipe.silent_share}
    for option, value in {**options, **extras, "--config": recipe.config}.items():
        words += [] if value is None else [option, str(value)]
    if recipe.target is not None and target_of(recipe.target, None).paired and "--pairs" not in more:
        words += ["--pairs", "FILE"]
    words += ["--other-voices"] * recipe.other_voices
    words += [word for each in recipe.measures for word in ("--measure", each if isinstance(each, str) else _HINT)]
    overrides = [each for each in recipe.overrides if not each.startswith("people.photos=")]
    if len(overrides) < len(recipe.overrides) and "--person" not in more:
        words += ["--person", "PHOTO"]
    inherited = _list_inherited(EarlierBuild(build / DATASET_FOLDER, out / DATASET_FOLDER), recipe)
    # A measure's setting may be of any type, so 2.0 stays there.
    overrides = [re.sub(r"^(?!measures)([\w.]+=\d+)\.0$", r"\1", each) for each in overrides if each not in inherited]
    return format_command(*words, *more, *(word for each in overrides for word in ("--set", each)))


def list_rebuild_options(request: BuildRequest, recipe: BuildRecipe) -> list[str]:
    """The further manifests of ``request``, and its options that a second cut by ``recipe`` neither has nor inherits."""
    more = [f"./{path}" if str(path).startswith("-") else str(path) for path in request.more_footage]
    more += [word for each in request.columns for word in ("--column", each)]
    options = {"--limit": request.limit, "--address": request.address, "--pairs": recipe.target and request.pairs}
    options["--captioner"] = request.captioner
    more += [word for option, value in options.items() if value for word in (option, str(value))]
    more += [word for who in request.person for word in ("--person", str(who))]
    more += str(request.selection).split() if recipe.target and request.selection else []
    return more + ["--voice-references"] * request.voice_references


def suggest_rebuild_command(request: BuildRequest, config: CurationConfig) -> str:
    """The second cut for a ``request`` whose folder was begun with other settings than its ``config``."""
    recipe = asked = request.recipe
    with suppress(UserError):  # there is no export yet that tells the trainer
        begun = recover_recipe(request.dataset, config)  # the request need not repeat what the build was begun with
        if asked.config:
            given = leaves(values(asked.make_config()))
            wanted = leaves(values(config))
            same = tuple(f"{key}=" for key in wanted if given.get(key) == wanted[key])
            # A config with a scale of its own would get the large RAFT.
            flow = [
                f"{key}={_as_typed(wanted[key])}" for key in ("flow.model", "flow.coarse") if given["flow.scale"] < 1
            ]
            needed = dict.fromkeys(each for each in (*begun.overrides, *flow) if not each.startswith(same))
            begun = replace(begun, overrides=list(needed))
        begun = override_recipe(begun, asked.target, overrides=asked.overrides)
        options = {name: value for name, value in vars(asked).items() if value != getattr(BuildRecipe, name)}
        recipe = replace(begun, **options | {"overrides": begun.overrides})
    staying = {"--caption": request.caption, "--trigger": request.trigger, "--stills": request.stills}
    more = [word for option, value in staying.items() if value is not None for word in (option, str(value))]
    return format_rebuild_command(request.footage, request.out, recipe, [*list_rebuild_options(request, recipe), *more])


def _choose_folder(build: Path, number: int) -> Path:
    """The free name with this ``number`` among ``BUILD-2``, ``BUILD-3`` …"""

    def is_taken(folder: Path) -> bool:
        with suppress(OSError):  # a bucket that may not be listed
            return folder.exists() if is_remote(folder) else os.path.lexists(folder)
        return False

    named = build.resolve() if build.name in ("", "..") and not is_remote(build) else build
    folders = (named.parent / f"{named.name or 'build'}-{suffix}" for suffix in count(2))
    return next(islice(filterfalse(is_taken, folders), number, None))


def _list_inherited(earlier: EarlierBuild, recipe: BuildRecipe) -> set[str]:
    """Overrides that a second cut by ``recipe`` gets from the ``earlier`` build without being told."""
    kept = set() if recipe.config else set(earlier.inherit_settings(BuildRecipe(recipe.target)))
    encoder = {each for each in recipe.overrides if each.startswith("sample_video.")}
    former = {row.override for row in FORMER_SETTINGS if row.key.startswith("sample_video.")}
    kept = kept | encoder if encoder == former and kept & encoder else kept - encoder
    # The first comes with the reused --stills. The others need not be told either: a new build takes every fix.
    return kept | {"people.short_shots=true", *(f"history.fixes={number}" for number in range(CURRENT_FIX_LEVEL))}


def _as_asked(lengths: Lengths, target: Target) -> Frames | None:
    """The shortest way to ask for ``lengths``."""
    if len(lengths) > 1:
        return AUTO if lengths == resolve_lengths(target, AUTO) else lengths
    return None if lengths[0] == target.usual_frames else lengths[0]


def _as_typed(value: object) -> str:
    """As ``--set`` takes it. Text has quotes only if it needs them, as the language ``no`` does."""
    plain = isinstance(value, str) and re.fullmatch(r"[\w/][\w./-]*", value) and load_yaml(value, value) == value
    return str(value) if plain else json.dumps(value, ensure_ascii=False)


def _foreign(config: CurationConfig) -> list[DeclaredMeasure]:
    return [own for own in own_measures(config) if own.declaration.code]
