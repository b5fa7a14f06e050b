"""Every call that a release took still binds, to the same parameters. ``signatures.py`` wrote the lists."""

import inspect
from functools import reduce
from importlib import import_module
from pathlib import Path

import pytest

from faceloom._compat import calls as _former_calls
from tests.released.signatures import parameters

NOT_KEPT = {
    "ab3663c": {"animation.animate.Animator.__call__", "curation.demo.DemoClip", "training.heartbeat.Beat.overdue"},
    "610a4ae": set(),
    "70fac04": set(),
    "c807b59b": set(),
    "ab7da1a0": set(),
    "86f1cf37": set(),
    "12616a47": set(),
    "46e7f854": set(),
    "01ec0c92": set(),
}
"""The releases contradict each other here. docs/project/upgrading.md has the upgrade steps."""


def binds(then, now, renamed):
    positional, _, keyword = (part.split() for part in then.partition("*"))
    names = {word: renamed.get(word.rstrip("="), word.rstrip("=")) for word in positional + keyword}
    signature = inspect.Signature(now)
    try:
        signature.bind(**dict.fromkeys(names.values()))
        signature.bind(**{name: None for word, name in names.items() if not word.endswith("=")})
        bound = signature.bind_partial(*(names[word] for word in positional))
    except TypeError:
        return False
    return all(name == given for name, given in bound.arguments.items())


def is_kept(module, line, first_release):
    name, called, then = line.rstrip(")").partition("(")
    *above, last = name.split(".")
    owner = reduce(lambda outer, inner: getattr(outer, inner, None), above, module)
    if not hasattr(owner, last):
        return any(last in inspect.get_annotations(kind) for kind in getattr(owner, "__mro__", ()))
    now = getattr(owner, last)
    if not called:
        return not inspect.isfunction(now)
    if isinstance(now, property):
        return first_release  # stands for a method; test_calls.py calls it
    key = f"{now.__module__.removeprefix('faceloom.')}:{now.__qualname__}" if first_release else ""
    renamed = dict(row for each, row in _former_calls._ARGUMENTS.items() if each in (key, f"{key}.__init__"))
    return key in _former_calls._FORMS or binds(then, parameters(now), renamed)  # test_calls.py calls each form


@pytest.mark.parametrize("release", NOT_KEPT)
def test_the_calls_and_attributes_of_a_release_are_kept(release):
    broken = set()
    for line in Path(__file__).with_name(f"{release}.txt").read_text().splitlines():
        if not line.startswith(" "):
            home, module = line, import_module(line)
        elif not is_kept(module, line.strip(), release == "ab3663c"):
            broken.add(f"{home}.{line.strip().partition('(')[0]}")
    assert broken == NOT_KEPT[release]


@pytest.mark.parametrize("now", [lambda a, c=0: 0, lambda a, c=0, b=0: 0, lambda a, b: 0, lambda a, *, b=0: 0])
def test_a_parameter_that_is_renamed_moved_or_required_is_noticed(now):
    assert binds("a b=", parameters(lambda a, b=0, c=0: 0), {})
    assert not binds("a b=", parameters(now), {})
