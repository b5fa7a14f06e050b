"""Let a layer of latents that an earlier release began be finished."""

from collections.abc import Mapping
from typing import Any

from faceloom.training.config import EncodeConfig, Layout


def keep_former_defaults(config: EncodeConfig, tree: Mapping[str, Any]) -> EncodeConfig:
    """Return the settings with a layer's recorded layout and landmark mode, if a packaged configuration once had them.

    In earlier versions, ``skyreels_a1`` had the layout ``contiguous49``, and ``lora`` had the mode ``self`` or
    ``animate``. Values that the user has set take priority.

    Args:
        tree: The configuration in the layer's record.
    """
    mode = tree.get("landmarks", {}).get("mode")
    if "mode" not in config.landmarks.model_fields_set and mode in ("self", "first", "animate"):
        config = config.model_copy(update={"landmarks": config.landmarks.model_copy(update={"mode": mode})})
    earlier_layout: Layout = "contiguous49"
    if "layout" in config.model_fields_set or tree.get("layout") != earlier_layout:
        return config
    return config.model_copy(update={"layout": earlier_layout})
