"""Shows the windows of a followed clip to measures, each within its shot."""

from collections.abc import Callable

from faceloom.curation._select.candidates import Candidate, FollowedClip
from faceloom.curation.footage._soundtrack.hearing import VoiceSource
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.measure.view import Shot, SourceWindow

VoiceSourceResolver = Callable[[Probe, float, float], VoiceSource]
"""Says how to hear a shot, from its file, its start and its length in seconds."""


class ShotViews:
    """The shots of ``clip``, which is of the file ``probed``."""

    def __init__(
        self, clip: FollowedClip, probed: Probe, max_gap: int, hear: VoiceSourceResolver | None = None
    ) -> None:
        self._clip = clip
        self._probed = probed
        self._hear = hear
        self._spans = clip.shots(max_gap)
        self._made: dict[int, Shot] = {}

    def locate_window(self, window: Candidate) -> tuple[Shot, int]:
        """The shot of ``window``, the same object for all its windows, and the frame of it at which the window begins."""
        first, end = next((a, b) for a, b in self._spans if a <= window.start and window.stop <= b)
        if first not in self._made:
            clip = self._clip
            part = slice(first, end)
            times_s = clip.sampling.times_s[part]
            record = clip.track.record.frames(part)
            span = float(times_s[0]), float(times_s[-1] - times_s[0]) + 1 / clip.sampling.fps
            hearing = VoiceSource() if self._hear is None else self._hear(self._probed, *span)
            panel = clip.census._panel if clip.census else None  # programs that only measure audio give none
            self._made[first] = Shot(
                self._probed,
                times_s,
                clip.sampling.fps,
                record,
                clip.canonical,
                _hearing=hearing,
                _skin=clip.track.skin[part],
                _panel=panel,
                _is_alone=bool(panel) and clip._is_alone,
            )
        return self._made[first], window.start - first

    def get_source_window(self, window: Candidate, reader: FrameReader) -> SourceWindow:
        """What measures see of ``window``."""
        indices = self._clip.sampling.indices[window.start : window.stop]
        return SourceWindow(*self.locate_window(window), reader, indices, window.record, window.crop)
