"""Plain words for times, and for what became of them."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from faceloom.curation._stretches import LEFTOVER, LIMIT
from faceloom.curation._time.table import NOT_CHOSEN, REMOVED
from faceloom.curation.config import CurationConfig, declarations
from faceloom.curation.rules.reasons import in_words
from faceloom.shards._format.photos import is_photo
from faceloom.shards._format.tracks import TAKEN_DOWN, TO_RECOMPUTE

LABELS = {
    LEFTOVER: "too short for another sample",
    LIMIT: "over your limit on samples",
    NOT_CHOSEN: "outside the chosen windows",
    REMOVED: "left out of this dataset",
    TAKEN_DOWN: "taken down",
    TO_RECOMPUTE: "to be curated again",
    "duplicate": "copy of another file",
    "photo": "a photo, only for stills",
    "audio_only": "audio file without pictures",
    "damaged": "damaged or missing in the file",
    "stereo_3d": "3D video",
    "slow_motion": "slow motion",
    "time_lapse": "time-lapse",
    "sideways": "on its side or upside down",
    "swapped_colours": "red and blue swapped",
    "too_short": "clip too short",
    "too_few_frames": "frame rate too low",
    "crowd": "too many people",
    "no_face": "no face",
    "second_face": "a second face",
    "inset": "face in an inset picture",
    "face_too_small": "face too small",
    "face_too_small_in_window": "face too small for the crop",
    "face_too_large": "face too close",
    "other_person": "not the person in the photos",
    "face_lost": "face turned away, hidden or gone",
    "shot_too_short": "shot too short",
    "second_face_in_shot": "not alone for long enough",
    "no_window": "face lost too often",
    "face_outside": "face partly out of the picture",
    "poster": "motionless face, as on a poster",
    "mirror": "mirror image",
    "other_face": "another person in every crop",
    "other_body": "another person's body in the crop",
    "frozen": "still picture",
    "held": "picture freezes",
    "replayed": "loop or boomerang",
    "overexposed": "overexposed face",
    "washed_out": "too little contrast",
    "colour_jump": "jump of colour",
    "blurred": "blurred face",
    "passer": "somebody walks past",
    "overlay": "caption or logo in every crop",
    "head_cut_off": "head cut off",
    "off_centre": "person at the edge",
    "identity": "person changes",
    "identity_in_shot": "person changes within the shot",
    "identity_looks": "face does not look the same throughout",
    "yaw": "head turned to the side",
    "profile": "head stays turned away",
    "pitch_median": "head held up or down",
    "pitch": "head nods too far",
    "roll": "head tilted",
    "pose": "head turned and tilted",
    "occluded": "face covered",
    "speed": "head moves too fast",
    "motion": "too little motion",
    "upscale": "resolution too low",
    "padding": "black bars too wide",
    "no_audio": "video without audio",
    "no_speech": "too little speech",
    "still_lips": "speech with still lips",
    "voice": "voice does not match the lips",
    "out_of_sync": "audio out of sync",
    "company_people_behind": "people in the background",
    "speaker_overlap": "two people speak at once",
    "speaker_listens": "somebody else speaks",
    "cover_on_face": "mouth or eyes covered",
    "picture_dark": "too dark",
    "picture_blocky": "face spoilt by compression",
    "picture_enlarged": "enlarged from a low resolution",
    "picture_soft": "face blurred or enlarged",
    "hand": "hand in front of the face",
    "text": "text in the crop",
    "face_text": "text on the face",
}
_UNUSED = {
    LEFTOVER: "breaks no rule, but is too short for another sample",
    LIMIT: "passes, but window.most or window.per_minute allows no more samples",
    NOT_CHOSEN: "only the best windows of this clip were taken; window.tile=true tries every second",
    REMOVED: "has no sample in this dataset, which was made from another one",
    TAKEN_DOWN: "this person was taken down",
    TO_RECOMPUTE: "the thresholds were changed, so its clip must be curated again",
}
_LAST_FRAME_S = 0.25
"""A stretch is longer than the shot in it by its last frame, which is shown for less than this."""


def label(outcome: str, rule: str | None, config: CurationConfig | None = None) -> str:
    """A few words for the time with this ``outcome`` by this ``rule`` or error.

    A user's own rule keeps its name, unless ``config`` has its measure: then ``light_too_dark`` is "too dark (light)".
    """
    if outcome == "failed":
        return "could not be processed"
    if outcome == "unknown":
        return "to be curated again"
    for declared in declarations(config):
        for limit in declared.limits:
            if declared.column(limit.rule) == rule and rule not in LABELS:
                return f"{limit.rule.replace('_', ' ')} ({declared.name})"
    return LABELS.get(rule, rule) if rule else outcome


def reason(stretch: Mapping[str, Any], config: CurationConfig | None) -> str:
    """What became of a ``stretch``, with the value that was measured."""
    outcome, rule = stretch["outcome"], stretch["rule"]
    if outcome == "rejected" and stretch["value"] is not None:
        with suppress(KeyError):  # a rule of another version
            return _of_length(stretch) or in_words(rule, stretch["value"], stretch["threshold"], config)
    return _UNUSED.get(rule, rule) if outcome == "unused" else label(outcome, rule)


def _of_length(stretch: Mapping[str, Any]) -> str | None:
    """The reason of a stretch that is lost in pieces too short for a sample. Its value is that of only one piece."""
    rule, value, least_s = stretch["rule"], stretch["value"], stretch["threshold"]
    has_person = stretch["face"] is not None
    if rule in ("face_lost", "no_face") and has_person:
        return f"the person turns away, is hidden or leaves; a sample needs the face for {least_s:.1f} s in a row"
    if rule == "shot_too_short" and (has_person or stretch["lane"] is None):
        if value == 0 or stretch["t1_s"] - stretch["t0_s"] > value + _LAST_FRAME_S:
            return f"cuts or transitions follow each other; a sample needs a shot of {least_s:.1f} s"
        if not has_person:  # nobody has looked for a face in it
            return f"the shot lasts only {stretch['t1_s'] - stretch['t0_s']:.1f} s, too short for a sample"
    return None


def amount(seconds: float, whole_s: float) -> str:
    """``seconds`` in the unit that suits ``whole_s``, so that its parts can be compared; unless they would vanish there."""
    if whole_s >= 3 * 3600 and seconds >= 360:
        return f"{seconds / 3600:,.2f} h"
    return f"{seconds / 60:,.1f} min" if whole_s >= 180 and seconds >= 60 else f"{seconds:.1f} s"


def clock(time_s: float) -> str:
    """A time in a video, as players show it: ``1:02.5`` or ``1:00:02.5``."""
    minutes, tenths = divmod(round(time_s * 10), 600)
    hours = f"{minutes // 60}:{minutes % 60:02}" if minutes >= 60 else str(minutes)
    return f"{hours}:{tenths / 10:04.1f}"


def name_moment(source_key: str, time_s: float) -> str:
    """``talk.mp4 at 1:02.5``, or only the name of a photo."""
    return source_key if is_photo(source_key) else f"{source_key} at {clock(time_s)}"
