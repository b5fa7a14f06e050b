"""Decide which exports leave out the clips in which somebody else is heard."""

from faceloom.exports.targets.target import Target


def needs_single_voice(target: Target, *, are_takes: bool) -> bool:
    """Return whether a clip must not mix its person's voice with another, unless ``--other-voices`` is passed.

    That holds for a model that trains on audio. It also holds for any take with audio, because a trainer draws random
    windows from it. A short clip for a generic target may mix voices, and its role then says so.
    """
    return target.uses_audio or (target.carries_audio and are_takes)
