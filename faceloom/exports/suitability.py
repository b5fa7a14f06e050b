"""Choose the lengths of an export's clips, and check that the dataset and the options suit the trainer.

A *window* is a span of the source that curation tried as a sample, and a *take* is a clip that lasts as long as its
footage passes the filters.
"""

from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import has_former_window_lengths
from faceloom.errors import UserError
from faceloom.exports.targets.frames import TAKE, Frames, Lengths, is_auto
from faceloom.exports.targets.shapes import frames_of, resolve_lengths, window_seconds
from faceloom.exports.targets.target import Target
from faceloom.storage.location import AnyPath, location


def refuse_unpaired(trainer: str, target: Target, pairs: AnyPath | None) -> None:
    """Raise :class:`UserError` if the model learns from pairs of videos, but ``pairs`` is None."""
    pairs = None if pairs is None else location(pairs)
    if target.paired and pairs is None:
        raise UserError(
            f"--for {trainer}: this model learns from pairs of videos that show the same motion on different people; "
            "find some with `faceloom pairs`, and pass the file that it writes to --pairs"
        )


def resolve_export_lengths(
    trainer: str, target: Target, frames: Frames | None, config: CurationConfig, window_s: float
) -> Lengths:
    """Return the clip lengths in frames that the value of ``--frames`` stands for.

    By default, the clips are takes if the dataset can provide them. If it was built for takes but the trainer cannot
    use them, the clips have the model's usual length, or the longest that fits if that is shorter. Otherwise they have
    the lengths that the dataset was built for, if there are several and they suit the trainer, or else the longest
    length that fits. With ``auto``, the lengths that do not fit are skipped.

    Args:
        config: The settings with which the dataset was curated.
        window_s: The duration of the longest clip that fits into the dataset's windows.

    Raises:
        UserError: If the model does not accept a length, the clips are too short for it, or the trainer cannot take
            several.
    """
    longer_s = config.window.longer_s
    built_lengths = config.export.frames
    lengths = resolve_lengths(target, frames) if frames else ()
    if target.are_takes(lengths) and not _can_provide_takes(target, config, window_s):
        raise UserError(
            f"--frames {TAKE}: this dataset was built for clips of {max(window_s, longer_s):.3g} s; for takes, run: "
            f"faceloom build FOOTAGE --for {trainer} --frames {TAKE} --out NEW"
        )
    if target.are_takes(lengths) or (not frames and _can_provide_takes(target, config, window_s)):
        return target.take_lengths
    if lengths and not is_auto(frames):
        return tuple(frames_of(trainer, target, length, longer_s, window_s) for length in lengths)
    max_frames = frames_of(trainer, target, None, longer_s, window_s)
    if lengths:
        return tuple(length for length in lengths if length <= max_frames) or (max_frames,)
    if config.export.takes:  # Few takes reach the longest length.
        return (min(max_frames, target.usual_frames),)
    suits_trainer = (
        target.loader.several_lengths
        and config.export.fps == target.fps
        and all(map(target.accepts_frames, built_lengths))
    )
    return (
        built_lengths
        if len(built_lengths) > 1 and suits_trainer and built_lengths[-1] <= target.frames_in(window_seconds(config))
        else (max_frames,)
    )


def explain_unsuitable_dataset(
    trainer: str, target: Target, config: CurationConfig, lengths: Lengths, *, is_default_length: bool
) -> str | None:
    """Return why a new export would silently teach the model something wrong, or None if the dataset suits it.

    Args:
        config: The settings with which the dataset was curated.
        is_default_length: Whether ``lengths`` were chosen without ``--frames``.
    """
    export = config.export
    rebuild = f"faceloom build FOOTAGE --for {trainer} --reuse BUILD --out NEW"
    if target.uses_audio and export.seconds and not config.sound.measure:
        return (
            f"--for {trainer}: this model trains on audio, but the dataset was built for another trainer, without "
            f"measuring lip sync; run: {rebuild}"
        )

    # Clips that are too short to give the model its context frames are accepted if the dataset was built for fixed
    # lengths that suit this trainer, or does not record its lengths. Otherwise such a build could not
    # be finished.
    has_own_length = has_former_window_lengths(config) or (
        export.frames
        and not export.takes
        and export.fps == target.fps
        and all(map(target.accepts_frames, export.frames))
    )
    if is_default_length and target.lacks_context(lengths) and not has_own_length:
        return (
            f"--for {trainer}: the model needs clips of {target.min_take} frames to learn how a video continues, and "
            f"this dataset's are shorter; pass --frames {lengths[-1]} to export them anyway, or run: {rebuild}"
        )
    return None


def _can_provide_takes(target: Target, config: CurationConfig, window_s: float) -> bool:
    """Return whether a dataset's samples can be exported as takes.

    This is so if it was built for takes. A trainer that prefers takes also gets the whole samples of any other dataset,
    provided that they are long enough.

    Args:
        window_s: The duration of the longest clip that fits into the dataset's windows.
    """
    if not (lengths := target.take_lengths):
        return False
    return config.export.takes or (bool(target.min_take) and (lengths[0] - 1) / target.fps <= window_s)
