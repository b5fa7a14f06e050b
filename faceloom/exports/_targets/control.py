"""What ``--control`` adds to an export, and when it is refused."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from faceloom.errors import UserError
from faceloom.exports.targets import TARGETS, Part, Target

CONTROLS: Mapping[str, Part] = {"landmarks": "control", "face-mask": "face_mask", "lip-mask": "lip_mask"}
"""The video that each word of ``--control`` asks for."""


def parse_control(given: str | Sequence[str] | None) -> tuple[str, ...]:
    """The words of ``--control``, in the order of :data:`CONTROLS`. Raises :class:`UserError` for any other."""
    words = given.split(",") if isinstance(given, str) else given or ()
    asked = {word.strip().lower().replace("_", "-") for word in words}
    if not asked <= CONTROLS.keys():
        raise UserError(f"--control {','.join(words)}: choose from {', '.join(CONTROLS)}, with commas between them")
    return tuple(word for word in CONTROLS if word in asked)


def add_control_videos(trainer: str, target: Target, control: Sequence[str]) -> Target:
    """``target`` with these videos beside each clip. Raises :class:`UserError` if the trainer does not read one."""
    target = add_control_columns(trainer, target, control)
    return target._trainer.add_control(target) if control else target


def add_control_columns(trainer: str, target: Target, control: Sequence[str]) -> Target:
    """The same with only the columns of these videos, which is what ``--check`` needs."""
    columns = dict(target.columns)
    for word in control:
        if (part := _find_part(target, word)) is None:
            others = ", ".join(name for name, each in TARGETS.items() if _find_part(each, word))
            raise UserError(
                f"--control {word}: {trainer} cannot train with it; leave it out, or give --for with one of {others}"
            )
        columns[target._controls[part]] = part
    return replace(target, columns=columns)


def _find_part(target: Target, word: str) -> Part | None:
    part: Part = "keep_mask" if word == "face-mask" and "keep_mask" in target._controls else CONTROLS[word]
    return part if part in target._controls else None
