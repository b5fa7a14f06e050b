"""The released interface for measuring speech and lip sync in one tracked clip, outside a curation run.

A *window* is a range of frames that may become a training sample. Its statistics describe the *shot* around it, the run
of frames without a cut.
"""

from faceloom.curation._select.candidates import Candidate, FollowedClip
from faceloom.curation._select.views import ShotViews
from faceloom.curation.footage.video import Probe
from faceloom.curation.measure.sound import SoundTools as SoundTools
from faceloom.curation.measure.sound import sound_statistics


class ClipSound:
    """Measures the audio of one clip. Speech is detected in a shot when one of its windows is first measured.

    Args:
        clip: The clip's analysed frames, with the face that was tracked through them.
        probed: The metadata of the source file.
        max_gap: For how many frames the face may be lost without ending a shot.
    """

    def __init__(self, clip: FollowedClip, probed: Probe, max_gap: int, tools: SoundTools) -> None:
        self._shots = ShotViews(clip, probed, max_gap)
        self._tools = tools

    def statistics(self, window: Candidate) -> dict[str, float]:
        """Return the speech and sync statistics of the audio around ``window``. Those that cannot be judged are omitted."""
        # A window counts its frames from the start of the clip, but `start` is counted from the start of the shot.
        shot, start = self._shots.locate_window(window)
        return sound_statistics(shot, start, start + window.stop - window.start, self._tools)
