"""Compares the drawings that a model was trained on with those that the code of SkyReels-A1's release would give it."""

from collections.abc import Mapping

_RELEASE_DRAWING_SETTINGS = {"backend": "smirk", "style": "a1_3d", "layout": "ref1+48"}
"""Their mode is ``relative``: a head that turns but stays in its place. Models trained in mode ``self`` know that, too."""


def drawings_note(drawings: Mapping[str, str]) -> str | None:
    """What a model that is trained on ``drawings`` will do in the release's code; None if that code makes the same ones.

    ``drawings`` has the ``backend``, ``style`` and ``layout`` of the landmarks.
    """
    other = [
        f"{name} {drawings[name]}, not {there}"
        for name, there in _RELEASE_DRAWING_SETTINGS.items()
        if drawings[name] != there
    ]
    if not other:
        return None
    return (
        f"the code of SkyReels-A1 draws landmarks differently from this model's training ({'; '.join(other)}), so that its "
        "videos will not follow the motion as they should; `faceloom animate` draws what the model was trained on"
    )
