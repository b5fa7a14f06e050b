"""The base class of all measures. See docs/guides/measures.md.

One class declares the measure's settings, the statistics that it computes, and the *limits* on them. Each limit becomes
a rule that can reject the window. The statistics become columns of the ledger.

The *built-in* measures are those with a fixed section in the configuration: ``sound``, ``occlusion`` and ``text``. All
others are added to a run by name.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Self

from pydantic import BaseModel, Field

from faceloom.config import Section
from faceloom.weights.models import file_sha256, sha256_of
from faceloom.weights.own import WeightsConfig

if TYPE_CHECKING:
    import numpy as np

    from faceloom.curation.measure.view import Shot, Window


@dataclass(frozen=True)
class Limit:
    """A filter that compares one statistic of a measure with one of its settings.

    Exactly one of ``at_least`` and ``at_most`` must be given. The filter is off while that setting is None.

    Attributes:
        rule: The name of the rule that this limit becomes.
        statistic: The name of the statistic to check.
        at_least: The name of the setting that holds the minimum.
        at_most: The name of the setting that holds the maximum.
        says: The reason for a rejection, with ``{}`` for the value and its unit.
        absolute: Whether the limit applies to the absolute value of the statistic.
        label: A few words that name the rule in lists and on sliders.
    """

    rule: str
    statistic: str
    _: KW_ONLY
    at_least: str | None = None
    at_most: str | None = None
    says: str = ""
    absolute: bool = False
    label: Annotated[str, Field(exclude_if=lambda label: not label)] = ""

    def __post_init__(self) -> None:
        if (self.at_least is None) == (self.at_most is None) or not isinstance(self.at_least or self.at_most, str):
            raise ValueError(f"the limit {self.rule} needs either at_least or at_most, with the name of a setting")
        if "{" in self.says.replace("{}", ""):
            raise ValueError(f"the limit {self.rule}: in says, write the value as plain {{}}")

    @property
    def setting(self) -> str:
        """The name of the setting that holds the threshold."""
        return self.at_least or self.at_most or ""


class Measure(Section):
    """A plug-in that computes statistics of each window that has passed the cheaper rules.

    The annotated attributes of a subclass are its settings. Faceloom derives the ledger's columns, the rules, the
    reasons for rejections, the output of ``what-if`` and ``explain``, and the sliders of the audit page from the class.
    """

    name: ClassVar[str] = ""
    """The measure's name in settings and reports. By default it is the name of the class, in snake case."""
    revision: ClassVar[int | str] = 1
    """The version of the measure's results. Raise it when they change although the class and the weights do not, for
    example with a new version of a library.
    """
    statistics: ClassVar[Mapping[str, tuple[str, str]]] = {}
    """The unit and the meaning of each statistic, by its name. The unit ``share`` is shown in percent."""
    text_columns: ClassVar[Mapping[str, str]] = {}
    """The meaning of each result that is text, by its name."""
    limits: ClassVar[Sequence[Limit]] = ()
    """The thresholds on the measure's statistics. Each becomes a rule that can reject a window."""
    models: ClassVar[Sequence[str]] = ()
    """Names from ``faceloom models list``. Each node fetches these files before :meth:`load`."""
    memory_gib: ClassVar[float] = 0.0
    """Memory that the measure adds to a worker. Pools and their memory limits allow for it."""
    window_s: ClassVar[float] = 0.0
    """The number of seconds that one window may take, if that is more than one or two. Timeouts allow for it."""
    uses_gpu: ClassVar[bool] = False
    """Whether a GPU makes the measure faster. With ``run.measure.gpus``, it then runs in a worker pool of its own."""
    plugin_noun: ClassVar[str] = "measure"
    """The word for this kind of plug-in in messages. Its plural is the section of its settings."""
    setting_effects: ClassVar[Mapping[str, tuple[str, Sequence[str]]]] = {}
    """For each setting of a built-in measure that is not a threshold, what the setting does and which statistics a
    change of it makes stale. A setting without such statistics affects only the stored samples.
    """
    returns_packed_vector: ClassVar[bool] = False
    """Whether the measure's only result is an embedding for searching, quantised by ``shards/side_tables/vectors.py``.
    Such a measure can run only on a finished dataset.
    """

    def fetch(self) -> None:
        """Download the files that this machine lacks.

        This is called before a run, unless the run is only planned, and again in each worker.
        """

    def load(self, device: str) -> Any:
        """Load the models, once per worker. The return value becomes :attr:`loaded`.

        Args:
            device: ``cuda`` or ``cpu``.
        """
        return None

    def __call__(self, window: "Window") -> Mapping[str, Any]:
        """Measure one window.

        Returns:
            A number for each name in :attr:`statistics`, and a string or None for each name in :attr:`text_columns`. In
            place of a number, None or NaN means "cannot be judged", and passes every limit.
        """
        raise NotImplementedError(f"{type(self).__name__} has no __call__(self, window)")

    def find_word_spans(self, shot: "Shot") -> "np.ndarray | None":
        """Return the start and end of each spoken word in ``shot``, or None if this measure does not know them.

        The result is ``[N, 2]``, in seconds on the same time axis as ``shot.times_s``. The measure ``transcript``
        overrides this method, so that clips can be placed where they split no word.
        """
        return None

    def weight_hashes(self) -> list[str]:
        """Return the hashes of the files that results depend on: :attr:`models`, and each ``Path`` in the settings.

        This is called before a run, and again in each worker. An override should raise ``OSError`` or
        :class:`UserError` if the measure cannot work.
        """
        return [*map(sha256_of, self.models), *map(file_sha256, _iter_setting_files(self))]

    @property
    def loaded(self) -> Any:
        """The return value of :meth:`load`, or None if the measure has not been loaded."""
        return vars(self).get("_loaded")

    def using(self, loaded: Any) -> Self:
        """Return a copy of the measure that is ready to be called.

        Args:
            loaded: The return value of :meth:`load`.
        """
        loaded_measure = self.model_copy()

        # Settings are frozen, so the models go directly into the copy's ``__dict__``.
        vars(loaded_measure)["_loaded"] = loaded
        return loaded_measure

    @property
    def weight_versions(self) -> WeightsConfig:
        """The versions of Faceloom's own weights to load. They are settings of the run, because several measures share
        them.
        """
        return vars(self).get("_chosen_versions") or WeightsConfig()

    def with_weight_versions(self, versions: WeightsConfig) -> Self:
        """Return a copy that loads these versions of Faceloom's own weights, or the measure itself if it already does."""
        if versions == self.weight_versions:
            return self
        updated_measure = self.model_copy()
        vars(updated_measure)["_chosen_versions"] = versions
        return updated_measure

    def __setattr__(self, name: str, value: Any) -> None:
        if not name.startswith("_"):
            raise AttributeError(
                f"a {self.plugin_noun} cannot set self.{name}; return it from load(), and use self.loaded"
            )
        super().__setattr__(name, value)


def _iter_setting_files(value: object) -> Iterator[Path]:
    """Yield the files that the value of a setting names, searching collections, nested settings and folders recursively."""
    if isinstance(value, Path):
        yield from sorted(filter(Path.is_file, value.rglob("*"))) if value.is_dir() else [value]
    elif isinstance(value, BaseModel | Mapping):
        yield from _iter_setting_files(list(dict(value).values()))
    elif isinstance(value, list | tuple | set | frozenset):
        for item in value if isinstance(value, list | tuple) else sorted(value, key=repr):
            yield from _iter_setting_files(item)
