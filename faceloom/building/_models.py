"""What a build loads on any hardware, so that another machine can fetch it in advance.

Nothing is listed here: the names come from the functions with which a run brings its models to each node.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from faceloom.building._hardware import ClusterHardware
from faceloom.building._recipe import BuildRecipe
from faceloom.curation.config import CurationConfig
from faceloom.curation.model_files import fetch_large_models, weights
from faceloom.exports.cutting import models_of
from faceloom.exports.targets import target_of


@dataclass(frozen=True)
class BuildModels:
    """The names of the pinned ``files``, and the ``configs`` that name the large models."""

    files: Sequence[str]
    configs: Sequence[CurationConfig]

    @classmethod
    def from_recipe(cls, recipe: BuildRecipe) -> "BuildModels":
        """Raises :class:`UserError` for options that a build would refuse."""
        # Without hardware, a recipe has the flow of a cluster with GPUs.
        configs = [recipe.make_config(), recipe.make_config(ClusterHardware([]))]
        # Crops that are chosen again for an export need no other models than those of curation.
        of_export = {} if recipe.target is None else models_of(target_of(recipe.target, None), None)
        return cls([*dict.fromkeys([*(name for config in configs for name in weights(config)), *of_export])], configs)

    def fetch_large(self) -> None:
        """Raises :class:`UserError` if one cannot be had."""
        for config in self.configs:
            fetch_large_models(config)
