"""Lets programs call functions and classes as they did with commit ab3663c.

:mod:`faceloom._compat.names` applies these tables to a module when it is imported. A call that is valid today keeps its
meaning. docs/project/upgrading.md lists what could not be kept.
"""

from collections.abc import Callable, Mapping
from functools import partial, reduce, wraps
from importlib import import_module
from types import ModuleType
from typing import Any

_DRIVING = ("driver", "driving")
_CAST = ("census", "cast")
_CENSUS = ("looks", "census")
_ARGUMENTS = {
    "animation.animate:Prepared": _DRIVING,
    "animation.driving:drive": _DRIVING,
    "animation.output:find_sound": _DRIVING,
    "animation.output:write_videos": _DRIVING,
    "runtime.blocks:Job": ("stage", "pool"),
    "curation.character._bystanders:bystanders": _CAST,
    "curation.character._bystanders:without": _CAST,
    "curation.character._character:clear_frames": _CAST,
    "curation.character._character:contested": _CAST,
    "curation.rules.statistics:Statistic": ("stage", "scope"),
    "curation.rules.table:Rule": ("stage", "scope"),
    "curation._analyse.census:Census": _CAST,
    "curation._analyse.census:census_statistics": _CENSUS,
    "curation._analyse.census:clear_of_others": _CENSUS,
    "curation._analyse.track:follow": _CAST,
    "runtime.engine:Engine.__init__": ("stages", "pools"),
    "runtime.failures:Failure": ("of_sample", "of_item"),
    "runtime.failures:Loss": ("stage", "pool"),
    "runtime.pool:Pool": ("stage", "spec"),
    "training.report:Reporter.step": ("place", "position"),
}
"""Former and present name of an argument. Of a class, they are also the names of an attribute."""

_ATTRIBUTES: Mapping[str, Callable[[Any], object]] = {
    "animation.results:Outcome.suspicious": lambda self: self.failure is not None and not self.failure.of_item,
    "animation.results:Outcome.traceback": lambda self: self.failure and self.failure.traceback,
    "curation.demo:DemoClip.licence": lambda self: (
        import_module("faceloom.weights.models").files()[self.footage].licence
    ),
    "curation.demo:DemoClip.make": lambda self: partial(_forms().demo_bytes, self),
    "curation.demo:DemoClip.role": lambda _: "outcome",
    "curation.footage.video:Probe.decord_exact": lambda _: False,  # no file is read with decord any more
    "curation._clock:StepClock.stage": lambda self: self.step,
    "curation._analyse.track:Track.metric": lambda self: _forms().metric(self),
    "curation.workers:FaceWork.decide_apart": lambda self: self.decide_as_objects,
    "shards._deriving.layer_work:Encoded.traceback": lambda self: self.failure and self.failure.traceback,
}
"""Attributes that are gone, and their values."""

_FORMS = {
    "animation.checkpoint:Found": "found",
    "animation.results:Outcome": "outcome",
    "curation.demo:landmark_videos": "landmark_videos",
    "curation.footage.video:Probe": "probe",
    "curation.ledger:Decision": "decision",
    "curation.preflight:CurationPlan": "plan",
    "curation._select.candidates:candidates": "candidates",
    "_compat.steps.examine:Findings": "findings",
    "curation._analyse.track:Track": "track",
    "runtime.pool:Verdict.failed": "verdict_failed",
    "shards._deriving.layer_work:Encoded": "encoded",
    "training.export:Export": "export",
    "runtime.supervision:Watch.failed": "watch_failed",
}
"""Calls whose arguments have changed, and the function of :mod:`faceloom._compat.forms` that takes the former ones."""

_BY_TYPE: Mapping[str, Callable[[tuple[Any, ...]], bool]] = {
    "decision": lambda given: any(isinstance(worn, bool) for worn in given[9:10]),
    "encoded": lambda given: any(not isinstance(worn, bool) for worn in given[3:4]),
    "findings": lambda given: any(type(each).__name__ in ("Rejected", "Passed") for each in given[3:5]),
}
"""Where a former call would bind today, but to other parameters: how its positional arguments give it away."""

