"""Lets programs import our modules by their former names.

After commit ab3663c, the packages ``curation``, ``shards`` and so on became parts of ``faceloom``, and modules moved into
subfolders. A former name gives the same module object as the present name, not a second copy. Faceloom itself never uses
former names. If another program's own ``training`` or ``shards`` comes first on ``sys.path``, that one wins.
"""

import importlib
import sys
from collections.abc import Sequence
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
    "curation.measure": (
        "bars bystanders character continuity crop faces flow insets motion mtcnn occlusion quality recognition shots window"
    ),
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
    "training.whereabouts": "training.networks.device_dtype",
    **{
        f"{folder.partition('.')[0]}.{name}": f"{folder}.{name}"
        for folder, names in _INTO.items()
        for name in names.split()
    },
    **{name: f"{folder}.{name}" for folder, names in _GROUPED.items() for name in names.split()},
}

_HIDDEN = {
    ("curation.measure", "curation._audio"): "lip_sync speech sync_fit syncnet syncnet_input",
    ("curation.measure", "curation._features"): "face_tokens flow",
    ("curation.measure", "curation._framing"): "crop",
    ("curation.measure", "curation._networks"): "mtcnn raft siglip_weights text_networks",
    ("curation.measure", "curation._select"): "window",
    ("curation.measure", "curation._vision"): (
        "bars bystanders character continuity faces identity insets leap_marks likeness motion quality recognition shots "
        "shrinking spans"
    ),
    ("curation.steps", "_compat.steps"): "examine sound",
    ("curation.steps", "curation._analyse"): "census sampling track",
    ("curation.steps", "curation._cut"): "drafts finish",
    ("curation.steps", "curation._pipeline"): "fetch",
    ("curation.steps", "curation._select"): "candidates",
    ("shards", "shards._deriving"): "layer_ledger layer_plan layer_run layer_work",
    ("shards", "shards._format"): (
        "captions card receipts record replacing signatures stats storage stored_layer tar_check ustar writer"
    ),
    ("shards", "shards._matching"): "copies people",
    ("shards", "shards._reading"): "decord_reader faults files join local_copy motion_weight rows",
    ("shards", "shards._removing"): "removal takedown",
    ("shards", "shards._selecting"): "closed_sql",
}
"""Modules that moved into a private package and kept their name."""

_MOVED |= {f"{was}.{name}": f"{now}.{name}" for (was, now), names in _HIDDEN.items() for name in names.split()}
_MOVED |= {
    "curation.steps": "_compat.steps",
    "curation.steps.clock": "curation._clock",
    "former_names": "_compat.names",
}
_MOVED = {former: _MOVED.get(later, later) for former, later in _MOVED.items()}  # some have moved twice

_RENAMED = {
    "animation.animate.Fed": "animation.animate.InputFormat",
    "animation.checkpoint.load_image_encoder": "animation.loading.load_image_encoder",
    "animation.checkpoint.load_model": "animation.loading.load_model",
    "animation.checkpoint.load_picture_vae": "animation.loading.load_picture_vae",
    "animation.driving.Driver": "animation.driving.DrivingVideo",
    "animation.driving.read_driver": "animation.driving.read_driving_video",
    "animation.loading.checkpoint_digest": "animation.checkpoint.checkpoint_digest",
    "curation.config.PoolConfig": "curation.config.ClipPoolConfig",
    "curation.demo.held_out_keys": "curation.demo_man.held_out_keys",
    "curation.demo.unexpected": "_compat.forms.unexpected",
    "curation._vision.character.Census": "curation._vision.character.Cast",
    "curation._vision.character.runs_of": "curation._vision.spans.runs_of",
    "curation._vision.character.stretches": "curation._vision.spans.stretches",
    "curation._vision.character.take_census": "curation._vision.character.find_cast",
    "curation._vision.motion.MOTION_RATIO": "curation.rules.table.MOTION_RATIO",
    "curation._vision.motion.POSE_LIMIT": "curation.rules.table.POSE_LIMIT",
    "curation._vision.motion.inside_noise": "curation.preflight.inside_noise",
    "curation._vision.recognition.least_similarity": "curation._vision.identity.least_similarity",
    "curation.preflight.Plan": "curation.preflight.CurationPlan",
    "curation.rules.statistics.Stage": "curation.rules.statistics.Scope",
    "curation._analyse.census.Looks": "curation._analyse.census.Census",
    "curation._analyse.census.look": "curation._analyse.census.take_census",
    "curation._analyse.census.look_times": "curation._analyse.census.census_times",
    "curation._clock.StageClock": "curation._clock.StepClock",
    "curation.workers.FaceStage": "curation.workers.FaceWork",
    "curation.workers.FlowStage": "curation.workers.FlowWork",
    "training.demo.unexpected": "training.demo.unlearned",
    "training.networks.device_dtype.Whereabouts": "training.networks.device_dtype.DeviceAndDtype",
    "training.position.Place": "training.position.Position",
}
"""Classes and functions: module and former name → module and present name."""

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


class _AdaptingLoader(SourceFileLoader):
    """Loads a module as usual, then lets it take former calls."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        calls.adapt(module)


class _Finder(MetaPathFinder, Loader):
    """Finds a module by its former name, and returns the module that has the present name."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if fullname in calls.MODULES:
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
        return PathFinder.find_spec(fullname, path) or self._spec(fullname, present)

    def _spec(self, fullname: str, present: str) -> ModuleSpec | None:
        if present.endswith(".__main__"):  # `python -m training` runs the file's code and needs no module
            package = importlib.import_module(present.rpartition(".")[0])
            return PathFinder.find_spec(fullname, package.__path__)
        return spec_from_loader(fullname, self, origin=present) if find_spec(present) else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        assert spec.origin is not None
        module = importlib.import_module(spec.origin)
        for former, present in _RENAMED.items():
            home, _, name = former.rpartition(".")
            if spec.origin == f"faceloom.{home}":
                home, _, present_name = present.rpartition(".")
                setattr(module, name, getattr(importlib.import_module(f"faceloom.{home}"), present_name))
        spec.loader_state = module.__spec__  # importlib is about to replace it by ``spec``
        return module

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state
