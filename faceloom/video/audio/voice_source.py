"""Describe the *voice source* of a shot: the file, track and channel that hold its voice, and the gain to apply."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

Channel = Literal["left", "right", "both"]


@dataclass(frozen=True)
class VoiceSource:
    """Where the voice of a shot is stored, and how much it is amplified. By default, the video's audio is read unchanged."""

    from_file: bool = False
    """Whether the source's separate audio file is read instead of the video."""
    track: int | None = None
    """The index among that file's audio tracks, from 0. None selects the default track, unless that is very faint and
    another one is louder.
    """
    channel: Channel | None = None
    """The only channel that has a voice, or ``both`` to add two channels that each have their own voice.

    The result is then mono. None keeps the channels.
    """
    gain_db: float = 0.0
    inputs: tuple[int, ...] = ()
    """The indices, from 0, of the channels to add up, if the track has more than two and they are not a surround mix.

    The result is then mono.
    """
    lag_ms: int = 0
    """How much later the separate audio file has each sound than the video's own track. It is read that much later."""

    def to_meta(self) -> dict[str, Any]:
        """Return the entries for a sample's ``meta.json``, one for each field that differs from its default."""
        return {f"audio_{name}": value for name, value in vars(self).items() if value != getattr(VoiceSource, name)}

    @classmethod
    def from_meta(cls, meta: Mapping[str, Any]) -> "VoiceSource":
        """Restore the voice source from a sample's ``meta.json``."""
        values = {name: meta.get(f"audio_{name}", default) for name, default in vars(cls()).items()}
        values["inputs"] = tuple(values["inputs"])
        return cls(**values)
