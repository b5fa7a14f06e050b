"""Resolve the sizes, framing and lengths of an export's clips from its options, its target and its dataset.

A *window* is the range of analysed frames from which one sample of the dataset was made.
"""

from contextlib import suppress
from typing import get_args

from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.config import ExportConfig, Framing
from faceloom.curation.selection.clip_lengths import WINDOW_SLACK_S
from faceloom.errors import UserError
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.frames import TAKE, Frames, Lengths, format_frames_option, is_auto, is_take, parse_frames
from faceloom.exports.targets.sizes import format_sizes
from faceloom.exports.targets.target import SAMPLE_S, Target
from faceloom.shards.schema import FRAMES

_FACE_FRAMING: Framing = "close"
"""The framing of the samples whose clips follow the face."""


def resolve_export_crops(
    target: Target, size: str | None, framing: str | None, dataset_crops: ExportConfig, lengths: Lengths
) -> ExportConfig | None:
    """Return the crop settings for ``--size`` and ``--framing``, or None if the clips keep their samples' crops.

    Args:
        size: The value of ``--size``. If it is passed, it is exact, so small videos get no smaller fallback size.
        framing: The value of ``--framing``.
        dataset_crops: The export settings with which the dataset was built. They replace options that are None. If they
            have no sizes that suit this model, the target's first size preset is used.
        lengths: The frame counts of the clips.

    Raises:
        UserError: If the framing is unknown, or if the model or its trainer cannot take the sizes.
    """
    if framing is not None and framing not in get_args(Framing):
        raise UserError(f"--framing {framing}: choose one of {', '.join(get_args(Framing))}")

    # `takes_samples` says that the target uses the samples' 720×480 unless something asks for other crops.
    if size is None and framing is None and not dataset_crops.sizes and target.takes_samples:
        return None

    # `face_share` is set only for a lip-sync model, whose clips follow the face. If the dataset was built with another
    # value, or without one, its sizes and framing were chosen for another kind of crop. Only its encoder settings are
    # then kept.
    face_share = target.face_crop.face_fraction if target.face_crop else None
    if face_share is not None and framing not in (None, _FACE_FRAMING):
        raise UserError(f"--framing {framing}: this model's clips always follow the face; remove the option")
    if dataset_crops.face_share != face_share:
        fallback = target.choose_small_size(lengths, ()) if face_share else None
        dataset_crops = ExportConfig(small_size=fallback, video=dataset_crops.video)
    sizes = target.sizes_of(next(iter(target.sizes)) if size is None else size)
    if size is None and dataset_crops.sizes:
        with suppress(UserError):  # The dataset's sizes may have been chosen for another model.
            sizes = target.sizes_of(format_sizes(dataset_crops.sizes))

    # `small_size` is a fallback for sources that are too small for `sizes`. The export gets one only if the dataset was
    # built with one, and if the trainer would not upscale it again.
    small_size = target.choose_small_size(lengths, sizes) if size is None and dataset_crops.small_size else None
    return ExportConfig.model_validate(
        {
            "sizes": sizes,
            "small_size": small_size,
            "framing": _FACE_FRAMING if face_share else framing or dataset_crops.framing,
            "face_share": face_share,
            "video": dataset_crops.video,
        }
    )


def window_seconds(config: CurationConfig) -> float:
    """Return the time from the first to the last frame of the longest clip that fits into a dataset's windows."""
    frames = config.window.frames

    # A window of the default 49 frames counts as the 4 s of a full-length sample. Any other is planned to be
    # `WINDOW_SLACK_S` longer than its clip, because the source frames at its ends may be a little closer together than
    # the analysis rate suggests. The 1e-6 keeps a rounding error from costing a frame.
    return SAMPLE_S if frames == FRAMES else (frames - 1) / config.video.fps - WINDOW_SLACK_S + 1e-6


def resolve_lengths(target: Target, frames: Frames) -> Lengths:
    """Return the frame counts for a value of ``--frames``, choosing them for the target if it is ``auto`` or ``take``.

    Raises:
        UserError: If the value is malformed, if it is ``auto`` or has several lengths and the trainer needs a single
            one, or if the trainer cannot use takes.
    """
    if is_take(frames):
        if not target.take_lengths:
            capable_targets = ", ".join(name for name, other_target in TARGETS.items() if other_target.take_lengths)
            raise UserError(
                f"--frames {TAKE}: this trainer cannot draw its frames from longer clips; pass a number, such as "
                f"{target.usual_frames}, or use one of {capable_targets}"
            )
        return target.take_lengths
    lengths = target.choose_lengths() if is_auto(frames) else parse_frames(frames)
    if (is_auto(frames) or len(lengths) > 1) and not (target.loader.several_lengths or target.are_takes(lengths)):
        capable_trainers = dict.fromkeys(
            name.partition(":")[0] for name, other_target in TARGETS.items() if other_target.loader.several_lengths
        )
        raise UserError(
            f"--frames {format_frames_option(frames)}: this trainer does not group clips by length, so all clips must "
            f"have the same length; pass a single number, such as {target.usual_frames}, or use another trainer: "
            f"{', '.join(capable_trainers)}"
        )
    return lengths


def frames_of(trainer: str, target: Target, frames: int | None, longer_s: float, window_s: float = SAMPLE_S) -> int:
    """Validate a number of frames and return it. If it is None, return the longest length that the dataset allows.

    Args:
        longer_s: The dataset's ``window.longer_s``, up to which a clip may outlast its sample.
        window_s: The duration of the longest clip that fits into the dataset's windows.

    Raises:
        UserError: If the model does not accept that number, or if the clips are too short for it.
    """
    # A face video needs landmarks, which are known only for the duration of the sample.
    seconds = min(SAMPLE_S, window_s) if "face" in target.parts else max(window_s, longer_s)
    max_frames = target.frames_in(seconds)
    if frames and (frames > max_frames or not target.accepts_frames(frames)):
        target.refuse_length(frames)
    if not max_frames or (frames or max_frames) > max_frames:
        wanted_frames = frames or target.usual_frames
        limit_text = (
            f"the maximum for this dataset is {max_frames}"
            if max_frames
            else "this dataset's samples are too short for any valid length"
        )
        advice = (
            "face videos cannot be longer"
            if "face" in target.parts and seconds == SAMPLE_S
            else f"for longer clips, run: faceloom build FOOTAGE --for {trainer} --frames {wanted_frames} --out NEW"
        )
        raise UserError(
            f"--frames {wanted_frames}: {limit_text}, because {trainer} trains at {target.fps} fps and the dataset "
            f"was built for clips of {seconds:.3g} s; {advice}"
        )
    return frames or target.round_down(max_frames)
