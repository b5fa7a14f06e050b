"""Check whether a model was trained on the same landmark drawings that SkyReels-A1's inference code would give it.

The *style* is how the landmarks are drawn, and the layout ``ref1+48`` puts those of the portrait into frame 0. The
*mode* says where the face is placed: in ``self``, it stays where it is in each frame of the video.
"""

from collections.abc import Mapping

RELEASE_DRAWING_SETTINGS = {"backend": "smirk", "style": "a1_3d", "layout": "ref1+48"}
"""How the release draws landmarks. Its mode is ``relative``, in which the head turns but stays in place. The mode is
not compared, because models trained in the mode ``self`` can follow such drawings too.
"""


def drawings_note(drawings: Mapping[str, str]) -> str | None:
    """Return a warning if SkyReels-A1's code draws landmarks differently from a model's training, and otherwise None.

    Args:
        drawings: The ``backend``, ``style`` and ``layout`` of the landmarks in training.
    """
    mismatches = [
        f"{name} {drawings[name]}, not {release_value}"
        for name, release_value in RELEASE_DRAWING_SETTINGS.items()
        if drawings[name] != release_value
    ]
    if not mismatches:
        return None
    return (
        f"the code of SkyReels-A1 draws landmarks differently from this model's training ({'; '.join(mismatches)}), "
        "so its videos will not follow the motion properly; "
        "use `faceloom animate`, which draws landmarks as in training"
    )
