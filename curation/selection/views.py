"""Present the windows of a tracked face in the form that measures take.

A *window* is a range of analysed frames that can become a sample, and a *measure* is a plug-in that scores it. All
windows of a shot share one :class:`Shot`, in which measures can cache their work.
"""

from collections.abc import Callable

from faceloom.curation.analysis.followed import FollowedClip
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.curation.selection.candidates import Candidate
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import Probe

VoiceSourceResolver = Callable[[Probe, float, float], VoiceSource]
"""A function that finds the audio source of a shot's voice, from the probed file and the shot's start and duration in
seconds.
"""


class ShotViews:
    """Creates and caches the :class:`Shot` objects of one tracked face.

    Args:
        probed: The metadata of the source file.
        max_gap: For how many frames the face may be lost without ending a shot.
        hear: Finds the audio source of a shot's voice. Without it, the video's audio is read unchanged.
    """

    def __init__(
        self, clip: FollowedClip, probed: Probe, max_gap: int, hear: VoiceSourceResolver | None = None
    ) -> None:
        self._clip = clip
        self._probed = probed
        self._hear = hear
        self._spans = clip.shots(max_gap)
        self._shots_by_start: dict[int, Shot] = {}

    def locate_window(self, window: Candidate) -> tuple[Shot, int]:
        """Return the shot that contains ``window``, and the index of the window's first frame within that shot."""
        shot_start, shot_stop = next((a, b) for a, b in self._spans if a <= window.start and window.stop <= b)
        if shot_start not in self._shots_by_start:
            clip = self._clip
            frames = slice(shot_start, shot_stop)
            times_s = clip.sampling.times_s[frames]
            record = clip.track.record.frames(frames)
            start_s = float(times_s[0])
            duration_s = float(times_s[-1] - times_s[0]) + 1 / clip.sampling.fps
            hearing = VoiceSource() if self._hear is None else self._hear(self._probed, start_s, duration_s)

            panel = clip.census.panel

            # `panel` is the face's rectangle in a split screen, and `is_alone` tells the measures that it shows no
            # other face. `skin` holds the colours at fixed points of the face in each frame.
            self._shots_by_start[shot_start] = Shot(
                self._probed,
                times_s,
                clip.sampling.fps,
                record,
                clip.canonical,
                hearing=hearing,
                skin=clip.track.skin[frames],
                panel=panel,
                is_alone=bool(panel) and clip.is_alone,
            )
        return self._shots_by_start[shot_start], window.start - shot_start

    def get_source_window(self, window: Candidate, reader: FrameReader) -> SourceWindow:
        """Return the object through which measures read the frames, landmarks and audio of ``window``."""
        indices = self._clip.sampling.indices[window.start : window.stop]
        return SourceWindow(*self.locate_window(window), reader, indices, window.record, window.crop)
