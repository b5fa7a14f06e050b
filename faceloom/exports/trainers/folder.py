"""The generic export format ``--for folder``, for any other trainer. All files of a clip are side by side in one folder.

The ``columns`` are the kinds of file that a clip has: ``reference`` is an image of the person, and ``points`` are the
keypoints of the body's skeleton. Those in ``nullable`` may be missing. ``track`` is the sample rate and channel count
of the video's audio. The sides must be multiples of 2, and ``remainder=None`` allows any number of frames. ``ANY`` is
the behaviour that ``--check`` assumes of an unknown trainer.
"""

from faceloom.exports.targets.loader import ANY
from faceloom.exports.targets.target import VIDEO_CAPTION_COLUMNS, Target

_GUIDE = (
    "Each clip in `clips/` has its caption in a JSON file. Stills, if any, are in `images/`, each with a text file."
)
TARGETS = {
    "folder": Target(
        loader=ANY,
        fps=24,
        folder="clips",
        columns={**VIDEO_CAPTION_COLUMNS, "reference": "reference", "sound": "sound", "points": "points"},
        nullable=frozenset({"reference", "sound", "points"}),
        track=(48_000, 2),
        multiple=2,
        remainder=None,
        one_folder=True,
        guide=_GUIDE,
    ),
}
"""The description of this format, keyed by the name that ``--for`` accepts."""
