"""Measures the audio of a followed clip by itself, outside a run."""

from faceloom.curation._select.candidates import Candidate, FollowedClip
from faceloom.curation._select.views import ShotViews
from faceloom.curation.footage.video import Probe
from faceloom.curation.measure.sound import SoundTools as SoundTools
from faceloom.curation.measure.sound import sound_statistics


class ClipSound:
    """The audio of one clip. A shot is decoded when it is first asked for."""

    def __init__(self, clip: FollowedClip, probed: Probe, max_gap: int, tools: SoundTools) -> None:
        self._shots = ShotViews(clip, probed, max_gap)
        self._tools = tools

    def statistics(self, window: Candidate) -> dict[str, float]:
        """The statistics of the audio around ``window``. Those that cannot be judged are missing."""
        shot, start = self._shots.locate_window(window)
        return sound_statistics(shot, start, start + window.stop - window.start, self._tools)
