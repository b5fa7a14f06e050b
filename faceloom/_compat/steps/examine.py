"""The face pool's work as released versions offered it, by way of :class:`ClipPipeline`."""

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
    """What is known about a clip. It is filled step by step, so a failure leaves everything measured before it."""

    statistics: dict[str, float]
    decoder: str | None = None
    leap_marks: list[float] | None = None
    text_boxes: list[float] | None = None
    rejected: Rejected | None = None
    passed: "Passed | None" = None
    signature: Signature | None = None
    """Of a clip that passed."""
    texts: Mapping[str, str] = field(default_factory=dict)
    stretches: list[Stretch] | None = None
    """What became of each second, if every one was tried."""
    several: bool = False
    """Whether the clip may show several people, side by side or in turn."""


@dataclass(frozen=True)
class Passed:
    """A clip that broke no rule, open for reading, and those of its windows that become samples, the best first."""

    reader: FrameReader
    probed: Probe
    sampling: Sampling
    windows: list[Candidate]
    _parts: Sequence[ChosenWindow] = ()
    _lane: AnalysedLane | None = None

    def clip_of(self, clip: Clip, number: int) -> Clip:
        """The clip that window ``number`` is recorded as: ``clip`` for the first, else one with the window's span."""
        if number == 0:
            return clip
        if not self._parts:
            return narrow_clip_to_window(clip, self.windows[number], self.sampling, self.probed.pts_s[0])
        own = self._parts[number].clip
        return replace(clip, t0_s=own.t0_s, t1_s=own.t1_s, box=own.box)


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
    """Decide ``clip``: set ``findings.rejected`` to the first rule that it breaks, else ``findings.passed``.

    ``probed`` is the probe of the clip's file, if there is one already. ``path`` is where to read the file if not at
    ``clip.path``. ``trace`` is filled. Raises the errors of :class:`ClipPipeline`.
    """
    pipeline = ClipPipeline(clip, tools, config, clock)
    try:
        with clock.step("probe"):
            probed = probed or probe(path or clip.path)
        pipeline.select_windows(probed, all_statistics)
    finally:
        found = pipeline.selection
        findings.statistics |= found.statistics
        findings.decoder, findings.leap_marks, findings.rejected = pipeline.decoder, found.leap_marks, found.rejected
        if found.window is not None:
            findings.text_boxes, findings.texts = found.window.text_boxes, found.window.texts
    lane = found.lane
    findings.stretches = found.stretches
    assert lane is not None
    reader = pipeline.get_reader(lane.part.probed)
    if trace is not None:
        trace.reader, trace.sampling, trace.census = reader, lane.sampling, lane.census
        trace.followed, trace.window = lane.followed, found.window
    if found.chosen:
        windows = [each.window for each in found.chosen]
        findings.passed = Passed(reader, lane.part.probed, lane.sampling, windows, found.chosen, lane)
        findings.signature = found.chosen[0].signature if found.stretches is None else None
        findings.several = found.several


def hand_looks(window: Candidate, sampling: Sampling) -> np.ndarray:
    """The positions among the sampled frames where hands are looked for."""
    return _sample_frame_indices(window.start, window.stop, sampling.fps)


def make_draft(
    clip: Clip, window: Candidate, passed: Passed, tools: FaceTools, config: CurationConfig, clock: StepClock
) -> Draft:
    """The draft of one of the windows that ``passed``, which is recorded as ``clip``. Raises the errors of a decoder."""
    lane = next((each.lane for each in passed._parts if each.window is window), passed._lane)
    probed, sampling = (lane.part.probed, lane.sampling) if lane else (passed.probed, passed.sampling)
    reader = passed.reader if probed is passed.probed else FrameReader(probed)
    return cut_draft(clip, window, reader, probed, sampling, tools.smirk, config, clock, lane.panel if lane else None)
