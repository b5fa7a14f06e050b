"""The code of a user's measure: how it is found, how a change is noticed, and how it reaches the workers."""

import ast
import dis
import hashlib
import inspect
import pickle
import sys
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint

BUILTIN_MEASURES = {
    "words": "faceloom.curation.measure.words:Words",
    "transcript": "faceloom.curation.measure._transcript:Transcription",
    "speaker": "faceloom.curation.measure._speaker:Speaker",
    "picture": "faceloom.curation.measure._picture:Picture",
    "backlight": "faceloom.curation.measure._backlight:Backlight",
    "acoustics": "faceloom.curation.measure._acoustics:Acoustics",
    "company": "faceloom.curation.measure._company:Company",
    "cover": "faceloom.curation.measure._cover:Cover",
}
"""The measures that come with Faceloom and are off unless asked for, by name."""


def find_measure_class(spec: str) -> type[Measure]:
    """The class that ``--measure`` names: ``file.py:Class``, ``package.module:Class``, or one of :data:`BUILTIN_MEASURES`.

    ``:Class`` may be left out if there is only one. This runs the file. Raises :class:`UserError`.
    """
    where, colon, name = BUILTIN_MEASURES.get(spec, spec).rpartition(":")
    if not colon or not name.isidentifier():
        where = spec
        name = ""
    module = _module(where, spec)
    found = {
        key: kind
        for key, kind in vars(module).items()
        if isinstance(kind, type) and issubclass(kind, Measure) and kind is not Measure
        if key == name or kind.__module__ == module.__name__
    }
    if name in found or (not name and len(found) == 1):
        return found[name or next(iter(found))]
    choice = f"choose one of: {', '.join(f'{where}:{key}' for key in found)}"
    problem = f"has no measure {name}" if name else "has several measures" if found else "has no measure"
    raise UserError(f"--measure {spec}: {where} {problem}; {choice if found else 'subclass faceloom.Measure'}")


def _module(where: str, spec: str) -> ModuleType:
    path = Path(where).expanduser().absolute()
    is_file = path.suffix.lower() == ".py" or path.is_file()
    unknown = UserError(
        f"--measure {spec}: there is no such {'file' if is_file else 'module'}; give FILE.py:CLASS, MODULE:CLASS or one "
        f"of: {', '.join(BUILTIN_MEASURES)}"
    )
    if not (path.is_file() if is_file else all(word.isidentifier() for word in where.split("."))):
        raise unknown
    try:
        if not is_file:
            return import_module(where)
        text = path.read_bytes()
        # Not under its own name, which may be that of an installed module.
        return _Source(f"_faceloom_measure_{hashlib.sha256(text).hexdigest()[:16]}", str(path), text).run()
    except (Exception, SystemExit) as error:
        if isinstance(error, ModuleNotFoundError) and f"{where}.".startswith(f"{error.name}.") and not is_file:
            raise unknown from None
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(path)]
        at = f" in line {lines[-1]}" if lines else ""
        raise UserError(f"--measure {spec}: cannot be loaded: {type(error).__name__}{at}: {error}") from None


@dataclass(frozen=True)
class _Source:
    """A module that is a single file."""

    name: str
    path: str
    text: bytes

    def run(self) -> ModuleType:
        known = sys.modules.get(self.name)
        if known is not None and getattr(known, "__file__", None) == self.path:
            return known
        if (folder := str(Path(self.path).parent)) not in sys.path:
            sys.path.append(folder)  # for the modules beside it; last, so that they hide no others
        module = sys.modules[self.name] = ModuleType(self.name)
        module.__file__ = self.path
        vars(module)["__faceloom_source__"] = self
        try:
            exec(compile(self.text, self.path, "exec"), vars(module))  # noqa: S102 - the user has named this file
        except BaseException:
            del sys.modules[self.name]
            raise
        return module


