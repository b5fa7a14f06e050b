"""Compares the verdicts on one video with its labels."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from bench.verdicts.labelling import Video
from faceloom.landmarks.runs import find_runs

_STEP_S = 0.02
_SHORTEST_S = 3.0
_SLACK_S = 0.25  # spans were labelled from two frames a second
_EDGE_S = 0.1  # a clip's span ends up to one analysed frame after its last picture
_BOX_SLACK = 0.02
_RIM = 0.05  # of the crop's width and height
_BRIEF_S = 1.0
_BY_DEGREE = frozenset({"small", "turned", "covered", "cut off", "other people", "poor picture"})
_SHORT = "short"
_RULES_OF = {
    _SHORT: "too_short shot_too_short",
    "transition": "shot_too_short face_lost no_face blurred picture_soft picture_dark identity identity_in_shot",
    "no face": "no_face face_lost no_window poster",
    "small": "picture_enlarged face_too_small face_too_small_in_window upscale no_face",
    "turned": "yaw profile pitch pitch_median roll sideways pose speed face_lost no_face no_window",
    "covered": "cover_on_face occluded hand face_lost no_face no_window face_text",
    "cut off": "face_outside head_cut_off off_centre face_too_large padding face_lost",
    "other people": "crowd second_face second_face_in_shot other_face other_body passer poster mirror company_people_behind",
    "overlay": "overlay inset text face_text",
    "poor picture": "backlight_dark picture_dark picture_blocky picture_enlarged picture_soft blurred upscale damaged "
    "stereo_3d swapped_colours overexposed washed_out colour_jump",
    "still": "slow_motion time_lapse frozen held replayed motion too_few_frames poster",
}
"""For each fault, the rules that give a true reason."""


class Delivered(NamedTuple):
    """A clip, whose ``crop`` is x0, y0, x1, y1 in shares of the frame. The review sorts by its ``doubt``."""

    t0_s: float
    t1_s: float
    crop: tuple[float, float, float, float] = (0, 0, 1, 1)
    doubt: float = 0.0


class Lost(NamedTuple):
    """A stretch without a clip. Unless it is ``rejected``, it claims no fault."""

    t0_s: float
    t1_s: float
    rule: str
    rejected: bool = True


@dataclass
class Verdicts:
    """What a program has made of one video."""

    clips: list[Delivered] = field(default_factory=list)
    lost: list[Lost] = field(default_factory=list)
    cuts_s: list[float] = field(default_factory=list)


@dataclass
class Score:
    """Each share is NaN if the video has nothing to count for it."""

    clips: int
    plain: int
    """The clips with a plain fault; ``marginal`` ones have only others. ``unsure`` ones are not among ``clips``."""
    marginal: int
    unsure: int
    fit_s: float
    fit: float
    delivered: float
    true_reasons: float
    rejected_s: float
    faults: Counter[tuple[str, bool]]
    """The clips with each fault, by whether it is plain."""
    gains_s: Counter[str]
    """By rule, the seconds that it rightly keeps out; ``costs_s`` has the usable seconds that it loses."""
    costs_s: Counter[str]
    usable_s: float
    false_cuts: int
    jump_cuts: int
    found_jump_cuts: int
    doubts: list[tuple[float, bool]]
    """For each clip, its doubt and whether it has a fault."""


def score(video: Video, verdicts: Verdicts) -> Score:
    """A second that one person's clip has is not lost. If several rules lose it, they share it, and one true reason does."""
    line = _Timeline(video)
    judged = [(clip, found) for clip in verdicts.clips if (found := line.find_faults(clip)) is not None]
    faults = [found for _, found in judged]
    kept = line.cover(verdicts.clips)
    counted = ~kept & ~line.has("unsure")
    rules = sorted({each.rule for each in verdicts.lost})
    by_rule = {rule: line.cover(each for each in verdicts.lost if each.rule == rule) & counted for rule in rules}
    share_s, is_true = _STEP_S / np.maximum(1, sum(by_rule.values())), line.cover(())
    for rule, lost in by_rule.items():
        is_true |= lost & line.justify(rule)
    found_s = np.sort(verdicts.cuts_s)
    apart_s = found_s[np.diff(found_s, prepend=-np.inf) > _SLACK_S]  # a transition is many cuts
    inner = line.wanted & ~_widen(~line.wanted) & ~line.at_cuts
    jumps_s = [at for at in video.jump_cuts if line.has("usable")[line.locate(at)]]
    rejected = line.cover(each for each in verdicts.lost if each.rejected) & counted
    return Score(
        clips=len(faults),
        plain=sum(any(found.values()) for found in faults),
        marginal=sum(not any(found.values()) for found in faults if found),
        unsure=len(verdicts.clips) - len(judged),
        fit_s=sum(clip.t1_s - clip.t0_s for clip, found in judged if not found),
        fit=_average([not found for found in faults]),
        delivered=_average(kept[line.wanted]),
        true_reasons=_average(is_true[rejected]),
        rejected_s=rejected.sum() * _STEP_S,
        faults=Counter(fault for found in faults for fault in found.items()),
        gains_s=Counter({rule: (share_s * (lost & ~line.wanted)).sum() for rule, lost in by_rule.items()}),
        costs_s=Counter({rule: (share_s * (lost & line.wanted)).sum() for rule, lost in by_rule.items()}),
        usable_s=line.wanted.sum() * _STEP_S,
        false_cuts=sum(inner[line.locate(at)] for at in apart_s),
        jump_cuts=len(jumps_s),
        found_jump_cuts=sum((np.abs(found_s - at) <= _SLACK_S).any() for at in jumps_s),
        doubts=[(clip.doubt, bool(found)) for clip, found in judged],
    )


