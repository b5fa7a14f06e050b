"""Settings for detecting cuts, transitions and edits within a shot."""

from pydantic import Field

from faceloom.config import Section


class ShotConfig(Section):
    """When neighbouring analysed frames belong to two shots: the change is large, and larger than those around it."""

    min_content: float = 10.0
    """Minimum change between two frames for detecting a cut: the mean change of hue, saturation and luma, from 0 to
    255. PySceneDetect's default of 15 misses a cut between two people in front of the same backdrop (14.3) and a jump
    cut of one speaker (14.7). In footage without cuts, no change above 6.9 also reaches ``min_ratio``."""
    min_ratio: float = 3.0
    """Minimum change for detecting a cut, as a multiple of the mean change in the two frames before and the two after.
    The default is PySceneDetect's."""
    max_blend_residual: float = 0.45
    """Threshold for detecting dissolves: the maximum difference between a frame and the mean of two frames around it,
    as a fraction of half the difference between those two. Talking heads score above 0.73, and slow pans and zooms
    mostly above 0.45. The default detects 94 to 100 % of the dissolves between talking heads that last 4 to 24 frames.
    Dissolves between shots with a lot of motion are not detected."""
    min_blend_change: float = 8.0
    """Minimum difference, from 0 to 255, between the two frames around a frame for it to count as part of a
    dissolve."""
    min_light_ratio: float = Field(1.4, ge=0)
    """Threshold for detecting that the image fades in or out, or stops being dimmed behind a title: the minimum factor
    by which its contrast changes within six frames. Under constant lighting, the factor is below 1.3. 0 turns this
    off."""


class EditConfig(Section):
    """When a change in the picture is an edit. No window spans one."""

    find: bool = True
    """Whether to search every frame of the source video for jump cuts, flashes, wipes and zoom transitions. No window
    spans one of these edits. Optical flow distinguishes them from camera jolts, pans, dropped frames, keyframes,
    on-screen captions and exposure changes."""
    min_jump: float = Field(0.32, gt=0)
    """Minimum score for detecting a jump cut. The score is the mean logarithm of the factor by which the sudden change
    of head and body exceeds every change in the 0.2 s before and after. Changing on-screen captions do not count.
    A trained classifier detects jump cuts, so this applies only to wipes and to cases in which it is unsure."""
    min_burst: float = Field(5.0, gt=0)
    """Minimum change for detecting a flash or transition, in grey levels per frame at 30 fps. Two thirds of the image
    must change by this much."""
    min_burst_ratio: float = Field(4.0, gt=0)
    """Minimum change for detecting a flash or transition, as a multiple of the typical change in the 2 s before and
    after. This avoids false detections in handheld footage."""
    replays: bool = True
    """Whether footage that is repeated within one video is used only once. No window then contains a loop, or a
    boomerang effect after its first reversal. With ``copies.keep=best``, a sample that repeats other samples of its
    video counts as a duplicate."""
