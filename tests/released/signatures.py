"""Lists the public names of the release in the current folder, by importing it.

    git archive COMMIT | tar -x -C FOLDER && cd FOLDER && python PATH/signatures.py > COMMIT.txt

A line is a module, or an indented name of it with its parameters: ``=`` marks a default, and keywords follow ``*``.
"""

import inspect
import sys
from importlib import import_module
from pathlib import Path

PACKAGES = ("animation", "curation", "evaluation", "faceloom", "landmarks", "shards", "training")


def parameters(thing):
    """Those of a function, or of a class with a constructor of ours; else None."""
    if inspect.isclass(thing):
        thing = thing.__init__
        if getattr(thing, "__module__", "").partition(".")[0] not in PACKAGES:
            return None
    if not inspect.isfunction(thing) and not inspect.ismethod(thing):
        return None
    implicit = "self", "cls", "_ray_trace_ctx"  # some versions of Ray add the last to the methods of an actor
    return [each for each in inspect.signature(thing).parameters.values() if each.name not in implicit]


def line(name, thing):
    if (found := parameters(thing)) is None:
        return f" {name}"
    positional, keyword = (
        [each.name + "=" * (each.default is not each.empty) for each in found if each.kind is kind]
        for kind in (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
    )
    return f" {name}({' '.join([*positional, *['*'][: len(keyword)], *keyword])})"


def lines():
    prefix = "faceloom." if Path("faceloom/curation").exists() else ""
    for path in sorted(path for package in PACKAGES for path in Path(package).rglob("[a-z]*.py")):
        if path.parts[:2] == ("faceloom", "cli") or any(part.startswith("_") for part in path.parts):
            continue
        module = import_module(prefix * (path.parts[0] != "faceloom") + ".".join(path.with_suffix("").parts))
        yield module.__name__
        for name, thing in vars(module).items():
            is_code = inspect.isclass(thing) or inspect.isfunction(thing)
            if name.startswith("_") or not is_code or thing.__module__ != module.__name__:
                continue
            yield line(name, thing)
            for member in {**inspect.get_annotations(thing), **vars(thing)} if inspect.isclass(thing) else ():
                if member == "__call__" or not member.startswith(("_", "model_config", "model_post_init")):
                    yield line(f"{name}.{member}", getattr(thing, member, None))


if __name__ == "__main__":
    sys.path[0] = str(Path.cwd())
    sys.stdout.writelines(f"{each}\n" for each in lines())
