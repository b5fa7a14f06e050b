"""The generic export format ``--for webdataset``, for users' own training code. ``_packing/`` puts the clips into tars."""

from faceloom.exports._targets.loader import ANY
from faceloom.exports._targets.target import VIDEO_CAPTION_COLUMNS, Target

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
        together=True,
        _packed=True,
    ),
}
"""The description of this format, keyed by the name that ``--for`` accepts."""