class _Timeline:
    """The labels as flags in steps of 20 ms. ``wanted`` is usable for 3 s or more without a cut."""

    def __init__(self, video: Video) -> None:
        self._video, self._times_s = video, np.arange(_STEP_S / 2, video.spans[-1].t1_s, _STEP_S)
        self.cuts_s = sorted(video.cuts + video.jump_cuts)
        self.at_cuts = self.cover((at - _SLACK_S, at + _SLACK_S) for at in self.cuts_s)
        self.wanted = self._keep_long(self.has("usable"))

    def locate(self, time_s: float) -> int:
        return min(int(self._times_s.searchsorted(time_s)), len(self._times_s) - 1)

    def cover(self, spans: Iterable[tuple]) -> np.ndarray:
        covered = np.zeros(len(self._times_s), bool)
        for span in spans:
            covered[slice(*self._times_s.searchsorted(span[:2]))] = True
        return covered

    def has(self, word: str) -> np.ndarray:
        if word == _SHORT:
            return ~self._keep_long(~self.has("transition"))
        return self.cover(span for span in self._video.spans if word in span.words)

    def justify(self, rule: str) -> np.ndarray:
        """Where ``rule`` is a true reason: at its faults, and in usable rests that these leave too short."""
        near = self.at_cuts & (rule in _RULES_OF[_SHORT].split())
        for fault, rules in _RULES_OF.items():
            if rule in rules.split():
                near |= _widen(self.has(fault))
        for start, stop in find_runs(self.has("usable") & ~self.wanted):
            near[start:stop] |= near[start:stop].any()
        return near

    def find_faults(self, clip: Delivered) -> dict[str, bool] | None:
        """Each fault, and whether it is plain. None if the labels are unsure of a clip that has no other fault."""
        inside = self.cover([clip])

        def shows(flags: np.ndarray, over_s: float = _SLACK_S) -> bool:
            return bool((flags & inside).sum() * _STEP_S > over_s)

        lasts = shows(self.cover(span for span in self._video.spans if span.words & _BY_DEGREE), _BRIEF_S)
        found = {
            fault: lasts or fault not in _BY_DEGREE for fault in _RULES_OF.keys() - {_SHORT} if shows(self.has(fault))
        }
        if any(clip.t0_s + _EDGE_S < at < clip.t1_s - _EDGE_S for at in self.cuts_s):
            found["cut"] = True
        overlays = [each for each in self._video.overlays if _overlaps(each[2:], clip.crop)]
        if shows(self.cover(overlays)):
            found.setdefault(
                "overlay", shows(self.cover(each for each in overlays if _passes_rim(each[2:], clip.crop)))
            )
        return None if not found and shows(self.has("unsure")) else found

    def _keep_long(self, flags: np.ndarray) -> np.ndarray:
        long = np.zeros_like(flags)
        for shot in pairwise([0, *self.cuts_s, np.inf]):
            for start, stop in find_runs(flags & self.cover([shot])):
                long[start:stop] = stop - start >= round(_SHORTEST_S / _STEP_S)
        return long


def _widen(flags: np.ndarray) -> np.ndarray:
    reach = round(_SLACK_S / _STEP_S)
    return np.convolve(flags, np.ones(2 * reach + 1))[reach:-reach] > 0


def _overlaps(box: tuple[float, ...], crop: tuple[float, ...]) -> bool:
    shared = np.minimum(box[2:], crop[2:]) - np.maximum(box[:2], crop[:2])
    return (shared > np.minimum(_BOX_SLACK, np.subtract(box[2:], box[:2]) / 2)).all()


def _passes_rim(box: tuple[float, ...], crop: tuple[float, ...]) -> bool:
    rim = _RIM * np.subtract(crop[2:], crop[:2])
    return bool((box[2:] > crop[:2] + rim).all() and (box[:2] < crop[2:] - rim).all())


def _average(flags: np.ndarray | list[bool]) -> float:
    return float(np.mean(flags)) if len(flags) else np.nan
