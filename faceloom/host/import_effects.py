"""Tell from the source of a user's Python files whether importing them may set up state in the process.

Such state is a random seed, a per-thread setting such as ``torch.set_grad_enabled``, or a scratch file. The files are
only parsed. A call, a decorator or an import counts unless it is known to be harmless, and so does a class's hook.
"""

import ast
import sys
from collections.abc import Mapping, Set
from pathlib import Path

_HARMLESS_PACKAGES = sys.stdlib_module_names | {
    "PIL",
    "cv2",
    "faceloom",
    "numpy",
    "pydantic",
    "scipy",
    "torch",
    "torchvision",
    "transformers",
}
"""The packages whose import sets no seed and no per-thread setting. Faceloom's own forks inherit them, too."""
_DECLARATIONS = {
    "Field",
    "Limit",
    "Path",
    "cache",
    "cached_property",
    "classmethod",
    "dataclass",
    "inference_mode",
    "lru_cache",
    "no_grad",
    "override",
    "property",
    "staticmethod",
}
"""The calls and decorators that a user's class declares its settings and methods with. They have the same result in
every process.
"""


def may_have_import_effects(files: Mapping[str, Path]) -> bool:
    """Return whether importing these modules may do more than define names.

    Args:
        files: Maps the name of each module to its file. The modules may import each other.
    """
    known_packages = _HARMLESS_PACKAGES | {name.partition(".")[0] for name in files}
    try:
        trees = [ast.parse(path.read_bytes()) for path in files.values()]
    except OSError, SyntaxError, ValueError:  # For example, the module is compiled, or lies in a zip file.
        return True
    return any(_has_call(tree) or _has_hook(tree) or _imports_other_package(tree, known_packages) for tree in trees)


def _has_call(node: ast.AST) -> bool:
    """Return whether code has a call or a decorator outside its functions' bodies, other than a declaration."""
    callees = [node.func] if isinstance(node, ast.Call) else []
    callees += [decorator for decorator in getattr(node, "decorator_list", ()) if not isinstance(decorator, ast.Call)]
    if any(ast.unparse(callee).rpartition(".")[2] not in _DECLARATIONS for callee in callees):
        return True
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
        return any(map(_has_call, [node.args, *getattr(node, "decorator_list", ())]))
    return any(map(_has_call, ast.iter_child_nodes(node)))


def _has_hook(tree: ast.Module) -> bool:
    """Return whether a module has code that Python may run without a visible call: a metaclass, or a special method such
    as ``__init_subclass__``. ``__call__``, which every measure defines, does not count.
    """
    return any(
        (isinstance(node, ast.keyword) and node.arg == "metaclass")
        or (isinstance(node, ast.FunctionDef) and node.name.endswith("__") and node.name != "__call__")
        for node in ast.walk(tree)
    )


def _imports_other_package(tree: ast.Module, known_packages: Set[str]) -> bool:
    """Return whether a module imports a package that is not among ``known_packages``.

    An import inside a function counts too, because this process runs some of them, such as a measure's ``fetch``.
    """
    names = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            names.append(node.module)
    return any(name.partition(".")[0] not in known_packages for name in names)
