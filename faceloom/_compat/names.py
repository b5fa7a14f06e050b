"""An import hook that lets programs import Faceloom's modules, classes and functions by their former names.

After the released commit ab3663c, the top-level packages ``curation``, ``shards`` and so on became parts of
``faceloom``, and modules moved into subfolders. A former name gives the same module object as the present name, not a
second copy. Faceloom itself never uses former names. If another program's own ``training`` or ``shards`` comes first on
``sys.path``, that one wins.

The names in the tables below omit the prefix ``faceloom.``.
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

_MOVED_INTO_SUBFOLDER = {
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
"""By subfolder, the modules that moved into it from the top of their package and kept their name."""

_MOVED_FROM_TOP = {
    "host": "device installation machine system_libraries terminal text_encoding user_folders",
    "inputs": "delimited settings_yaml tables",
    "runtime": "blocks cluster engine failures lease lease_file logs metrics pool progress ray_errors workers",
    "storage": "location overwriting scratch storage_errors transfers",
    "weights": "downloads hub models node_models onnx",
}
"""By folder, the modules that moved into it from the top of ``faceloom`` and kept their name."""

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
        for folder, names in _MOVED_INTO_SUBFOLDER.items()
        for name in names.split()
    },
    **{name: f"{folder}.{name}" for folder, names in _MOVED_FROM_TOP.items() for name in names.split()},
}
"""Maps the former name of a module to its present name. The statements below complete it."""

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
"""Modules and packages that moved into another package. Each key holds the former package and the present name, in
which the star stands for the module's own name.
"""

_MOVED |= {
    f"{former_package}.{name}": pattern.replace("*", name)
    for (former_package, pattern), names in _RELOCATED.items()
    for name in names.split()
}
_MOVED |= {
    "animation.demo": "_compat.retired.animation",
    "animation.demo_display": "_compat.retired.animation",
    "curation.steps": "_compat.steps",
    "curation.steps.clock": "curation._clock",
    "former_names": "_compat.names",
    "shards.storage": "storage._whole_files",
}
_MOVED = {former: _MOVED.get(new_name, new_name) for former, new_name in _MOVED.items()}  # some have moved twice

_PACKAGES_REPLACING_MODULES = {
    f"curation.{name}": f"curation.{name}._{name}" for name in ("character", "crop", "flow", "motion")
}
"""Maps each package that has taken over the name of a module to that module. The package exposes all its public names."""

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
"""Maps the former qualified name of a class, function or constant to its present one."""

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
"""By former module, the released names that Faceloom no longer uses. They now live in ``faceloom._compat.retired``."""
_RENAMED |= {
    f"{module_name}.{name}": f"_compat.retired.{module_name.partition('.')[0]}.{name}"
    for module_name, names in _RETIRED.items()
    for name in names.split()
}
_ADAPTED_MODULES = calls.MODULES | {
    f"faceloom.{module_name}"
    for module_name in (*_PACKAGES_REPLACING_MODULES, *(former_name.rpartition(".")[0] for former_name in _RENAMED))
}
"""The full names of the modules that are patched on import, so that they accept former names or calls."""

_FORMER_PACKAGES: dict[str, ModuleType] = {}
"""The top-level packages that were imported by their former names, such as ``curation``, keyed by these names."""


def answer(package: str, file: str) -> list[str]:
    """Make the modules of ``faceloom.<package>`` importable as ``<package>.…``.

    A package's ``__init__.py`` calls this when it is imported by its former top-level name.

    Args:
        file: The ``__file__`` of the package that is being imported.

    Returns:
        The ``__path__`` for ``<package>``. It lists other programs' folders of the same name that come before
        Faceloom's on ``sys.path``, so that the modules in them win. These folders have no ``__init__.py``, or they
        would have hidden Faceloom's package entirely.
    """
    importlib.import_module(f"faceloom.{package}")
    _FORMER_PACKAGES[package] = sys.modules[package]
    repository_root = Path(file).resolve().parents[1]
    earlier_folders: list[str] = []
    for entry in map(Path, sys.path):
        if entry.resolve() == repository_root:
            break
        if (entry / package).is_dir():
            earlier_folders.append(str((entry / package).absolute()))
    return earlier_folders


def install() -> None:
    """Install the import hook for former names. ``import faceloom`` calls this once."""
    sys.meta_path.insert(0, _FormerNameFinder())


def _get_former_attribute(module: ModuleType, name: str) -> object:
    """Look up a name that ``module`` no longer defines. This serves as the module's ``__getattr__``.

    ``__all__`` includes the former names. Raises ``AttributeError`` for an unknown name.
    """
    module_name = module.__name__.removeprefix("faceloom.")
    if present_name := _RENAMED.get(f"{module_name}.{name}"):
        module_name, _, name = present_name.rpartition(".")
        return getattr(importlib.import_module(f"faceloom.{module_name}"), name)
    if module_name in _PACKAGES_REPLACING_MODULES and (name == "__all__" or not name.startswith("_")):
        return getattr(sys.modules[f"faceloom.{_PACKAGES_REPLACING_MODULES[module_name]}"], name)
    if name == "__all__":  # for `import *`
        former_names = [
            former_name.rpartition(".")[2] for former_name in _RENAMED if former_name.rpartition(".")[0] == module_name
        ]
        return [attribute for attribute in (*vars(module), *former_names) if not attribute.startswith("_")]
    raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}", name=name, obj=module)


class _AdaptingLoader(SourceFileLoader):
    """A loader that runs a module as usual, and then patches it to accept former names and calls."""

    def exec_module(self, module: ModuleType) -> None:
        """Run the module, give it a ``__getattr__`` for former names unless it has its own, and patch its changed
        signatures.
        """
        super().exec_module(module)
        vars(module).setdefault("__getattr__", partial(_get_former_attribute, module))
        calls.adapt(module)


class _FormerNameFinder(MetaPathFinder, Loader):
    """The import hook that resolves a former module name to the module with the present name."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec for a former module name or for a module that needs patching, or None to leave the import to
        Python.
        """
        if fullname in _ADAPTED_MODULES:
            spec = PathFinder.find_spec(fullname, path)
            if spec is not None and isinstance(spec.loader, SourceFileLoader):
                spec.loader = _AdaptingLoader(fullname, spec.loader.path)
            return spec

        # Work out the present name, which depends on how the parent package was imported.
        parent, _, name = fullname.rpartition(".")
        parent_module = sys.modules.get(parent)
        if parent_module is None:
            return None
        if parent_module is _FORMER_PACKAGES.get(parent):  # curation.video
            present_name = f"faceloom.{_MOVED.get(fullname, fullname)}"
        elif parent_module.__name__.partition(".")[0] != "faceloom":
            return None
        elif fullname.removeprefix("faceloom.") in _MOVED:  # faceloom.curation.video
            present_name = f"faceloom.{_MOVED[fullname.removeprefix('faceloom.')]}"
            if parent_module.__name__ != parent:  # faceloom.curation.steps.examine, whose folder has a present name
                return self._spec(fullname, present_name)
        elif parent_module.__name__ != parent:  # curation.adapters.table, where curation.adapters has a present name
            return self._spec(fullname, f"{parent_module.__name__}.{name}")
        else:
            return None
        # A module that really exists under the requested name wins. It is another program's, or one of Faceloom's that
        # has taken over the name.
        real_spec = PathFinder.find_spec(fullname, path)
        # A folder of Faceloom without code does not count. It has only type stubs, or bytecode that Git has left
        # behind.
        is_empty = real_spec is not None and real_spec.origin is None and fullname.startswith("faceloom.")
        return self._spec(fullname, present_name) if real_spec is None or is_empty else real_spec

    def _spec(self, fullname: str, present_name: str) -> ModuleSpec | None:
        """Return a spec that imports the module ``present_name`` under ``fullname``, or None if there is no such module."""
        if present_name.endswith(".__main__"):  # `python -m training` runs the file's code and needs no module
            package = importlib.import_module(present_name.rpartition(".")[0])
            return PathFinder.find_spec(fullname, package.__path__)
        return spec_from_loader(fullname, self, origin=present_name) if find_spec(present_name) else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Import the module by its present name, and return that same object for the former name."""
        assert spec.origin is not None
        module = importlib.import_module(spec.origin)
        module_name = spec.origin.removeprefix("faceloom.")
        # Restore the former meaning of any name that the module uses for something else today.
        for name in [attribute for attribute in vars(module) if f"{module_name}.{attribute}" in _RENAMED]:
            setattr(module, name, _get_former_attribute(module, name))
        spec.loader_state = module.__spec__  # Save the real spec, which importlib is about to overwrite.
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's real spec. The module itself has already been run."""
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state
