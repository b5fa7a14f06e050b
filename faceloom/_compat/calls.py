"""Patch functions and classes so that programs can still call them as they did at the released commit ab3663c.

:mod:`faceloom._compat.names` applies the tables below to a module when it is imported. A call that is valid today keeps
its meaning. docs/project/upgrading.md lists what could not be kept.

The tables' keys have the form ``module:qualified.name``, without the prefix ``faceloom.``. A *form* is a function in
:mod:`faceloom._compat.forms` that translates a call with a former signature.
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
"""The former and the present name of a renamed argument. For a class, the attribute of that name was renamed too."""

_REMOVED_ATTRIBUTES: Mapping[str, Callable[[Any], object]] = {
    "animation.results:Outcome.suspicious": lambda self: self.failure is not None and not self.failure.of_item,
    "animation.results:Outcome.traceback": lambda self: self.failure and self.failure.traceback,
    "curation.demo:DemoClip.licence": lambda self: (
        import_module("faceloom.weights.models").files()[self.footage].licence
    ),
    "curation.demo:DemoClip.make": lambda self: partial(_import_forms().demo_bytes, self),
    "curation.demo:DemoClip.role": lambda _: "outcome",
    "curation.footage.video:Probe.decord_exact": lambda _: False,  # no file is read with decord any more
    "curation._clock:StepClock.stage": lambda self: self.step,
    "curation._analyse.track:Track.metric": lambda self: _import_forms().metric(self),
    "curation.workers:FaceWork.decide_apart": lambda self: self.decide_as_objects,
    "shards._deriving.layer_work:Encoded.traceback": lambda self: self.failure and self.failure.traceback,
}
"""For each attribute that was removed, a function that computes its value from the instance.

A failure's ``of_item`` says that the item is certainly to blame, so the former ``suspicious`` is its opposite.
"""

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
"""For each callable whose signature has changed, the name of the function in :mod:`faceloom._compat.forms` that accepts
the former one.
"""

_FORMER_CALL_DETECTORS: Mapping[str, Callable[[tuple[Any, ...]], bool]] = {
    "decision": lambda args: any(isinstance(argument, bool) for argument in args[9:10]),
    "encoded": lambda args: any(not isinstance(argument, bool) for argument in args[3:4]),
    "findings": lambda args: any(type(argument).__name__ in ("Rejected", "Passed") for argument in args[3:5]),
}
"""By the name of a form, a test that recognises a former call from the types of its positional arguments, including
``self``.

It is needed where a former call would still bind today, but to different parameters.
"""

_CALLBACK_PARAMETERS = {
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
"""For each runner class, a comma-separated list of methods, each followed by the names that its parameters had in both
releases.

Today the runners share these methods, which take their arguments by position.
"""

MODULES = frozenset(
    f"faceloom.{key.partition(':')[0]}" for key in (*_ARGUMENTS, *_REMOVED_ATTRIBUTES, *_FORMS, *_CALLBACK_PARAMETERS)
)
"""The full names of the modules that :func:`adapt` patches."""


def adapt(module: ModuleType) -> None:
    """Patch a freshly imported module so that it accepts former calls. This does nothing unless it is one of
    :data:`MODULES`.
    """

    def list_entries(table: Mapping[str, Any]) -> list[tuple[Any, str, Any]]:
        """Return the table's entries for this module, each as the owning module or class, the attribute's name, and the
        value.
        """
        prefix = f"{module.__name__.removeprefix('faceloom.')}:"
        entries = [
            (key.removeprefix(prefix).split("."), entry) for key, entry in table.items() if key.startswith(prefix)
        ]
        return [(reduce(getattr, path[:-1], module), path[-1], entry) for path, entry in entries]

    for owner, name, (former, present) in list_entries(_ARGUMENTS):
        _wrap_attribute(owner, name, partial(_accept_former_keyword, former, present))
        if isinstance(target := getattr(owner, name), type):
            setattr(target, former, _make_alias(present))
    for owner, name, getter in list_entries(_REMOVED_ATTRIBUTES):
        setattr(owner, name, property(getter))
    for owner, name, form_name in list_entries(_FORMS):
        _wrap_attribute(owner, name, partial(_accept_both_signatures, form_name))
    for owner, name, methods in list_entries(_CALLBACK_PARAMETERS):
        runner = getattr(owner, name)
        for method, *parameter_names in map(str.split, methods.split(",")):
            setattr(runner, method, _accept_keywords(getattr(runner, method), ["self", *parameter_names]))


def _accept_keywords(function: Callable[..., Any], names: list[str]) -> Callable[..., Any]:
    """Wrap ``function`` so that it accepts its arguments under ``names``, and passes them on by position."""
    from inspect import Parameter, Signature  # too slow for `import faceloom`

    former_signature = Signature([Parameter(name, Parameter.POSITIONAL_OR_KEYWORD) for name in names])
    wrapper: Any = wraps(function)(lambda *args, **kwargs: function(*former_signature.bind(*args, **kwargs).args))
    wrapper.__signature__ = former_signature
    return wrapper  # type: ignore[no-any-return]


def _wrap_attribute(owner: Any, name: str, decorator: Callable[[Any], Any]) -> None:
    """Replace the function or method ``name`` of ``owner`` by its decorated version. For a class, decorate its
    ``__init__``.
    """
    target = vars(owner)[name]
    if isinstance(target, type):
        _wrap_attribute(target, "__init__", decorator)
    elif isinstance(target, classmethod):
        setattr(owner, name, classmethod(wraps(target.__func__)(decorator(target.__func__))))
    else:
        setattr(owner, name, wraps(target)(decorator(target)))


def _make_alias(present_name: str) -> property:
    """Return a property that reads and writes the attribute ``present_name``."""
    return property(lambda self: getattr(self, present_name), lambda self, value: setattr(self, present_name, value))


def _accept_former_keyword(former_name: str, present_name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap ``function`` so that it accepts the keyword ``former_name`` in place of ``present_name``."""

    def call(*args: Any, **kwargs: Any) -> Any:
        if former_name in kwargs:
            # The former name takes precedence, because dataclasses.replace passes both.
            kwargs[present_name] = kwargs.pop(former_name)
        return function(*args, **kwargs)

    return call


def _accept_both_signatures(form_name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap ``function`` so that calls with its former signature go to ``form_name`` in :mod:`faceloom._compat.forms`.

    A call counts as a former one if :data:`_FORMER_CALL_DETECTORS` recognises it, or if its arguments fit only the
    former signature.
    """

    def call(*args: Any, **kwargs: Any) -> Any:
        if form_name not in _FORMER_CALL_DETECTORS or not _FORMER_CALL_DETECTORS[form_name](args):
            try:
                return function(*args, **kwargs)
            except TypeError:
                # If the arguments fit today's signature, the error came from inside the function. If they fit neither
                # signature, the call is simply wrong. A form takes today's function as its first argument.
                if _can_bind(function, args, kwargs) or not _can_bind(
                    getattr(_import_forms(), form_name), (function, *args), kwargs
                ):
                    raise
        return getattr(_import_forms(), form_name)(function, *args, **kwargs)

    return call


def _can_bind(function: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
    """Return whether the arguments fit the signature of ``function``."""
    from inspect import signature  # too slow for `import faceloom`

    try:
        signature(function).bind(*args, **kwargs)
    except TypeError:
        return False
    return True


def _import_forms() -> ModuleType:
    """Import :mod:`faceloom._compat.forms`, which is loaded only when a former call needs it."""
    return import_module("faceloom._compat.forms")
