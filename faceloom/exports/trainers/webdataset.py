"""The generic export format ``--for webdataset``, for users' own training code.

``faceloom/exports/tars/`` puts the clips into tars.

The ``columns`` are the kinds of file that a clip has, where ``reference`` is an image of the person. They lie together
in ``folder`` until they are packed. ``track`` is the sample rate and channel count of the video's audio.
``takes_samples=False`` makes the 480p preset the default, instead of the dataset's own 720×480. The sides must be
multiples of 2, and ``remainder=None`` allows any number of frames. ``ANY`` is the behaviour that ``--check`` assumes of
an unknown trainer.
"""

from faceloom.exports.targets.loader import ANY
from faceloom.exports.targets.target import VIDEO_CAPTION_COLUMNS, Target

TARGETS = {
    "webdataset": Target(
        loader=ANY,
        fps=24,
        folder="unpacked",
        columns={**VIDEO_CAPTION_COLUMNS, "reference": "reference", "landmarks": "landmarks"},
        track=(48_000, 2),
        takes_samples=False,
        multiple=2,
        remainder=None,
        one_folder=True,
        packed=True,
    ),
}
"""The description of this format, keyed by the name that ``--for`` accepts."""
