"""What a measure is: one class that says all about some statistics of a window. See docs/guides/measures.md."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Self

from pydantic import BaseModel, Field

from faceloom.config import Section
from faceloom.weights._own import WeightsConfig
from faceloom.weights.models import file_sha256, sha256_of

if TYPE_CHECKING:
    import numpy as np

    from faceloom.curation.measure.view import Shot, Window


@dataclass(frozen=True)
class Limit:
    """The rule called ``rule``: ``statistic`` must be ``at_least`` or ``at_most`` the setting of that name.

    The rule is off while the setting is None. ``says`` is the reason for a rejection, with ``{}`` for the value and its unit.
    With ``absolute``, the limit is on the absolute value. ``label`` is a few words for lists and sliders.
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
    """Computes statistics of each window that passed the cheaper rules. Its annotated attributes are its settings.

    Ledger columns, rules, reasons, ``what-if``, ``explain`` and the sliders of the audit page follow from the class.
    """

    name: ClassVar[str] = ""
    """By default the name of the class, in snake case."""
    revision: ClassVar[int | str] = 1
    """Raise it when results change although class and weights do not, for example with a new version of a library."""
    statistics: ClassVar[Mapping[str, tuple[str, str]]] = {}
    """The unit and the meaning of each statistic, by its name. The unit ``share`` is shown in percent."""
    text_columns: ClassVar[Mapping[str, str]] = {}
    """The meaning of each result that is text, by its name."""
    limits: ClassVar[Sequence[Limit]] = ()
    models: ClassVar[Sequence[str]] = ()
    """Names from ``faceloom models list``. Each node fetches these files before :meth:`load`."""
    memory_gib: ClassVar[float] = 0.0
    """Memory that the measure adds to a worker. Pools and their memory limits allow for it."""
    window_s: ClassVar[float] = 0.0
    """Seconds that a window may take, if that is more than one or two. Deadlines allow for it."""
    uses_gpu: ClassVar[bool] = False
    """Whether a GPU makes it faster. With ``run.measure.gpus``, it then runs in a pool of its own."""
    _effects: ClassVar[Mapping[str, tuple[str, Sequence[str]]]] = {}
    """Settings of Faceloom's own measures: what each does, and the statistics that a change of it makes stale."""
    _gives_vector: ClassVar[bool] = False
    """Whether its only result is a packed vector. Only a finished dataset can store that."""

    def fetch(self) -> None:
        """Download what this machine lacks. Called before a run, unless it is only planned, and in each worker."""

    def load(self, device: str) -> Any:
        """Load networks, once per worker; what this returns becomes :attr:`loaded`. ``device`` is ``cuda`` or ``cpu``."""
        return None

    def __call__(self, window: "Window") -> Mapping[str, Any]:
        """A number for each of :attr:`statistics`. None or NaN means "cannot be judged", and passes every limit.

        Also a string or None for each of :attr:`text_columns`.
        """
        raise NotImplementedError(f"{type(self).__name__} has no __call__(self, window)")

    def _find_word_spans(self, shot: "Shot") -> "np.ndarray | None":
        """When the words of ``shot`` begin and end: ``[N, 2]``, on the clock of its ``times_s``. None if unknown."""
        return None

    def weight_hashes(self) -> list[str]:
        """Hashes of the files that results depend on: :attr:`models`, and each ``Path`` in the settings.

        Called before a run, and in each worker. Raises ``OSError`` or :class:`UserError` if the measure cannot work.
        """
        return [*map(sha256_of, self.models), *map(file_sha256, _files(self))]

    @property
    def loaded(self) -> Any:
        """What :meth:`load` returned."""
        return vars(self).get("_loaded")

    def using(self, loaded: Any) -> Self:
        """A copy that is ready to be called, with this result of :meth:`load`."""
        ready = self.model_copy()
        vars(ready)["_loaded"] = loaded
        return ready

    @property
    def _own_versions(self) -> WeightsConfig:
        """Which of Faceloom's own weights it loads. They are settings of the run, because measures share them."""
        return vars(self).get("_chosen_versions") or WeightsConfig()

    def _with_versions(self, versions: WeightsConfig) -> Self:
        if versions == self._own_versions:
            return self
        chosen = self.model_copy()
        vars(chosen)["_chosen_versions"] = versions
        return chosen

    def __setattr__(self, name: str, value: Any) -> None:
        if not name.startswith("_"):
            raise AttributeError(f"a measure cannot set self.{name}; return it from load(), and use self.loaded")
        super().__setattr__(name, value)


def _files(value: object) -> Iterator[Path]:
    """The files that a setting names, also in lists, mappings and folders."""
    if isinstance(value, Path):
        yield from sorted(filter(Path.is_file, value.rglob("*"))) if value.is_dir() else [value]
    elif isinstance(value, BaseModel | Mapping):
        yield from _files(list(dict(value).values()))
    elif isinstance(value, list | tuple | set | frozenset):
        for each in value if isinstance(value, list | tuple) else sorted(value, key=repr):
            yield from _files(each)
