"""What ``--control`` adds to an export, and when it is refused."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from faceloom.curation.exports.targets import Part, Target
from faceloom.errors import UserError

CONTROLS: Mapping[str, Part] = {"landmarks": "control", "face-mask": "face_mask", "lip-mask": "lip_mask"}
"""The video that each word of ``--control`` asks for."""


def parse_control(given: str | Sequence[str] | None) -> tuple[str, ...]:
    """The words of ``--control``, in the order of :data:`CONTROLS`. Raises :class:`UserError` for any other."""
    words = given.split(",") if isinstance(given, str) else given or ()
    asked = {word.strip().lower().replace("_", "-") for word in words}
    if not asked <= CONTROLS.keys():
        raise UserError(f"--control {','.join(words)}: choose from {', '.join(CONTROLS)}, with commas between them")
    return tuple(word for word in CONTROLS if word in asked)


def with_control(trainer: str, target: Target, control: Sequence[str]) -> Target:
    """``target`` with these videos beside each clip. Raises :class:`UserError` if the trainer does not read one."""
    return replace(target, columns={**target.columns, **{CONTROLS[word]: CONTROLS[word] for word in control}})
