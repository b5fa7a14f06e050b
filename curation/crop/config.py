"""Settings for the crops of samples, and of the clips that are exported for another trainer.

``exclude_if`` omits a value from stored settings and fingerprints. It names the value that datasets had before the
setting existed, so that those datasets keep their fingerprints.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field, PositiveInt, field_validator

from faceloom.config import Section, values
from faceloom.video.config import SampleVideoConfig

Framing = Literal["auto", "close", "upper", "wide"]
_Side = Annotated[int, Field(ge=16, le=8192)]
MAX_TAKE_S = 30
"""The duration of the longest take, which is an exported clip that lasts as long as its footage passes the filters."""
CLIP_ENCODING = SampleVideoConfig.model_construct(set(), preset="ultrafast", crf=13, quick=True)
"""The default encoding of all exported clips. The empty set says that the user has set none of these values.

Trainers mostly read a clip once, to cache its latents, so speed matters more than size. The benchmark
``bench.presets`` compares the alternatives.
"""


class CropConfig(Section):
    """Where the crop lies, and how far it may enlarge the source."""

    mode: Literal["mix", "wide", "portrait", "release"] = "mix"
    """How to crop. ``wide`` takes the largest possible crop. ``portrait`` takes a crop in which the face fills a random
    fraction of the height. ``mix`` chooses one of these two for each video. ``release`` uses the centre crop or black
    side bars of SkyReels-A1's published inference code, wherever the face is. All random choices depend only on the
    ``clip_id``."""
    portrait_min_share: float = Field(0.25, gt=0, le=1)
    """Minimum height of the face in ``portrait`` mode, as a fraction of the crop's height."""
    portrait_max_share: float = Field(0.55, gt=0, le=1)
    """Maximum height of the face in ``portrait`` mode, as a fraction of the crop's height. The fraction is drawn
    uniformly between the minimum and the maximum."""
    max_upscale: float = Field(1.5, gt=0)
    """Maximum upscaling factor, in output pixels per source pixel. A sample is 480 px high, so the source video must be
    at least 360 px high at a factor of 1.333, and 320 px at 1.5."""
    max_pad_share: float = 0.5
    """Maximum fraction of the output's width that may be padded with black bars."""
    max_outside_share: float = 0.04
    """Maximum fraction of frames in which more than 15 % of the face's bounding box may be out of frame."""
    min_headroom: float = 0.0
    """Minimum space above the forehead, in face heights. Hair takes up about 0.3. It applies to the framing
    ``auto``."""
    max_off_centre: float = Field(0.27, ge=0)
    """Maximum distance of the face from the centre, as a fraction of the crop's width. It must be met in 90 % of the
    frames, and applies to the framing ``auto``."""
    max_above_head: float | None = Field(0.28, gt=0, le=1)
    """Maximum fraction of a crop's height that may be above the head, unless the source video allows no such crop.
    Requires the framing ``auto`` and ``export.sizes``."""


def _sort_unique(numbers: tuple[int, ...]) -> tuple[int, ...]:
    """Return the numbers in ascending order, without duplicates."""
    return tuple(sorted(set(numbers)))


class ExportConfig(Section):
    """The clips that will be exported. ``faceloom build --for`` sets this, so that the rules judge what a trainer gets."""

    sizes: tuple[tuple[_Side, _Side], ...] = ()
    """The allowed widths and heights of exported clips. Each window is cropped to the size that fits it best, and its
    sample is the same crop, trimmed or padded to 3:2. If this is empty, ``crop.mode`` determines the crop."""
    small_size: tuple[_Side, _Side] | None = Field(None, exclude_if=lambda size: size is None)
    """A fallback size for windows in which none of ``sizes`` allows a clean crop within ``crop.max_upscale``. A build
    without ``--size`` sets one, unless its trainer would upscale the clips again. Null turns it off."""
    framing: Framing = "auto"
    """How to frame the person. ``auto`` chooses the aspect ratio and crop so that the person is not cut off and is near
    the centre, and rejects the window if that is impossible; this also applies to samples without ``sizes``. ``close``
    is a close-up, ``upper`` shows the upper body, and ``wide`` is as wide as the source video and the size of the face
    allow."""
    face_share: float | None = Field(None, gt=0, le=1, exclude_if=lambda share: share is None)
    """For a lip-sync model, whose clips follow the face, the fraction of a clip's height that the face fills. Overlays,
    other people and upscaling are then judged on the face region instead of the whole crop."""
    seconds: float = Field(0.0, ge=0, le=MAX_TAKE_S)
    """Duration of an exported clip, in seconds. If speech is transcribed, windows are shifted so that the clip starts
    and ends in a pause."""
    frames: Annotated[tuple[PositiveInt, ...], AfterValidator(_sort_unique)] = Field(
        (), exclude_if=lambda frames: not frames
    )
    """The allowed frame counts of an exported clip. Each shot is filled with clips of the largest count, and a shot
    that is only just long enough is used whole. ``seconds`` and ``window.frames`` describe the longest clip. If this is
    empty, only the ``window`` settings apply."""
    takes: bool = Field(False, exclude_if=lambda takes: not takes)
    """Whether each continuous span that passes the filters becomes one clip, of any length from the smallest to the
    largest of ``frames``. A longer span is divided evenly. ``--frames take`` sets this."""
    fps: int = Field(16, ge=1, exclude_if=lambda fps: fps == 16)
    """Frame rate of exported clips, to which ``frames`` refers."""
    video: SampleVideoConfig = Field(CLIP_ENCODING, exclude_if=lambda video: video == SampleVideoConfig())
    """How exported clips are compressed."""
    even_steps: bool = Field(False, exclude_if=lambda even: not even)
    """Whether an exported frame that falls between two source frames is interpolated. If false, the nearest source
    frame is used."""

    @field_validator("video", mode="before")
    @classmethod
    def _complete_encoding(cls, given: Any) -> Any:
        """Take the keys that the section ``video`` omits from :data:`CLIP_ENCODING`, not from its class's defaults."""
        given = {} if given is None else given
        return values(CLIP_ENCODING) | dict(given) if isinstance(given, Mapping) else given

    @property
    def all_sizes(self) -> tuple[tuple[int, int], ...]:
        """The ``sizes`` followed by ``small_size``, if both are set. Otherwise only ``sizes``."""
        return (*self.sizes, self.small_size) if self.sizes and self.small_size else self.sizes

    @property
    def lengths(self) -> Sequence[int]:
        """All frame counts that an exported clip may have, in ascending order."""
        return range(self.frames[0], self.frames[-1] + 1) if self.takes and self.frames else self.frames

    def with_sizes(self, *sizes: tuple[int, int]) -> "ExportConfig":
        """Return a copy of these settings with the given sizes, and without ``small_size``."""
        return self.model_copy(update={"sizes": sizes, "small_size": None})
