"""The page of settings, from the sections' docstrings, the recipe of ``build`` and the table of effects."""

import json
from collections.abc import Iterator
from importlib import import_module
from itertools import groupby
from typing import Any

from docs.generate.formulas import formula
from docs.generate.markdown import is_long, table, text
from faceloom.builder.recipe import BuildRecipe
from faceloom.cli.settings import _CONFIGS
from faceloom.config import Setting, leaves, load, settings_of, values
from faceloom.curation.config import CurationConfig, added_measures
from faceloom.curation.measure.packaged import PACKAGED_MEASURES
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.rules.effects import EFFECTS

_NODE = {"CPU": 64.0, "memory": 512.0 * 2**30}
"""Large enough that every setting that follows the hardware leaves its default."""
_TARGETS = ("musubi", "ltx2")

_INTRODUCTION = """\
This page lists every setting of each command.
Change one with `--set KEY=VALUE`, or put it under the command's name in a YAML file that you pass to `--config`.
`build` reads the section `curate`:

```yaml
extends: cpu            # optional: a packaged config from faceloom/configs/
curate:
  motion:
    max_yaw_deg: 35
```

`faceloom settings COMMAND` prints the same lists, with the values for your options and hardware."""
_OF_CURATION = """\
The two commands have the same settings and defaults.
A *window* is a candidate time span, which becomes a sample if it passes all filters.
A short name in a description, such as `find`, refers to a setting in the same section.
`add` and `measure` read some of these settings too."""
_OF_EFFECTS = """\
A changed threshold can be evaluated from the statistics in the ledger, without processing the videos again.
A setting that changes a measurement makes the statistics that depend on it stale, so they are treated as missing.
[`apply`](../guides/audit.md#apply-stricter-thresholds) refuses settings that change only the samples."""
_KINDS = {"threshold": "a threshold", "measurement": "a measurement", "sample": "the samples", "nothing": "nothing"}


class _Meanings:
    """Gives a meaning that several settings share in full only once, and then names the first of them."""

    def __init__(self) -> None:
        self._first: dict[str, tuple[str, str]] = {}

    def tell(self, setting: Setting, anchor: str) -> str:
        """The cell for a setting under the heading ``anchor``."""
        key, first_anchor = self._first.setdefault(setting.meaning, (setting.key, anchor))
        if (key, first_anchor) == (setting.key, anchor) or not is_long(setting.meaning):
            return text(setting.meaning)
        return f"See [`{first_anchor if key == setting.key else key}`](#{first_anchor})."


def page() -> Iterator[str]:
    """The blocks of the page."""
    yield from ("# Settings", _INTRODUCTION, "## build and curate", _OF_CURATION)
    meanings = _Meanings()
    yield from _of_curation(meanings)
    yield from ("## What --for sets", "`--for` changes these settings, shown here for two typical trainers.")
    yield _of_targets()
    yield from ("## What a change affects", _OF_EFFECTS)
    yield table(("settings", "what they change", "because each", "stale only if"), _of_effects())
    for command, model in _CONFIGS.items():
        yield f"## {command}"
        yield from _of_command(command, model, meanings)


def _value(value: Any) -> str:
    value = round(value, 4) if isinstance(value, float) and value > 0.01 else value
    return f"`{value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)}`"


def _of_curation(meanings: _Meanings) -> Iterator[str]:
    """The tables of the settings of `build` and `curate`."""
    builds = (BuildRecipe().make_config(ClusterHardware([node])) for node in (_NODE, _NODE | {"GPU": 1.0}))
    on_cpus, on_gpus = ({each.key: each.value for each in settings_of(build)} for build in builds)

    def row(setting: Setting) -> tuple[str, ...]:
        cpu, gpu = on_cpus[setting.key], on_gpus[setting.key]
        meaning = meanings.tell(setting, setting.key.partition(".")[0])
        if setting.key == "measures":  # the next table has their values
            return "`measures`", ", ".join(f"`{name}`" for name in cpu), meaning
        build = _value(cpu) if cpu == gpu else f"{_value(cpu)}; with GPUs {_value(gpu)}"
        is_fitted = setting.key.startswith("run.") and not cpu == gpu == setting.value
        return f"`{setting.key}`", "depends on the hardware" if is_fitted else build, meaning

    headings = "setting", "default", "meaning"
    for section, settings in groupby(settings_of(CurationConfig()), lambda each: each.key.partition(".")[0]):
        yield f"### {section}"
        yield table(headings, map(row, settings))
    measures = added_measures({}, list(PACKAGED_MEASURES))
    of_measures = [each for name, measure in measures.items() for each in settings_of(measure, f"measures.{name}.")]
    yield _defaults(of_measures, meanings, "measures")


def _of_targets() -> str:
    plain, *others = (leaves(values(BuildRecipe(target).make_config())) for target in (None, *_TARGETS))
    keys = dict.fromkeys(key for other in others for key in other if other[key] != plain.get(key))
    rows = ((f"`{key}`", *(_value(each.get(key)) for each in (plain, *others))) for key in keys)
    return table(("setting", "plain", *(f"`--for {target}`" for target in _TARGETS)), rows)


def _of_effects() -> Iterator[tuple[str, ...]]:
    """One row for all settings that have the same effect."""
    keys = leaves(values(CurationConfig()))
    alike: dict[tuple[str, ...], list[str]] = {}
    for effect in EFFECTS:
        cells = (
            _KINDS[effect.kind],
            text(effect.explanation),
            formula(effect.condition) if effect.condition is not None else "",
        )
        for name in effect.settings:
            is_section = any(key.startswith(f"{name}.") for key in keys)
            alike.setdefault(cells, []).append(f"`{name}.*`" if is_section else f"`{name}`")
    return ((", ".join(names), *cells) for cells, names in alike.items())


def _of_command(command: str, model: str, meanings: _Meanings) -> Iterator[str]:
    module, _, name = model.partition(":")
    config = load(getattr(import_module(module), name), "skyreels_a1" if command == "train" else None)
    settings = list(settings_of(config))
    if command == "train":
        yield "The values are those of its default config, `skyreels_a1`."
    yield _defaults([each for each in settings if not each.key.startswith("stages.")], meanings, command)
    if staged := [each for each in settings if each.key.startswith("stages.")]:
        stages = [list(its) for _, its in groupby(staged, lambda each: each.key.split(".")[1])]
        rows = (
            (
                f"`stages.NAME.{row[0].key.split('.', 2)[2]}`",
                *(_value(each.value) for each in row),
                text(row[0].meaning),
            )
            for row in zip(*stages, strict=True)
        )
        yield table(("setting", *(stage[0].key.split(".")[1] for stage in stages), "meaning"), rows)


def _defaults(settings: list[Setting], meanings: _Meanings, anchor: str) -> str:
    rows = ((f"`{each.key}`", _value(each.value), meanings.tell(each, anchor)) for each in settings)
    return table(("setting", "default", "meaning"), rows)
