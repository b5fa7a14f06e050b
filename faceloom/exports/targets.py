"""What other trainers read: rate and length of their videos, and the files that list them with their captions.

All of this was read in the trainers' loaders. They check little: a video at another rate trains another speed of motion, and
one that is too short is dropped or shortened without a message.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from importlib import import_module

from faceloom.errors import UserError
from faceloom.exports._targets.contents import TrainerListEntry
from faceloom.exports._targets.frames import Lengths, parse_frames
from faceloom.exports._targets.lists import write_all_lists
from faceloom.exports._targets.sizes import Size
from faceloom.exports._targets.target import ASIDE, BLACK, CAPTION, MOST_FRAMES, SAMPLE_S, TEXTS, Part, Target
from faceloom.exports._trainers import models
from faceloom.exports._trainers.table import list_target_names
from faceloom.storage.location import AnyPath, location

__all__ = [
    "ASIDE",
    "BLACK",
    "CAPTION",
    "MOST_FRAMES",
    "SAMPLE_S",
    "TARGETS",
    "TEXTS",
    "Part",
    "Size",
    "Target",
    "target_of",
    "write_lists",
]


def _load_targets() -> dict[str, Target]:
    modules = {name: name.partition(":")[0].replace("-", "_") for name in list_target_names()}
    return {name: import_module(f"{__package__}._trainers.{each}").TARGETS[name] for name, each in modules.items()}


TARGETS: Mapping[str, Target] = _load_targets()
"""By the name that ``--for`` takes."""


def target_of(trainer: str, fps: int | None) -> Target:
    """The target that ``--for`` names, at the rate of ``--fps``. Raises :class:`UserError` if there is none."""
    if trainer not in TARGETS:
        if names := [name for name, each in TARGETS.items() if models.is_target_model_name(trainer, each)]:
            raise UserError(f"--for {trainer}: that is a model; choose one of its trainers: {', '.join(names)}")
        raise UserError(f"--for {trainer}: choose one of {', '.join(TARGETS)}")
    target = TARGETS[trainer]
    if fps is None:
        return target
    if not target.together:
        raise UserError(
            f"--fps {fps}: {trainer} does not resample videos, and its model needs {target.fps} frames per second; leave out "
            "--fps, or take --for folder or --for webdataset"
        )
    return replace(target, fps=fps)


def write_lists(
    out: AnyPath,
    target: Target,
    frames: int | Lengths,
    clips: Iterable[tuple[str, str]],
    sizes: Mapping[str, Size] | None = None,
    frames_of: Mapping[str, int] | None = None,
    voiced: Collection[str] = (),
) -> None:
    """Write the files of the export that name its videos. ``clips`` yields id and prompt of each.

    ``sizes`` has the size of each by its id; without it, all are 720×480. With several lengths, ``frames_of`` has that of
    each. The clips ``voiced`` have a voice, where not all need one. A configuration that the user has edited stays.
    """
    listed = (
        TrainerListEntry(
            clip, prompt, sizes[clip] if sizes else None, frames_of[clip] if frames_of else None, clip in voiced
        )
        for clip, prompt in clips
    )
    write_all_lists(location(out), target, parse_frames(frames), listed)
