"""The table of the measures that come with Faceloom, and their base class.

To add one, subclass :class:`PackagedMeasure` in a module of this folder, and add a row to :data:`PACKAGED_MEASURES`.
Its settings, cache key, cost and displayed texts are all read from the class.
"""

from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from typing import ClassVar, Literal, NamedTuple

from faceloom.curation.measure.base import Limit, Measure
from faceloom.curation.measure.view import Shot, SourceWindow


class PackagedRow(NamedTuple):
    """A row of :data:`PACKAGED_MEASURES`.

    Attributes:
        class_name: The measure's class, in the module of this folder that has the measure's name.
        is_default: Whether a new dataset has the measure unless it is turned off.
    """

    class_name: str
    is_default: bool = False


PACKAGED_MEASURES = {
    "words": PackagedRow("Words"),
    "transcript": PackagedRow("Transcription"),
    "speaker": PackagedRow("Speaker", is_default=True),
    "picture": PackagedRow("Picture", is_default=True),
    "backlight": PackagedRow("Backlight", is_default=True),
    "acoustics": PackagedRow("Acoustics"),
    "company": PackagedRow("Company", is_default=True),
    "cover": PackagedRow("Cover", is_default=True),
}
"""The measures that ``--measure NAME`` adds. Each module is imported only when its class is needed."""

type WindowInput = Literal["panel", "others", "voice", "crop"]
"""Something that a measure may read from a window, besides the source's frames and the face's landmarks.

- ``panel``: the face's rectangle in a split screen.
- ``others``: the landmarks of the other people.
- ``voice``: the audio.
- ``crop``: the crop, the durations of the exported clip and of a longer window around this one, and the delay that
  corrects the lip sync.
"""


class PackagedMeasure(Measure):
    """A measure that comes with Faceloom.

    Its ``statistics``, ``text_columns`` and the ``says`` of its limits are part of a build's fingerprint, so rewording
    them would prevent begun builds from resuming. To change what users see, use :attr:`displayed_meanings` and
    :attr:`displayed_reasons`.
    """

    window_inputs: ClassVar[Sequence[WindowInput]] = ("others", "voice", "crop")
    """What the measure reads from a window. Without ``crop``, its stored results serve every size and framing."""
    cache_tag: ClassVar[str] = ""
    """An addition to the cache key. Set it when a fix changes the results, so that they are computed again. Unlike a
    higher ``revision``, it does not change a build's fingerprint.
    """
    runs_first: ClassVar[bool] = False
    """Whether the measure runs before all others."""
    is_costly: ClassVar[bool] = False
    """Whether the measure is too slow to be worth running on a window that is already rejected."""
    is_benchmarked: ClassVar[bool] = False
    """Whether the times in ``faceloom/builder/forecast/measured.py`` cover the measure. If not, a forecast says that
    it leaves the measure out.
    """
    has_optional_limits: ClassVar[bool] = True
    """Whether the thresholds are a matter of taste, so that a build's summary may suggest loosening them."""
    displayed_meanings: ClassVar[Mapping[str, str]] = {}
    """The descriptions to display in place of the declared ones, by the name of the statistic or text column."""
    displayed_reasons: ClassVar[Mapping[str, str]] = {}
    """The rejection messages to display in place of the limits' ``says``, by the name of the limit's rule."""

    @classmethod
    def make_window_key(cls, window: SourceWindow, hash_shot: Callable[[Shot], str]) -> list[object]:
        """Return the part of a cache key that identifies ``window``: its frames, and the :attr:`window_inputs`."""
        key: list[object] = [hash_shot(window.shot), window.start, window.length]
        if "panel" in cls.window_inputs and window.shot.panel:
            key.append(window.shot.panel)
        if "others" in cls.window_inputs:
            key.append([*map(hash_shot, window.others)])
        if "voice" in cls.window_inputs:
            key += make_voice_key(window.shot)
        if "crop" in cls.window_inputs:
            key += [window.crop, window.clip_s, window.longer_s, window.audio_moved_s]
        return key

    def describe_limit(self, limit: Limit) -> str:
        """Return the rejection message to display for one of the measure's limits."""
        return self.displayed_reasons.get(limit.rule, limit.says)


def make_voice_key(shot: Shot) -> list[object]:
    """Return the part of a cache key that describes how the shot's audio is read. It is empty if that is unchanged."""
    return [voice_source] if (voice_source := shot.voice_source.to_meta()) else []


def import_packaged_measure(name: str) -> type[PackagedMeasure]:
    """Import and return the class of a row of :data:`PACKAGED_MEASURES`."""
    module = import_module(f"{__package__}.{name}")
    measure_class: type[PackagedMeasure] = getattr(module, PACKAGED_MEASURES[name].class_name)
    return measure_class


def find_packaged_owner(column: str) -> tuple[type[PackagedMeasure], str] | None:
    """Split a column or rule named ``MEASURE_NAME`` into that packaged measure's class and ``NAME``, or return None."""
    for name in sorted(PACKAGED_MEASURES, key=len, reverse=True):
        if column.startswith(f"{name}_"):
            return import_packaged_measure(name), column.removeprefix(f"{name}_")
    return None
