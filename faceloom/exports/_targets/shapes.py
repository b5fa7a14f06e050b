"""Which sizes and how many seconds an export has, by its options, its trainer and its dataset."""

from contextlib import suppress
from typing import get_args

from faceloom.curation._select.clip_lengths import WINDOW_SLACK_S
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._export_crop import ExportConfig, Framing
from faceloom.errors import UserError
from faceloom.exports._targets.frames import Frames, Lengths, format_frames_option, is_auto, parse_frames
from faceloom.exports._targets.sizes import format_sizes
from faceloom.exports.targets import SAMPLE_S, TARGETS, Target
from faceloom.shards.schema import FRAMES


def resolve_export_crops(
    target: Target, size: str | None, framing: str | None, known: ExportConfig, lengths: Lengths
) -> ExportConfig | None:
    """The crops for ``--size`` and ``--framing``; None for those of the samples.

    What is not given is as ``known``, or else the target's default. A given ``size`` is exact, and has no small size.
    Raises :class:`UserError` if the model cannot take it.
    """
    if framing is not None and framing not in get_args(Framing):
        raise UserError(f"--framing {framing}: choose one of {', '.join(get_args(Framing))}")
    if size is None and framing is None and not known.sizes and target.takes_samples:
        return None
    sizes = target.sizes_of(next(iter(target.sizes)) if size is None else size)
    if size is None and known.sizes:
        with suppress(UserError):  # they are another model's
            sizes = target.sizes_of(format_sizes(known.sizes))
    small = target._choose_small_size(lengths, sizes) if size is None and known.small_size else None
    return ExportConfig.model_validate(
        {"sizes": sizes, "small_size": small, "framing": framing or known.framing, "video": known.video}
    )


def window_seconds(config: CurationConfig) -> float:
    """The time from the first to the last frame of the longest clip that fits into the windows of a dataset."""
    frames = config.window.frames
    return SAMPLE_S if frames == FRAMES else (frames - 1) / config.video.fps - WINDOW_SLACK_S + 1e-6


def resolve_lengths(target: Target, given: Frames) -> Lengths:
    """The lengths that ``--frames`` names.

    Raises :class:`UserError` if ``given`` has no lengths, or several that the trainer cannot take together.
    """
    lengths = target._choose_lengths() if is_auto(given) else parse_frames(given)
    if (is_auto(given) or len(lengths) > 1) and not target.loader.several_lengths:
        others = dict.fromkeys(name.partition(":")[0] for name, each in TARGETS.items() if each.loader.several_lengths)
        raise UserError(
            f"--frames {format_frames_option(given)}: this trainer has no buckets of frames, and needs one length for all clips; "
            f"give one, such as {target.usual_frames}, or take another trainer: {', '.join(others)}"
        )
    return lengths
