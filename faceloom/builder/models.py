"""List the models that a build loads on any hardware, so that they can be fetched in advance, even on another machine.

No model is named in this file. The names come from the functions with which a run brings its models to each node.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.config import CurationConfig
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.model_files import fetch_large_models, weights


@dataclass(frozen=True)
class BuildModels:
    """The models that a build may need.

    Attributes:
        files: The names of the pinned weight files.
        configs: The build's settings for GPUs and for CPUs, which name the large models.
    """

    files: Sequence[str]
    configs: Sequence[CurationConfig]

    @classmethod
    def from_recipe(cls, recipe: BuildRecipe) -> "BuildModels":
        """List the models for a build's options. Raise :class:`UserError` for options that a build would refuse."""
        # Without hardware, a recipe has the flow model of a cluster with GPUs. With an empty cluster, it has that for
        # CPUs.
        configs = [recipe.make_config(), recipe.make_config(ClusterHardware([]))]
        # Crops that are chosen again for an export need no other models than those of curation.
        export_models = trainer.list_models() if (trainer := recipe.trainer) else []
        return cls(
            [*dict.fromkeys([*(name for config in configs for name in weights(config)), *export_models])], configs
        )

    def fetch_large(self) -> None:
        """Fetch the large models. Raise :class:`UserError` if one is unavailable."""
        for config in self.configs:
            fetch_large_models(config)
