"""Look up the target of an export by the name that ``--for`` takes.

A target specifies the frame rate and length of the videos, and the files that list them with their captions. All of
this was taken from the source code of the trainers' data loaders. They validate little: a video at another frame rate
teaches the wrong speed of motion, and one that is too short is dropped or shortened without a message.
"""

from collections.abc import Mapping
from dataclasses import replace
from importlib import import_module

from faceloom.builder.trainer_names import list_target_names
from faceloom.errors import UserError
from faceloom.exports.targets.target import Target
from faceloom.exports.trainers import models


def _load_targets() -> dict[str, Target]:
    """Import the module of each trainer, and return all targets by name."""
    modules = {name: name.partition(":")[0].replace("-", "_") for name in list_target_names()}
    return {
        name: import_module(f"faceloom.exports.trainers.{module}").TARGETS[name] for name, module in modules.items()
    }


TARGETS: Mapping[str, Target] = _load_targets()
"""All targets, by the name that ``--for`` takes."""


def target_of(trainer: str, fps: int | None) -> Target:
    """Return the target that ``--for`` names, with the frame rate of ``--fps`` if that is not None.

    Raises:
        UserError: If there is no such target, or if it does not allow ``--fps``.
    """
    if trainer not in TARGETS:
        if names := [
            name for name, target_entry in TARGETS.items() if models.is_target_model_name(trainer, target_entry)
        ]:
            raise UserError(
                f"--for {trainer}: this is a model, not a trainer; choose one of its trainers: {', '.join(names)}"
            )
        raise UserError(f"--for {trainer}: choose one of {', '.join(TARGETS)}")
    target = TARGETS[trainer]
    if fps is None:
        return target

    # Only the generic targets, `folder` and `webdataset`, have `one_folder`. They are for no particular model, so any
    # rate will do.
    if not target.one_folder:
        raise UserError(
            f"--fps {fps}: {trainer} does not resample videos, and its model needs {target.fps} frames per second; "
            "remove --fps, or use --for folder or --for webdataset"
        )
    return replace(target, fps=fps)
