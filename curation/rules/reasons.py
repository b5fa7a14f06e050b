"""Why a rule rejected a clip, as a sentence with units: for people who do not know the table of rules."""

from collections.abc import Iterator, Mapping, Sequence

from faceloom.curation.config import CurationConfig, built_in, declarations
from faceloom.curation.measure.base import Limit
from faceloom.curation.rules.table import rules_under

_SHOWN_UNITS = {"share": "%", "deg": "°", "score": "", "0..1": "", "ratio": ""}


def _words_of(
    limits: Sequence[Limit], statistics: Mapping[str, tuple[str, str]], prefix: str = ""
) -> Iterator[tuple[str, tuple[str, str]]]:
    for limit in limits:
        unit, _ = statistics[limit.statistic]
        yield prefix + limit.rule, (limit.says or f"{prefix}{limit.statistic} is {{}}", _SHOWN_UNITS.get(unit, unit))


# The sentence and the unit of each rule's value. The unit "%" is for shares, whose values are 0 to 1.
_WORDS: dict[str, tuple[str, str]] = {
    "duplicate": ("an earlier clip has the same bytes", ""),
    "photo": ("is a photo, which can give a still but no clip", ""),
    "audio_only": ("is an audio file, without pictures", ""),
    "damaged": ("the file is damaged or cut off here; download or copy it again", ""),
    "stereo_3d": ("is tagged as 3D, with two views; save one of them at its true size", ""),
    "slow_motion": ("is tagged as slow motion, slowed down {} times", ""),
    "time_lapse": ("is tagged as a time-lapse, sped up {} times", ""),
    "too_short": ("lasts {}", "s"),
    "too_few_frames": ("the source is too slow: {} of the frames are repeats", "%"),
    "crowd": ("shows {} people at once", ""),
    "sideways": ("the face lies on its side or is upside down; turn the video upright", ""),
    "swapped_colours": ("red and blue are swapped, so the skin is blue; convert the video from BGR to RGB", ""),
    "no_face": ("the face is gone after {}", "s"),
    "second_face": ("shows a second face in {} of the frames", "%"),
    "inset": ("the face is in an inset picture, with {} of its faintest edge visible", "%"),
    "face_too_small": ("the face is {} high", "px"),
    "face_too_small_in_window": ("the face fills {} of the height of the tightest crop", "%"),
    "face_too_large": ("the face fills {} of the picture's height", "%"),
    "other_person": ("is somebody else: the distance from the nearest photo of --person is {}", ""),
    "face_lost": ("the face can be followed for {}", "s"),
    "shot_too_short": ("the face can be followed for {} without a cut", "s"),
    "second_face_in_shot": ("the face is alone in the picture for {} without a cut", "s"),
    "no_window": ("the face is lost too often for any window", ""),
    "face_outside": ("part of the face is outside the picture in {} of the frames", "%"),
    "poster": ("the crop shows {} of a face that does not move, as on a poster or screen", "%"),
    "mirror": ("the crop shows {} of the face's mirror image", "%"),
    "other_face": ("no crop leaves out the other people", ""),
    "other_body": ("other people cover {} of the crop", "%"),
    "frozen": ("the picture does not change in {} of the frames", "%"),
    "held": ("the picture freezes for {}", "s"),
    "replayed": ("frames come again, as in a loop or a boomerang", ""),
    "overexposed": ("the face is overexposed: {} of its skin is clipped", "%"),
    "washed_out": ("the picture is washed out: its contrast is {}", "%"),
    "colour_jump": ("the colour of the skin jumps by {}", "%"),
    "blurred": ("the face has a sharpness of {}", "levels²"),
    "passer": ("somebody walks through {} of the crop", "%"),
    "overlay": ("no crop leaves out the captions or logos, which cover {}", "%"),
    "head_cut_off": ("the head is cut off: the room above the forehead is {} of the face's height", "%"),
    "off_centre": ("the person is at the edge of every crop, {} of its width from the middle", "%"),
    "identity": ("the shape of the head changes by {}", "cm"),
    "identity_in_shot": ("the shape of the head changes by {} within the shot", "cm"),
    "identity_looks": ("the face's similarity to itself drops to {}", ""),
    "yaw": ("the head turns {} to the side", "°"),
    "profile": ("the head stays turned {} or more to the side", "°"),
    "pitch_median": ("the head is held {} up or down", "°"),
    "pitch": ("the head nods by {}", "°"),
    "roll": ("the head tilts {} to the side", "°"),
    "pose": ("the head's angles reach {} of their default limits", "%"),
    "occluded": ("something covers the face in {} of the frames", "%"),
    "speed": ("the head turns at {}", "°/s"),
    "motion": ("head, mouth and expression reach {} of the required motion", "%"),
    "upscale": ("a clean crop would be enlarged {} times", ""),
    "padding": ("black bars would fill {} of the width", "%"),
    "no_audio": ("the video has no audio", ""),
    **dict(row for each in built_in(CurationConfig()).values() for row in _words_of(each.limits, each.statistics)),
}
# Nobody says that something lasts for 0 s.
_OF_NO_TIME = {
    "too_short": "has only one frame",
    "no_face": "no face is found",
    "face_lost": "the face cannot be followed",
    "shot_too_short": "the face cannot be followed without a cut",
    "second_face_in_shot": "the face is not alone in the picture",
}


def in_words(rule: str, value: float, threshold: float, config: CurationConfig | None = None) -> str:
    """The reason in words: ``too_short, 2.367, 2.667`` → ``lasts 2.4 s (minimum 2.7 s)``.

    The rule of an added measure needs the ``config`` that has it.
    """
    if value == 0 and rule in _OF_NO_TIME:
        return _OF_NO_TIME[rule]
    if rule in _WORDS:
        config = None  # looking up its measures takes most of the time, and a page has 300 000 reasons
    own = (row for each in declarations(config) for row in _words_of(each.limits, each.statistics, each.column("")))
    words, unit = (_WORDS | dict(own))[rule]
    if "{}" not in words:
        return words
    shown, limit = _apart(value, threshold, unit)
    at_most = next(each.at_most for each in rules_under(config) if each.name == rule)
    return f"{words.replace('{}', shown)} ({'maximum' if at_most else 'minimum'} {limit})"


def _apart(value: float, threshold: float, unit: str) -> tuple[str, str]:
    """Both numbers with their unit, in as few decimals as possible.

    There are enough decimals to show the limit to within 2 %, and to tell the value from the limit and from 0.
    """
    scale, space = (100, " ") if unit == "%" else (1, "" if unit.startswith("°") or not unit else " ")
    value, threshold = value * scale, threshold * scale
    for decimals in range(16):
        shown, limit = f"{value:.{decimals}f}", f"{threshold:.{decimals}f}"
        vanishes = float(shown) == 0 and abs(value) >= 0.005
        if shown != limit and not vanishes and abs(float(limit) - threshold) <= 0.02 * abs(threshold):
            break
    return f"{shown}{space}{unit}", f"{limit}{space}{unit}"
