"""Parse ``--control``, and add the videos that it requests to an export's target.

``--control`` gives each clip extra videos that are drawn from its face landmarks: the landmarks themselves, a face mask
or a lip mask.

``TARGETS`` holds all targets by their name in ``--for``. A target's ``columns`` map each column of the trainer's list
of clips to its part, and ``controls`` maps each control video that the trainer can read to the column for it.
``trainer`` has the trainer's own hooks.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from faceloom.errors import UserError
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.target import ClipPart, Target

CONTROLS: Mapping[str, ClipPart] = {"landmarks": "control", "face-mask": "face_mask", "lip-mask": "lip_mask"}
"""Maps each value of ``--control`` to the part that it requests."""


def parse_control(option: str | Sequence[str] | None) -> tuple[str, ...]:
    """Return the distinct, normalised values of ``--control``, in the order of :data:`CONTROLS`.

    Args:
        option: The values as a sequence or as comma-separated text, or None if the option was not passed.

    Raises:
        UserError: If a value is unknown.
    """
    raw_names = option.split(",") if isinstance(option, str) else option or ()
    requested_names = {name.strip().lower().replace("_", "-") for name in raw_names}
    if not requested_names <= CONTROLS.keys():
        raise UserError(f"--control {','.join(raw_names)}: choose from {', '.join(CONTROLS)}, separated by commas")
    return tuple(name for name in CONTROLS if name in requested_names)


def add_control_videos(trainer: str, target: Target, control: Sequence[str]) -> Target:
    """Return the target with the requested control videos, including the changes to its arguments, caches and README.

    Args:
        trainer: The value of ``--for``, for the error message.
        control: The values of ``--control``, from :func:`parse_control`.

    Raises:
        UserError: If the trainer cannot read one of the videos.
    """
    target = add_control_columns(trainer, target, control)
    return target.trainer.add_control(target) if control else target


def add_control_columns(trainer: str, target: Target, control: Sequence[str]) -> Target:
    """Return the target with a list column for each requested control video, and no other change.

    This is all that ``--check`` needs.

    Args:
        trainer: The value of ``--for``, for the error message.
        control: The values of ``--control``, from :func:`parse_control`.

    Raises:
        UserError: If the trainer cannot read one of the videos.
    """
    columns = dict(target.columns)
    for control_name in control:
        if (part := _find_part(target, control_name)) is None:
            capable_trainers = ", ".join(
                name for name, other_target in TARGETS.items() if _find_part(other_target, control_name)
            )
            raise UserError(
                f"--control {control_name}: {trainer} cannot train with this kind of video; remove the option, or "
                f"pass --for with one of {capable_trainers}"
            )
        columns[target.controls[part]] = part
    return replace(target, columns=columns)


def _find_part(target: Target, control_name: str) -> ClipPart | None:
    """Return the part that provides one value of ``--control`` for this target, or None if the trainer cannot read it.

    A trainer that expects an inverted face mask gets ``keep_mask`` for ``face-mask``.
    """
    part: ClipPart = (
        "keep_mask" if control_name == "face-mask" and "keep_mask" in target.controls else CONTROLS[control_name]
    )
    return part if part in target.controls else None
