"""Lets programs import our modules by their former names.

After commit ab3663c, the packages ``curation``, ``shards`` and so on became parts of ``faceloom``, and modules moved into
subfolders. A former name gives the same module object as the present name, not a second copy. Faceloom itself never uses
former names. If another program's own ``training`` or ``shards`` comes first on ``sys.path``, that one wins.
"""

import importlib
import sys
from collections.abc import Sequence
from functools import partial
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec, spec_from_loader
from pathlib import Path
from types import ModuleType

from faceloom._compat import calls

_INTO = {
    "curation.audit": "apply calibrate calibrate_display explain inspect views what_if",
    "curation.footage": "containers given_files mp4 sample_video video",
    "curation.manifest": "adapters duplicates ingest",
    "curation.measure": "bars bystanders continuity faces insets mtcnn occlusion quality recognition shots window",
    "curation.rules": "effects expressions outcome reasons redecide statistics",
    "curation.steps": "candidates census drafts fetch sampling track",
    "training.batches": "loss_weight prepared randomness",
    "training.diffusion": "conditioning objective sampling schedule",
    "training.encoding": "codec decoding drawings encoder latents pixels shrink vae",
    "training.estimates": "flops memory",
    "training.networks": "convert cogvideox_5b face_projector guider model pretrained",
    "training.ranks": "heartbeat parallel state stop",
}
"""Modules that moved into a folder of their package and kept their name."""

_GROUPED = {
    "host": "device installation machine system_libraries terminal text_encoding user_folders",
    "inputs": "delimited settings_yaml tables",
    "runtime": "blocks cluster engine failures lease lease_file logs metrics pool progress ray_errors workers",
    "storage": "location overwriting scratch storage_errors transfers",
    "weights": "downloads hub models node_models onnx",
}
"""Modules that moved from the top of ``faceloom`` into a folder and kept their name."""

_MOVED = {
    "apart": "runtime.subprocesses",
    "cells": "inputs.cell_values",
    "memory": "runtime.memory_limit",
    "watch": "runtime.supervision",
    "curation.footage.sparing": "curation.footage.frame_skipping",
    "animation.apart": "animation.upload_process",
    "curation.audit_display": "curation.audit.display",
    "curation.audit_page": "curation.audit.page",
    "curation.audit_sql": "curation.audit.sql",
    "curation.face_stage": "curation.steps.examine",
    "curation.flow_stage": "curation.steps.finish",
    "curation.identity": "curation.measure.face_tokens",
    "curation.identity_check": "curation.measure.identity",
    "curation.rules": "curation.rules.table",
    "curation.sources": "curation.manifest.clips",
    "curation.stages": "curation.steps.clock",
    "curation.weights": "curation.model_files",
    "training.checkpoint_config": "training.config",
    "training.data": "training.batches.datasets",
    "training.data_config": "training.config",
    "training.encode": "training.encoding.run",
    "training.encode_config": "training.config",
    "training.encode_display": "training.encoding.display",
    "training.encode_ledger": "training.encoding.ledger",
    "training.encode_plan": "training.encoding.plan",
    "training.metrics_config": "training.config",
    "training.model_config": "training.config",
    "training.parallel_config": "training.config",
    "training.place": "training.position",
    "training.plan_display": "training.estimates.display",
    "training.train": "training.run",
    "training.train_config": "training.config",
    "training.train_plan": "training.estimates.plan",
    "training.validation_config": "training.config",
    "training.networks.device_dtype": "training._device_dtype",
    "training.whereabouts": "training._device_dtype",
    **{
        f"{folder.partition('.')[0]}.{name}": f"{folder}.{name}"
        for folder, names in _INTO.items()
        for name in names.split()
    },
    **{name: f"{folder}.{name}" for folder, names in _GROUPED.items() for name in names.split()},
}

_RELOCATED = {
    ("curation", "*"): "audit exports",
    ("curation", "building.*"): "budget",
    ("curation", "managing.*"): "adding captions",
    ("curation.measure", "curation._audio.*"): "lip_sync speech sync_fit syncnet syncnet_input",
    ("curation.measure", "curation._frames.*"): "shrinking spans",
    ("curation.measure", "curation._overlays.*"): "bars insets text_networks",
    ("curation.measure", "curation._quality.*"): "quality",
    ("curation.measure", "curation._select.*"): "window",
    ("curation.measure", "curation._shots.*"): "shots",
    ("curation.measure", "curation.character._*"): (
        "bystanders character continuity faces identity leap_marks likeness mtcnn recognition"
    ),
    ("curation.measure", "curation.crop._*"): "crop",
    ("curation.measure", "curation.face_tokens._*"): "face_tokens siglip_weights",
    ("curation.measure", "curation.flow._*"): "flow raft",
    ("curation.measure", "curation.motion._*"): "motion",
    ("curation.steps", "_compat.steps.*"): "examine sound",
    ("curation.steps", "curation._analyse.*"): "census sampling track",
    ("curation.steps", "curation._cut.*"): "drafts finish",
    ("curation.steps", "curation._pipeline.*"): "fetch",
    ("curation.steps", "curation._select.*"): "candidates",
    ("exports", "_compat.*"): "loaders",
    ("shards", "_takedown.*"): "removal takedown",
    ("shards", "curation._card.*"): "card",
    ("shards", "managing.*"): "relations repack",
    ("shards", "managing._copies.*"): "copies people",
    ("shards", "shards._contents.*"): "stats stored_layer",
    ("shards", "shards._deriving.*"): "layer_ledger layer_plan layer_run layer_work",
    ("shards", "shards._format.*"): "record tar_check ustar writer",
    ("shards", "shards._reading.*"): "decord_reader faults files join local_copy motion_weight rows",
    ("shards", "shards._selecting.*"): "closed_sql",
    ("shards", "shards._side_tables.*"): "captions receipts signatures",
    ("shards", "storage._*"): "replacing",
}
"""Modules and packages that moved into another package. The star stands for their name."""