_CALLBACKS = {
    "animation.batch:BatchRunner": (
        "name row, identity row, verdict outcome, decided row outcome, write _block results _payloads, "
        "committed _block outcome"
    ),
    "exports.run:ExportRunner": (
        "given_up kept _cut loss, decided kept cut, write block results _payloads, committed _block _told"
    ),
    "training.encoding.run:EncodeRunner": (
        "name sample, verdict result, given_up sample _result loss, decided sample result, "
        "write block results payloads, committed _part tar_bytes"
    ),
}
"""Methods of runners with the names of their parameters in both releases. Today they are shared, and take positions."""

MODULES = frozenset(f"faceloom.{key.partition(':')[0]}" for key in (*_ARGUMENTS, *_ATTRIBUTES, *_FORMS, *_CALLBACKS))


def adapt(module: ModuleType) -> None:
    """Apply the tables to one of :data:`MODULES`."""

    def rows(table: Mapping[str, Any]) -> list[tuple[Any, str, Any]]:
        prefix = f"{module.__name__.removeprefix('faceloom.')}:"
        own = [(key.removeprefix(prefix).split("."), row) for key, row in table.items() if key.startswith(prefix)]
        return [(reduce(getattr, path[:-1], module), path[-1], row) for path, row in own]

    for owner, name, (former, present) in rows(_ARGUMENTS):
        _wrap(owner, name, partial(_renaming, former, present))
        if isinstance(kind := getattr(owner, name), type):
            setattr(kind, former, _alias(present))
    for owner, name, value in rows(_ATTRIBUTES):
        setattr(owner, name, property(value))
    for owner, name, form in rows(_FORMS):
        _wrap(owner, name, partial(_either, form))
    for owner, name, methods in rows(_CALLBACKS):
        runner = getattr(owner, name)
        for method, *names in map(str.split, methods.split(",")):
            setattr(runner, method, _with_names(getattr(runner, method), ["self", *names]))


def _with_names(now: Callable[..., Any], names: list[str]) -> Callable[..., Any]:
    from inspect import Parameter, Signature  # too slow for `import faceloom`

    former = Signature([Parameter(name, Parameter.POSITIONAL_OR_KEYWORD) for name in names])
    call: Any = wraps(now)(lambda *given, **named: now(*former.bind(*given, **named).args))
    call.__signature__ = former
    return call  # type: ignore[no-any-return]


def _wrap(owner: Any, name: str, wrapper: Callable[[Any], Any]) -> None:
    now = vars(owner)[name]
    if isinstance(now, type):
        _wrap(now, "__init__", wrapper)
    elif isinstance(now, classmethod):
        setattr(owner, name, classmethod(wraps(now.__func__)(wrapper(now.__func__))))
    else:
        setattr(owner, name, wraps(now)(wrapper(now)))


def _alias(present: str) -> property:
    return property(lambda self: getattr(self, present), lambda self, value: setattr(self, present, value))


def _renaming(former: str, present: str, now: Callable[..., Any]) -> Callable[..., Any]:
    def call(*given: Any, **named: Any) -> Any:
        if former in named:
            named[present] = named.pop(former)  # wins, because dataclasses.replace passes both
        return now(*given, **named)

    return call


def _either(form: str, now: Callable[..., Any]) -> Callable[..., Any]:
    def call(*given: Any, **named: Any) -> Any:
        if form not in _BY_TYPE or not _BY_TYPE[form](given):
            try:
                return now(*given, **named)
            except TypeError:
                if _binds(now, given, named) or not _binds(getattr(_forms(), form), (now, *given), named):
                    raise
        return getattr(_forms(), form)(now, *given, **named)

    return call


def _binds(function: Callable[..., Any], given: tuple[Any, ...], named: Mapping[str, Any]) -> bool:
    from inspect import signature  # too slow for `import faceloom`

    try:
        signature(function).bind(*given, **named)
    except TypeError:
        return False
    return True


def _forms() -> ModuleType:
    return import_module("faceloom._compat.forms")
