"""The released interface for curating one clip, implemented on top of :class:`ClipPipeline`.

:func:`examine` analyses a clip and selects its *windows*, the ranges of frames that become training samples.
:func:`make_draft` then encodes a window as a *draft*, a sample that still lacks optical flow and face tokens. A *rule*
is a filter, and a *lane* is one face tracked through one shot.

The released interface assumes one lane and one reader per clip. Today's pipeline may divide a clip into several *parts*
(runs of frames of one size, each with its own metadata in ``probed``), and may choose windows from several lanes. The
public fields here describe the lane of the clip's own result, and private fields keep the lane of each window.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from faceloom.audit.evidence import Trace as Trace
from faceloom.curation._analyse.lanes import AnalysedLane
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.tools import FaceTools as FaceTools
from faceloom.curation._clock import StepClock
from faceloom.curation._cut.drafts import Draft, cut_draft
from faceloom.curation._pipeline.clip import ClipPipeline
from faceloom.curation._select.candidates import Candidate
from faceloom.curation._select.selection import ChosenWindow, narrow_clip_to_window
from faceloom.curation._stretches import Stretch
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage.video import FrameReader, Probe, probe
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.hands import _sample_frame_indices
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards._side_tables.signatures import Signature


@dataclass
class Findings:
    """What is known about a clip. :func:`examine` fills it in, so the statistics that were measured before an error
    remain.

    Attributes:
        decoder: The library that decoded the clip.
        leap_marks: The values of the jumps between frames that would decide the shot boundaries under other thresholds.
        text_boxes: x0, y0, x1, y1 of each line of text in the window, as fractions of the source frame. It is None if
            text was not searched for.
        rejected: The rule that rejected the clip, if any.
        passed: The clip's chosen windows, if it has any.
    """

    statistics: dict[str, float]
    decoder: str | None = None
    leap_marks: list[float] | None = None
    text_boxes: list[float] | None = None
    rejected: Rejected | None = None
    passed: "Passed | None" = None
    signature: Signature | None = None
    """The fingerprint for finding duplicates. It is set only for a clip that passed, and only if ``stretches`` is None."""
    texts: Mapping[str, str] = field(default_factory=dict)
    """The text results of the measures (plug-ins that score windows), by column name."""
    stretches: list[Stretch] | None = None
    """The outcome of each time span of the clip, if every second of it was tried."""
    several: bool = False
    """Whether the clip may show several people, side by side or in turn."""


@dataclass(frozen=True)
class Passed:
    """A clip that has passed the rules and is open for reading.

    Attributes:
        probed: The metadata of the source file.
        sampling: The analysed frames and their times.
        windows: The windows that become samples: the best first, or in chronological order if every second of the clip
            was tried.
    """

    reader: FrameReader
    probed: Probe
    sampling: Sampling
    windows: list[Candidate]
    _parts: Sequence[ChosenWindow] = ()
    """The pipeline's result for each of ``windows``, with its own clip and lane. It is empty if the caller made this
    object.
    """
    _lane: AnalysedLane | None = None
    """The lane that ``reader``, ``probed`` and ``sampling`` belong to, or None if the caller made this object."""

    def clip_of(self, clip: Clip, number: int) -> Clip:
        """Return the clip under which the window with the index ``number`` is recorded.

        That is ``clip`` itself for the first window, and otherwise a copy with the window's time span.
        """
        if number == 0:
            return clip

        # Without the pipeline's result, compute the time span. `pts_s[0]` is the time of the file's first frame.
        if not self._parts:
            return narrow_clip_to_window(clip, self.windows[number], self.sampling, self.probed.pts_s[0])
        window_clip = self._parts[number].clip
        return replace(clip, t0_s=window_clip.t0_s, t1_s=window_clip.t1_s, box=window_clip.box)


def examine(
    clip: Clip,
    tools: FaceTools,
    config: CurationConfig,
    findings: Findings,
    clock: StepClock,
    all_statistics: bool = False,
    probed: Probe | None = None,
    path: str | None = None,
    trace: Trace | None = None,
) -> None:
    """Curate ``clip``, and record the result in ``findings``.

    This sets ``findings.rejected`` to the first rule that the clip fails, or else ``findings.passed``. The errors of
    :class:`ClipPipeline` propagate.

    Args:
        clock: Records how long each step takes.
        all_statistics: Keep computing statistics after a rule has failed.
        probed: The metadata of the clip's file, if it has already been read.
        path: Where to read the file, if not at ``clip.path``.
        trace: Receives intermediate results, for inspection.
    """
    pipeline = ClipPipeline(clip, tools, config, clock)
    try:
        with clock.step("probe"):
            probed = probed or probe(path or clip.path)
        pipeline.select_windows(probed, all_statistics)
    finally:
        # Copy what is known even after an error. `selection.window` and `selection.lane` are those from which the
        # clip's statistics come, and may belong to a rejected clip.
        selection = pipeline.selection
        findings.statistics |= selection.statistics
        findings.decoder = pipeline.decoder
        findings.leap_marks = selection.leap_marks
        findings.rejected = selection.rejected
        if selection.window is not None:
            findings.text_boxes = selection.window.text_boxes
            findings.texts = selection.window.texts

    lane = selection.lane
    findings.stretches = selection.stretches
    assert lane is not None
    reader = pipeline.get_reader(lane.part.probed)

    # The census is the sparse face detection in the lane's shot, and `followed` is the tracked face.
    if trace is not None:
        trace.reader = reader
        trace.sampling = lane.sampling
        trace.census = lane.census
        trace.followed = lane.followed
        trace.window = selection.window
    if selection.chosen:
        windows = [chosen.window for chosen in selection.chosen]
        findings.passed = Passed(reader, lane.part.probed, lane.sampling, windows, selection.chosen, lane)
        findings.signature = selection.chosen[0].signature if selection.stretches is None else None
        findings.several = selection.several


def hand_looks(window: Candidate, sampling: Sampling) -> np.ndarray:
    """Return the indices, among the clip's analysed frames, of the frames of ``window`` that are searched for hands."""
    return _sample_frame_indices(window.start, window.stop, sampling.fps)


def make_draft(
    clip: Clip, window: Candidate, passed: Passed, tools: FaceTools, config: CurationConfig, clock: StepClock
) -> Draft:
    """Encode one window as a draft, a sample that still lacks optical flow and face tokens. Decoding errors propagate.

    Args:
        clip: The clip under which the window is recorded; see :meth:`Passed.clip_of`.
        window: One of ``passed.windows``.
    """
    # The window may come from another lane than the one that `passed` describes, and from another part, which needs its
    # own reader.
    lane = next((chosen.lane for chosen in passed._parts if chosen.window is window), passed._lane)
    probed, sampling = (lane.part.probed, lane.sampling) if lane else (passed.probed, passed.sampling)
    reader = passed.reader if probed is passed.probed else FrameReader(probed)

    # `tools.smirk` is the optional network that fits a 3D head model. `panel` is the person's rectangle in a split
    # screen, or None.
    return cut_draft(clip, window, reader, probed, sampling, tools.smirk, config, clock, lane.panel if lane else None)