_MOVED |= {
    f"{was}.{name}": now.replace("*", name) for (was, now), names in _RELOCATED.items() for name in names.split()
}
_MOVED |= {
    "animation.demo": "_compat.retired.animation",
    "animation.demo_display": "_compat.retired.animation",
    "curation.steps": "_compat.steps",
    "curation.steps.clock": "curation._clock",
    "former_names": "_compat.names",
    "shards.storage": "storage._whole_files",
}
_MOVED = {former: _MOVED.get(later, later) for former, later in _MOVED.items()}  # some have moved twice

_OPENED = {f"curation.{name}": f"curation.{name}._{name}" for name in ("character", "crop", "flow", "motion")}
"""Packages that have taken the name of a module. They give all names of that module."""

_RENAMED = {
    "animation.animate.Fed": "animation.animate.InputFormat",
    "animation.checkpoint.load_image_encoder": "animation._parts.load_image_encoder",
    "animation.checkpoint.load_model": "animation._parts.load_model",
    "animation.checkpoint.load_picture_vae": "animation._parts.load_picture_vae",
    "animation.driving.Driver": "animation.driving.DrivingVideo",
    "animation.driving.read_driver": "animation.driving.read_driving_video",
    "animation.loading.checkpoint_digest": "animation.checkpoint.checkpoint_digest",
    "animation.loading.load_image_encoder": "animation._parts.load_image_encoder",
    "animation.loading.load_model": "animation._parts.load_model",
    "animation.loading.load_picture_vae": "animation._parts.load_picture_vae",
    "curation.config.PoolConfig": "curation.config.ClipPoolConfig",
    "curation.demo.held_out_keys": "curation.demo_man.held_out_keys",
    "curation.demo.unexpected": "_compat.forms.unexpected",
    "curation.character._character.Census": "curation.character._character.Cast",
    "curation.character._character.runs_of": "curation._frames.spans.runs_of",
    "curation.character._character.stretches": "curation._frames.spans.stretches",
    "curation.character._character.take_census": "curation.character._character.find_cast",
    "curation.motion._motion.MOTION_RATIO": "curation.rules.table.MOTION_RATIO",
    "curation.motion._motion.POSE_LIMIT": "curation.rules.table.POSE_LIMIT",
    "curation.motion._motion.inside_noise": "curation.preflight.inside_noise",
    "curation.character._recognition.least_similarity": "curation.character._identity.least_similarity",
    "curation.preflight.Plan": "curation.preflight.CurationPlan",
    "curation.rules.statistics.Stage": "curation.rules.statistics.Scope",
    "curation._analyse.census.Looks": "curation._analyse.census.Census",
    "curation._analyse.census.look": "curation._best.census.take_census",
    "curation._analyse.census.take_census": "curation._best.census.take_census",
    "curation._analyse.census.whole_census": "curation._best.census.whole_census",
    "curation._select.candidates.candidates_between_extremes": "curation._best.windows.candidates_between_extremes",
    "curation._select.candidates.best_windows": "curation._best.windows.best_windows",
    "curation._select.candidates.best_measured": "curation._best.windows.best_measured",
    "curation._select.candidates.passing_windows": "curation._best.windows.passing_windows",
    "curation._analyse.census.look_times": "curation._analyse.census.census_times",
    "curation._clock.StageClock": "curation._clock.StepClock",
    "curation.workers.FaceStage": "curation.workers.FaceWork",
    "curation.workers.FlowStage": "curation.workers.FlowWork",
    "managing.relations.related": "shards._side_tables.relations.related",
    "training._device_dtype.Whereabouts": "training._device_dtype.DeviceAndDtype",
    "training.demo.unexpected": "_compat.retired.training.unlearned",
    "training.position.Place": "training.position.Position",
}
"""Classes and functions: module and former name → module and present name."""

