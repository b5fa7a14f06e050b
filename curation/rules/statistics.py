"""Declare the name, unit and meaning of every statistic.

Each statistic is a column of the ledger, and its description is stored in the ledger's metadata. In the descriptions, a
*clip* is a manifest entry, a *share* is a fraction, and a *character* is a person whose face is large enough to count.
The *main* face is the one that is being judged. "With video.vet" means that a statistic is measured only if that
setting is on, and "p95" is the 95th percentile. In the statistics of a window, "it" is the window.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from faceloom.curation.measure.hands import Hands
from faceloom.curation.measure.sound import SoundConfig
from faceloom.curation.measure.text import TextConfig

if TYPE_CHECKING:  # `status` reads the ledger's columns from here, and needs the settings only to name a rule.
    from faceloom.curation.config import CurationConfig

NOISE_MARGIN = 3.0
"""A lower limit should be at least this many times the noise of its statistic, so that a motionless face does not pass."""

Scope = Literal["probe", "census", "track", "window", "flow"]
"""The step that produces a statistic, in the order of processing.

These are: reading the file's metadata, sparse face detection, tracking the face, judging one window, and optical flow.
"""


@dataclass(frozen=True)
class Statistic:
    """The declaration of one numeric column of the ledger. ``scope`` names the step that produces it."""

    name: str
    unit: str
    scope: Scope
    meaning: str
    noise: float | None = None
    """How much noise alone moves the statistic on a motionless face, or None if that was not measured.

    Each frame got its own Gaussian noise of σ = 4, a JPEG quality of 50 to 90, and a shift of up to 2 px. The value is
    the 95th percentile over 128 faces of eight talking heads, as measured by ``bench/filtering/noise_floor.py``.
    """


_TABLE = (
    Statistic("duplicate", "0/1", "probe", "an earlier source of the manifest has the same bytes"),
    Statistic("photo", "0/1", "probe", "1 if the source is a photo with a face; otherwise not measured"),
    Statistic("audio_only", "0/1", "probe", "with voice.find: the file has audio, and no pictures"),
    Statistic("damaged", "0/1", "probe", "with video.salvage: the frames are missing, or cannot be decoded exactly"),
    Statistic("width_px", "px", "probe", "displayed width of the source"),
    Statistic("height_px", "px", "probe", "displayed height of the source"),
    Statistic("source_fps", "1/s", "probe", "median frame rate of the source"),
    Statistic("duration_s", "s", "probe", "time from the clip's first to its last frame"),
    Statistic("analysis_fps", "1/s", "probe", "frame rate at which the clip is analysed"),
    Statistic(
        "repeated_share",
        "share",
        "probe",
        "share of sampled frames that repeat the previous one; with quality.repeat_fps, of a window's frames at that rate",
    ),
    Statistic("combed_share", "share", "probe", "with video.decomb: share of frames that were combed, or flagged so"),
    Statistic("slowed_by", "ratio", "probe", "with video.vet: tagged rate of capture over the frame rate, or 1"),
    Statistic("sped_up_by", "ratio", "probe", "with video.vet: frame rate over the tagged rate of capture, or 1"),
    Statistic("stereo_3d", "0/1", "probe", "with video.vet: the file's tags say that it shows two views"),
    Statistic("declared_generated", "0/1", "probe", "with video.vet: the file says that it is generated; not verified"),
    Statistic("sideways", "0/1", "census", "with video.vet: the shot's faces lie on their side or are upside down"),
    Statistic("swapped_colours", "0/1", "census", "with video.vet: the shot's largest face has red and blue swapped"),
    Statistic("bars_share", "share", "census", "share of the frame that constant bars at its edges fill"),
    Statistic("inset", "0..1", "census", "visible part of the faintest edge of an inset picture around the face"),
    Statistic(
        "face_run_s",
        "s",
        "census",
        "longest time that the main face can have been in the picture; single missed census frames are bridged",
    ),
    Statistic(
        "contested_share", "share", "census", "share of census frames with a second face large enough to be a character"
    ),
    Statistic(
        "contested_run",
        "frames",
        "census",
        "longest run of census frames with a second face large enough to be a character",
    ),
    Statistic(
        "clear_run_s",
        "s",
        "census",
        "longest time without a second character; the whole clip if that character is tolerated",
    ),
    Statistic("background_faces", "faces", "census", "largest number of other faces in one census frame, of any size"),
    Statistic("people", "faces", "census", "largest number of characters that the shot shows at once"),
    Statistic("posters", "faces", "census", "number of second faces that are pictures, because they do not move"),
    Statistic("mirrors", "faces", "census", "number of second faces that are mirror images of the main one"),
    Statistic(
        "face_height_px", "px", "census", "median height of the main face from forehead to chin, in px of the source"
    ),
    Statistic(
        "face_frame_share",
        "share",
        "census",
        "median height of the main face as a share of the picture's height, without the source's bars",
    ),
    Statistic("photo_distance", "score", "census", "with --person: distance of the face from the nearest photo"),
    Statistic("cuts", "cuts", "track", "number of cuts in the clip"),
    Statistic("dissolves", "dissolves", "track", "number of stretches in which one picture fades into another"),
    Statistic(
        "leaps",
        "frames",
        "track",
        "number of frames in which pose, expression or head shape changes faster than a face can, and the picture with it",
    ),
    Statistic("found_share", "share", "track", "share of analysed frames in which the main face was followed"),
    Statistic("track_run_s", "s", "track", "longest time for which the main face was followed, across cuts"),
    Statistic("shot_run_s", "s", "track", "longest time for which the main face was followed within one shot"),
    Statistic(
        "single_run_s",
        "s",
        "track",
        "longest time for which the main face was followed within one shot, without a second character",
    ),
    Statistic("ungraded", "0/1", "track", "the picture has neither black nor white, and the skin is pale"),
    Statistic("windows", "windows", "track", "number of candidate windows"),
    Statistic(
        "outside_share", "share", "window", "share of frames with more than 15 % of the face's box outside the picture"
    ),
    Statistic("poster_in_crop", "share", "window", "largest share of a head in a picture that the crop shows"),
    Statistic("mirror_in_crop", "share", "window", "largest share of a head in a mirror that the crop shows"),
    Statistic("other_in_crop", "share", "window", "largest share of another character's head that the crop shows"),
    Statistic("silhouette_share", "share", "window", "share of the crop that the boxes around other people cover"),
    Statistic("passer_share", "share", "window", "share of the crop that people who walk past cross"),
    Statistic("overlay_share", "share", "window", "share of the crop that captions, logos and other overlays cover"),
    Statistic("headroom", "faces", "window", "median room between the forehead and the top of the crop"),
    Statistic("off_centre", "share", "window", "p90 of the face's distance from the middle, over the crop's width"),
    Statistic("face_crop_share", "share", "window", "median height of the face as a share of the crop's height"),
    Statistic("frozen_share", "share", "window", "share of pictures that repeat the previous one"),
    Statistic("held_s", "s", "window", "length of the longest freeze of which it shows a part"),
    Statistic(
        "replayed_share", "share", "window", "share of frames that it shows again, or that follow a boomerang's turn"
    ),
    Statistic("clipped_share", "share", "window", "share of the skin with a colour at its limit; upper quartile"),
    Statistic("contrast", "share", "window", "how much darker shadows are than highlights, in face and picture"),
    Statistic("colour_jump", "share", "window", "largest sudden change in the ratio of two colours of the skin"),
    Statistic("sharpness", "levels²", "window", "median variance of the Laplacian of the face, scaled to 112 px"),
    Statistic("occluded_share", "share", "window", "share of frames in which something covers the face"),
    Statistic("no_audio", "0/1", "window", "with voice.find and sound.required: the video has no audio"),
    Statistic(
        "audio_gain_db", "dB", "window", "with voice.find: by how much the quiet speech of the shot is turned up"
    ),
    Statistic("audio_replaced", "0/1", "window", "with an audio file: it is read instead of the video's own audio"),
    Statistic(
        "audio_moved_ms", "ms", "window", "with sound.fix_sync: by how much the audio is delayed to match the lips"
    ),
    # The built-in measures declare their own statistics.
    *(
        Statistic(name, unit, "window", meaning)
        for measure in (Hands, SoundConfig, TextConfig)
        for name, (unit, meaning) in measure.statistics.items()
    ),
    Statistic("identity_shift_cm", "cm", "window", "difference in head shape between the two halves of the window"),
    Statistic(
        "shot_identity_shift_cm",
        "cm",
        "window",
        "difference in head shape between the two halves of the shot around the window",
    ),
    Statistic(
        "identity_similarity",
        "cosine",
        "window",
        "lowest similarity of the face in the window to its median over the shot",
    ),
    Statistic("yaw_range_deg", "deg", "window", "p95 - p5 of yaw", noise=1.38),
    Statistic("pitch_range_deg", "deg", "window", "p95 - p5 of pitch", noise=1.74),
    Statistic("roll_range_deg", "deg", "window", "p95 - p5 of roll", noise=0.93),
    Statistic("head_range_deg", "deg", "window", "the largest of the ranges of yaw, pitch and roll", noise=1.74),
    Statistic(
        "head_geodesic_range_deg", "deg", "window", "twice the p95 of the angle to the mean rotation", noise=2.55
    ),
    Statistic("mouth_aspect_range", "ratio", "window", "p95 - p5 of the inner lips' aspect ratio", noise=0.045),
    Statistic("lip_gap_range_cm", "cm", "window", "p95 - p5 of the inner lip gap in canonical space", noise=0.19),
    Statistic("jaw_open_range", "0..1", "window", "p95 - p5 of the jawOpen blendshape", noise=0.102),
    Statistic("expression_activity", "0..1", "window", "mean deviation of 51 blendshapes over time", noise=0.014),
    Statistic(
        "expression_strength",
        "score",
        "window",
        "in a build, or with motion.min_expression_strength: mean length of weighted blendshapes, without blinks and gaze",
    ),
    Statistic("yaw_p95_deg", "deg", "window", "p95 of |yaw|", noise=1.64),
    Statistic("yaw_p10_deg", "deg", "window", "with motion.max_held_yaw_deg: p10 of |yaw|"),
    Statistic("pitch_median_deg", "deg", "window", "median pitch", noise=0.80),
    Statistic("pitch_p95_deg", "deg", "window", "p95 of |pitch - median|", noise=1.05),
    Statistic("roll_p95_deg", "deg", "window", "p95 of |roll|", noise=0.47),
    Statistic(
        "pose_p95",
        "ratio",
        "window",
        "p95 of each frame's largest pose angle as a multiple of its default limit, with pitch from its median",
        noise=0.036,
    ),
    Statistic("speed_p95_deg_s", "deg/s", "window", "p95 of the head's angular speed", noise=20.5),
    Statistic(
        "motion_score", "0..3", "window", "motion of head, mouth and expression, each capped at 1, added up", noise=0.26
    ),
    Statistic("upscale", "ratio", "window", "output px per source px"),
    Statistic("pad_share", "share", "window", "share of the output's width that black bars fill"),
    Statistic("flow_mean_px", "px", "flow", "mean optical flow between the sample's frames"),
    Statistic("flow_p995_px", "px", "flow", "p99.5 of the foreground flow, which sets the scale of the loss mask"),
)
STATISTICS: dict[str, Statistic] = {statistic.name: statistic for statistic in _TABLE}
"""The built-in statistics, by name."""


def own_statistics(config: "CurationConfig | None") -> list[Statistic]:
    """Return the statistics of the measures that were added to ``config``, named as their ledger columns."""
    from faceloom.curation.config import declarations

    return [
        Statistic(declared.column_name(name), unit, "window", meaning)
        for declared in declarations(config)
        for name, (unit, meaning) in declared.statistics.items()
    ]


def list_statistics(config: "CurationConfig | None") -> dict[str, Statistic]:
    """Return the built-in statistics and those of the measures that were added to ``config``, by name."""
    return STATISTICS | {statistic.name: statistic for statistic in own_statistics(config)}


def own_texts(config: "CurationConfig | None") -> dict[str, str]:
    """Return the meaning of each text column of the measures that were added to ``config``, by column name."""
    from faceloom.curation.config import declarations

    return {
        name: meaning for declared in declarations(config) for name, meaning in declared.text_column_meanings.items()
    }