@dataclass(frozen=True)
class SerialisedMeasure:
    """A measure with its settings, in a form that any process can receive.

    Single files travel as text, and classes of a script or notebook as a pickle. Packages must be installed on each node.
    """

    sources: tuple[_Source, ...]
    pickled: bytes

    @classmethod
    def from_measure(cls, measure: Measure) -> "SerialisedMeasure":
        """Raises :class:`UserError` if it cannot be pickled."""
        from ray import cloudpickle

        sources = [_source(module) for module in _modules(measure) if not module.__package__]
        try:
            return cls(tuple(sources), cloudpickle.dumps(measure))  # type: ignore[no-untyped-call,unused-ignore]
        except Exception as error:
            raise UserError(
                f"the measure {type(measure).__name__} cannot be sent to workers ({error}); open files and networks in "
                "load(), or move the class into a file of its own"
            ) from None

    def load_measure(self) -> Measure:
        """The measure again. Raises whatever its modules raise."""
        for source in self.sources:
            source.run()
        measure: Measure = pickle.loads(self.pickled)  # noqa: S301 - made by the driver, never stored
        return measure


def hash_measure_files(measure: Measure) -> list[str]:
    """A hash of each file that defines the class or a base of it. Comments and layout do not count.

    Faceloom's own files are left out: they have a revision, which outlives releases.
    """
    texts = (ast.unparse(ast.parse(_source(module).text)) for module in _modules(measure))
    return [hashlib.sha256(text.encode()).hexdigest() for text in texts]


def hash_script_measure(measure: Measure) -> str | None:
    """For a class of a script or notebook, whose other lines may change: a hash of its methods and the globals they use."""
    seen: dict[int, Any] = {}  # holds the objects, so that their ids are not used again

    def listed(value: Any) -> Iterator[str]:
        value = inspect.unwrap(getattr(value, "fget", None) or getattr(value, "__func__", value))
        if isinstance(value, bool | int | float | str | bytes | None):
            yield repr(value)
        elif id(value) in seen:
            return
        elif isinstance(value, set | frozenset):
            yield from sorted(line for each in value for line in listed(each))
        elif (parts := _parts(value)) is not None:
            seen[id(value)] = value
            yield from (line for part in parts for line in listed(part))
        elif inspect.ismodule(value) or inspect.isclass(value) or inspect.isroutine(value):
            yield f"{getattr(value, '__module__', '')}.{getattr(value, '__name__', '')}"
        else:
            try:
                yield hashlib.sha256(pickle.dumps(value, 5)).hexdigest()
            except Exception:  # what cannot be pickled does not reach the workers either
                yield type(value).__name__

    lines = [line for kind in type(measure).__mro__ if kind.__module__ == "__main__" for line in listed(kind)]
    return fingerprint(lines=lines) if lines else None


def _parts(value: Any) -> list[Any] | None:
    """What a container, or a class or function of the script, consists of; None for anything else."""
    if isinstance(value, tuple | list):
        return list(value)
    if isinstance(value, dict):
        return list(value.items())
    if isinstance(value, partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, CodeType):
        return [value.co_code, value.co_names, value.co_consts]
    if getattr(value, "__module__", None) != "__main__":
        return None
    if inspect.isfunction(value):
        used = [value.__globals__.get(name) for name in _globals(value.__code__)]
        enclosed = [cell.cell_contents for cell in value.__closure__ or ()]
        return [value.__code__, value.__defaults__, value.__kwdefaults__, *enclosed, *used]
    if not inspect.isclass(value):
        return [type(value), getattr(value, "__dict__", None)]
    private = [each.default for each in getattr(value, "__private_attributes__", {}).values()]
    members = vars(value).items()
    return [*private, *(each for name, each in members if inspect.isfunction(each) or not name.startswith("__"))]


def _globals(code: CodeType) -> Iterator[str]:
    for each in dis.get_instructions(code):
        if isinstance(each.argval, CodeType):
            yield from _globals(each.argval)
        elif each.opname == "LOAD_GLOBAL":
            yield each.argval


def _modules(measure: Measure) -> list[ModuleType]:
    """The user's modules that define the class and its bases, those of the bases first."""
    kinds = [kind for kind in reversed(type(measure).__mro__) if issubclass(kind, Measure)]
    names = dict.fromkeys(
        kind.__module__ for kind in kinds if not kind.__module__.startswith(("faceloom.", "__main__"))
    )
    return [
        sys.modules[name]
        for name in names
        if str(getattr(sys.modules.get(name), "__file__", "")).lower().endswith(".py")
    ]


def _source(module: ModuleType) -> _Source:
    path = str(module.__file__)
    return vars(module).get("__faceloom_source__") or _Source(module.__name__, path, Path(path).read_bytes())