_RETIRED = {
    "audit.moves": "write_moves moves_as_json",
    "audit.page.contents": "charts_and_controls",
    "audit.page.previews": "kept_preview source_previews",
    "audit.rejected_sheet": "write_rejected",
    "audit.what_if": "what_if_with_clips",
    "exports.outcomes": "is_drop is_left_out_by_dataset exported_sizes write_lists_of",
    "exports.plan": "follow_takedowns",
    "managing.repack": "hold_out",
    "training.demo": "LEAST_USE split unlearned",
}
_RENAMED |= {
    f"{home}.{name}": f"_compat.retired.{home.partition('.')[0]}.{name}"
    for home, names in _RETIRED.items()
    for name in names.split()
}
_ADAPTED = calls.MODULES | {f"faceloom.{home}" for home in (*_OPENED, *(each.rpartition(".")[0] for each in _RENAMED))}

_FORMER: dict[str, ModuleType] = {}
"""The packages that were imported by their former names, by these names."""


def answer(package: str, file: str) -> list[str]:
    """Make the modules of ``faceloom.<package>`` importable as ``<package>.…``. Returns the ``__path__`` of ``<package>``.

    ``file`` is the ``__file__`` of the package that is being imported. Another program's folder of the same name hides ours
    only if it has an ``__init__.py``. Folders without one are listed in ``__path__`` if they come before ours on
    ``sys.path``, and the modules in them win.
    """
    importlib.import_module(f"faceloom.{package}")
    _FORMER[package] = sys.modules[package]
    here = Path(file).resolve().parents[1]
    before: list[str] = []
    for entry in map(Path, sys.path):
        if entry.resolve() == here:
            break
        if (entry / package).is_dir():
            before.append(str((entry / package).absolute()))
    return before


def install() -> None:
    """Make former names importable; called once, by ``import faceloom``."""
    sys.meta_path.insert(0, _Finder())


def _find_former(module: ModuleType, name: str) -> object:
    """The ``__getattr__`` of a module that has lost names."""
    home = module.__name__.removeprefix("faceloom.")
    if present := _RENAMED.get(f"{home}.{name}"):
        home, _, name = present.rpartition(".")
        return getattr(importlib.import_module(f"faceloom.{home}"), name)
    if home in _OPENED and (name == "__all__" or not name.startswith("_")):
        return getattr(sys.modules[f"faceloom.{_OPENED[home]}"], name)
    if name == "__all__":  # for `import *`
        lost = [each.rpartition(".")[2] for each in _RENAMED if each.rpartition(".")[0] == home]
        return [each for each in (*vars(module), *lost) if not each.startswith("_")]
    raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}", name=name, obj=module)


class _AdaptingLoader(SourceFileLoader):
    """Loads a module as usual, then lets it take former names and calls."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        vars(module).setdefault("__getattr__", partial(_find_former, module))
        calls.adapt(module)


class _Finder(MetaPathFinder, Loader):
    """Finds a module by its former name, and returns the module that has the present name."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if fullname in _ADAPTED:
            spec = PathFinder.find_spec(fullname, path)
            if spec is not None and isinstance(spec.loader, SourceFileLoader):
                spec.loader = _AdaptingLoader(fullname, spec.loader.path)
            return spec
        parent, _, name = fullname.rpartition(".")
        found = sys.modules.get(parent)
        if found is None:
            return None
        if found is _FORMER.get(parent):  # curation.video
            present = f"faceloom.{_MOVED.get(fullname, fullname)}"
        elif found.__name__.partition(".")[0] != "faceloom":
            return None
        elif fullname.removeprefix("faceloom.") in _MOVED:  # faceloom.curation.video
            present = f"faceloom.{_MOVED[fullname.removeprefix('faceloom.')]}"
            if found.__name__ != parent:  # faceloom.curation.steps.examine, whose folder has a present name
                return self._spec(fullname, present)
        elif found.__name__ != parent:  # curation.adapters.table, where curation.adapters has a present name
            return self._spec(fullname, f"{found.__name__}.{name}")
        else:
            return None
        # A module that really lies there wins: another program's, or one of ours that has taken over the name.
        there = PathFinder.find_spec(fullname, path)
        # A folder of ours without code has only stubs, or bytecode that Git has left behind.
        is_empty = there is not None and there.origin is None and fullname.startswith("faceloom.")
        return self._spec(fullname, present) if there is None or is_empty else there

    def _spec(self, fullname: str, present: str) -> ModuleSpec | None:
        if present.endswith(".__main__"):  # `python -m training` runs the file's code and needs no module
            package = importlib.import_module(present.rpartition(".")[0])
            return PathFinder.find_spec(fullname, package.__path__)
        return spec_from_loader(fullname, self, origin=present) if find_spec(present) else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        assert spec.origin is not None
        module = importlib.import_module(spec.origin)
        home = spec.origin.removeprefix("faceloom.")
        for name in [each for each in vars(module) if f"{home}.{each}" in _RENAMED]:  # it means something else today
            setattr(module, name, _find_former(module, name))
        spec.loader_state = module.__spec__  # importlib is about to replace it by ``spec``
        return module

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state
