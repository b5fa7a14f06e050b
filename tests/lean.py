"""Curation settings with the optional searches, measures and filters off, and thresholds that follow no default.

They are for the tests of everything else. The defaults themselves are tested through ``BuildRecipe`` and ``build``.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from faceloom.config import load
from faceloom.curation.config import CurationConfig

LEAN_DEMO = str(Path(__file__).with_name("lean.yaml"))
"""The value of ``--config`` for these settings on top of the config ``demo``."""

_SWITCHES = yaml.safe_load(Path(LEAN_DEMO).read_text("utf-8"))["curate"] | {"measures": {}}
_THRESHOLDS = {"character": {"min_face_px": 64}, "crop": {"max_upscale": 4 / 3}, "window": {"most": 4}}


def load_lean(source: str | None = None, overrides: Sequence[str] = ()) -> CurationConfig:
    """As ``load``, with the lean settings in place of the defaults."""
    return load(CurationConfig, source, overrides, defaults=[_SWITCHES, _THRESHOLDS])


def lean(tree: Mapping[str, Any] | None = None, **sections: Any) -> CurationConfig:
    """The lean settings with the user's. A section is a mapping of changes, or an instance that replaces it."""
    given = {**(tree or {}), **sections}
    config = load(CurationConfig, None, defaults=[_SWITCHES, _THRESHOLDS, given])
    for name, section in given.items():
        config.model_fields_set.add(name)
        if isinstance(section, Mapping) and name != "measures":
            getattr(config, name).model_fields_set.update(section)
    return config
