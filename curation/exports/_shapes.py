"""Which sizes and how many seconds an export has, by its options, its trainer and its dataset."""

from contextlib import suppress
from typing import get_args

from faceloom.curation._clip_lengths import SLACK_S
from faceloom.curation._framing.export_crop import ExportConfig, Framing
from faceloom.curation.config import CurationConfig
from faceloom.curation.exports._sizes import spelled
from faceloom.curation.exports.targets import SAMPLE_S, Target
from faceloom.errors import UserError
from faceloom.shards.schema import FRAMES


def crops_of(target: Target, size: str | None, framing: str | None, known: ExportConfig) -> ExportConfig | None:
    """The crops for ``--size`` and ``--framing``; None for those of the samples.

    What is not given is as ``known``, or else the target's default. Raises :class:`UserError` if the model cannot take it.
    """
    if framing is not None and framing not in get_args(Framing):
        raise UserError(f"--framing {framing}: choose one of {', '.join(get_args(Framing))}")
    if size is None and framing is None and not known.sizes and target.takes_samples:
        return None
    sizes = target.sizes_of(next(iter(target.sizes)) if size is None else size)
    if size is None and known.sizes:
        with suppress(UserError):  # they are another model's
            sizes = target.sizes_of(spelled(known.sizes))
    return ExportConfig.model_validate({"sizes": sizes, "framing": framing or known.framing, "video": known.video})


def window_seconds(config: CurationConfig) -> float:
    """The time from the first to the last frame of the longest clip that fits into the windows of a dataset."""
    frames = config.window.frames
    return SAMPLE_S if frames == FRAMES else (frames - 1) / config.video.fps - SLACK_S + 1e-6
