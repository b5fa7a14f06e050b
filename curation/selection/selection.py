"""The result of selection for one video: the windows that become samples, or the rule that rejected the video."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.measures import UnmeasuredSpan
from faceloom.shards.side_tables.signatures import Signature, SignedFaceTrack


@dataclass(frozen=True)
class ChosenWindow:
    """A window that becomes a sample.

    Attributes:
        clip: The manifest entry that the sample's ledger row describes.
        window: The window, with all statistics of that row.
        signature: The face track's fingerprint for finding duplicate footage.
        track: The id of the face track's first sample.
        guessed_measures: The names of the measures whose result was only guessed. This never happens when the footage
            is available.
    """

    clip: Clip
    face_track: AnalysedFaceTrack
    window: Candidate
    signature: Signature | None
    track: str | None = None
    guessed_measures: frozenset[str] = frozenset()


@dataclass(frozen=True)
class WindowSelection:
    """The windows that were chosen from a video, or the reason why there are none.

    Attributes:
        statistics: The statistics of the video's own ledger row.
        rejected: The rule that rejected the video, if no window was chosen.
        face_track: The face track from which these statistics come, if any.
        window: The window from which these statistics come, if any.
        chosen: The windows that become samples.
        unmeasured_spans: The time spans for which a measure's result was only guessed.
    """

    statistics: Mapping[str, float] = field(default_factory=dict)
    rejected: Rejected | None = None
    face_track: AnalysedFaceTrack | None = None
    window: Candidate | None = None
    chosen: Sequence[ChosenWindow] = ()
    stretches: list[Stretch] | None = None
    """The outcome of every time span of the video, or None if the selection did not get that far."""
    may_show_several: bool = False
    """Whether the video may show several people, side by side or in turn."""
    unmeasured_spans: Sequence[UnmeasuredSpan] = ()
    tried_trims: Mapping[str, str | None] = field(default_factory=dict)
    """For the id of each trim that a reviewer made by hand, the reason why it was refused, or None if it was applied."""
    signed_tracks: Sequence[SignedFaceTrack] = ()
    """The signatures of all tracked faces, whether or not a window of theirs was chosen."""


def narrow_clip_to_window(clip: Clip, window: Candidate, sampling: Sampling, zero_s: float) -> Clip:
    """Return a copy of ``clip`` whose time span is that of ``window``.

    Args:
        sampling: The analysed frames that the window's indices refer to.
        zero_s: The timestamp of the source's first frame, from which a video's times are counted.
    """
    times_s = sampling.times_s - zero_s
    t0_s = round(float(times_s[window.start]), 6)
    last_s = float(times_s[window.stop - 1])
    return replace(clip, t0_s=t0_s, t1_s=round(last_s + 1 / sampling.fps, 6))
