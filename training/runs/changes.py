"""Decide which settings of a training run may still change when it resumes.

Settings are nested dictionaries like ``deciding`` in ``run.json``. Only changes to stages that do not affect the steps
already taken are allowed.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from faceloom.config import differences
from faceloom.training.position import Position

SettingsTree = Mapping[str, Any]

_FIXED_ONCE_BEGUN = ("trainable", "landmarks")
"""The settings that cannot change once a stage has begun, because they decide which tensors its checkpoints hold."""


def find_conflicts(old_settings: SettingsTree, new_settings: SettingsTree, position: Position) -> list[str]:
    """Return a line for each changed setting, except for changes to ``stages`` that affect only steps after ``position``.

    Args:
        position: The run's progress. ``step`` counts the steps of the whole run, ``stage`` is the index of the current
            stage, and ``stage_step`` counts the steps in that stage.
    """
    other_conflicts = differences({**old_settings, "stages": None}, {**new_settings, "stages": None})
    return [
        *other_conflicts,
        *_find_stage_conflicts(old_settings.get("stages", []), new_settings.get("stages", []), position),
    ]


def list_stage_changes(old_stages: Sequence[SettingsTree], new_stages: Sequence[SettingsTree]) -> list[str]:
    """Return a line for each difference between two lists of stages, with its key in the form that ``--set`` takes."""
    old_by_name, new_by_name = ({stage["name"]: stage for stage in stages} for stages in (old_stages, new_stages))
    lines = differences(", ".join(old_by_name), ", ".join(new_by_name), "stages")
    return lines + [
        line
        for name in old_by_name
        if name in new_by_name
        for line in differences(old_by_name[name], new_by_name[name], f"stages.{name}")
    ]


def _find_stage_conflicts(
    old_stages: Sequence[SettingsTree], new_stages: Sequence[SettingsTree], position: Position
) -> Iterator[str]:
    """Yield a line for each change to the stages that contradicts the steps taken up to ``position``.

    The stages that have begun must keep their names and order, and those before the current one cannot change. The
    current stage must keep :data:`_FIXED_ONCE_BEGUN` and at least the steps already taken. After its last step, it can
    change only if it is also extended.
    """
    begun_stages = old_stages[: position.stage + 1] if position.step else []
    begun_names = [stage["name"] for stage in begun_stages]
    if begun_names != [stage["name"] for stage in new_stages[: len(begun_stages)]]:
        yield f"{list_stage_changes(old_stages, new_stages)[0]}, but the run has already started {', '.join(begun_names)}"
        return
    for stage_index, (old_stage, new_stage) in enumerate(zip(begun_stages, new_stages, strict=False)):
        key = f"stages.{old_stage['name']}"
        if stage_index < position.stage or old_stage["steps"] == new_stage["steps"] == position.stage_step:
            yield from (f"{line}, but this stage has finished" for line in differences(old_stage, new_stage, key))
            continue
        if new_stage["steps"] < position.stage_step:
            yield f"{key}.steps: {old_stage['steps']} → {new_stage['steps']}, but {position.stage_step} are already done"
        for name in _FIXED_ONCE_BEGUN:
            for line in differences(old_stage[name], new_stage[name], f"{key}.{name}"):
                yield f"{line}, but this stage has already started"
