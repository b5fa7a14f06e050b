"""Which settings of a run may still change. Settings are trees like ``deciding`` in ``run.json``."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from faceloom.config import differences
from faceloom.training.position import Position

SettingsTree = Mapping[str, Any]

_FIXED_ONCE_BEGUN = ("trainable", "landmarks")
"""They decide which tensors the checkpoints of a stage hold."""


def find_conflicts(before: SettingsTree, now: SettingsTree, position: Position) -> list[str]:
    """A line for each difference, except for those in ``stages`` that affect only steps after ``position``."""
    others = differences({**before, "stages": None}, {**now, "stages": None})
    return [*others, *_find_stage_conflicts(before.get("stages", []), now.get("stages", []), position)]


def list_stage_changes(before: Sequence[SettingsTree], now: Sequence[SettingsTree]) -> list[str]:
    """A line for each difference between two lists of stages, with its key as ``--set`` takes it."""
    old, new = ({stage["name"]: stage for stage in stages} for stages in (before, now))
    lines = differences(", ".join(old), ", ".join(new), "stages")
    return lines + [line for name in old if name in new for line in differences(old[name], new[name], f"stages.{name}")]


def _find_stage_conflicts(
    before: Sequence[SettingsTree], now: Sequence[SettingsTree], position: Position
) -> Iterator[str]:
    begun = before[: position.stage + 1] if position.step else []
    names = [stage["name"] for stage in begun]
    if names != [stage["name"] for stage in now[: len(begun)]]:
        yield f"{list_stage_changes(before, now)[0]}, but the run began with {', '.join(names)}"
        return
    for number, (old, new) in enumerate(zip(begun, now, strict=False)):
        key = f"stages.{old['name']}"
        if number < position.stage or old["steps"] == new["steps"] == position.stage_step:
            yield from (f"{line}, but this stage is over" for line in differences(old, new, key))
            continue
        if new["steps"] < position.stage_step:
            yield f"{key}.steps: {old['steps']} → {new['steps']}, but {position.stage_step} are done"
        for name in _FIXED_ONCE_BEGUN:
            for line in differences(old[name], new[name], f"{key}.{name}"):
                yield f"{line}, but this stage has begun"
