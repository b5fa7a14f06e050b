"""A plugin: ``--record=FOLDER`` notes the duration of each test, and the statements that it reaches in any process.

Only statements inside functions count, because imports reach the others. A fixture that tests share has its own entry.
"""

import ast
import json
import marshal
import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pytest

from tests.startup import probes


def pytest_addoption(parser):
    parser.addoption("--record", type=Path, metavar="FOLDER", help="record the run for python -m tests.budget.choose")


@pytest.hookimpl(tryfirst=True)  # before the fork server imports anything
def pytest_configure(config):
    if not config.option.record:
        return
    folder = config.option.record.resolve()
    if not hasattr(config, "workerinput"):
        folder.mkdir(parents=True)
        _compile_with_probes(config.rootpath, folder)
    hits = folder / f"{os.getpid()}.hits"
    hits.write_bytes(bytes(len((folder / "statements.txt").read_text().splitlines())))
    os.environ[probes.HITS] = str(hits)
    config.pluginmanager.register(_Recorder(np.frombuffer(probes.attach(), np.uint8), hits.with_suffix(".jsonl")))


def _compile_with_probes(root: Path, folder: Path) -> None:
    statements = []
    for parent, _, names in sorted(os.walk(root / "faceloom", followlinks=True)):
        for path in (Path(parent, name) for name in sorted(names) if name.endswith(".py")):
            source = path.read_bytes()
            if re.search(rb"(?<!\bre)\.compile\(", source):  # torch.compile cannot trace a probe.
                continue
            tree = ast.parse(source)
            _add_probes(tree, str(path.resolve().relative_to(root)), statements)
            compiled = Path(f"{folder}/code{path}")
            compiled.parent.mkdir(parents=True, exist_ok=True)
            compiled.write_bytes(marshal.dumps(compile(tree, path, "exec")))
    (folder / "statements.txt").write_text("".join(f"{statement}\n" for statement in statements))


def _add_probes(node: ast.AST, file: str, statements: list[str], in_function: bool = False) -> None:
    in_function |= isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    for field in ("body", "handlers", "cases", "orelse", "finalbody"):
        probed = []
        for child in getattr(node, field, ()):
            is_docstring = isinstance(child, ast.Expr) and isinstance(child.value, ast.Constant)
            if in_function and isinstance(child, ast.stmt) and not is_docstring:
                probe = ast.parse(f"{probes.NAME}[{len(statements)}] = 1").body[0]
                probed.append(ast.increment_lineno(probe, child.lineno - 1))
                statements.append(f"{file}:{child.lineno}")
            _add_probes(child, file, statements, in_function)
            probed.append(child)
        if probed:
            setattr(node, field, probed)


class _Recorder:
    def __init__(self, hits: np.ndarray, log: Path):
        self._hits, self._log = hits, log
        self._open: list[dict] = []
        self._names: dict[pytest.FixtureDef, str] = {}
        self._since = time.perf_counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        request = item._request  # it also knows the fixtures that a test asks for as it runs
        with self._entry(item.nodeid) as entry:
            result = yield
            entry["fixtures"] = [self._names[each] for each in request._fixture_defs.values() if each in self._names]
        return result

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef, request):
        if fixturedef.scope == "function":
            return (yield)
        owner = request.node.nodeid or fixturedef.func.__module__
        self._names[fixturedef] = f"{owner}::{fixturedef.argname}[{request.param_index}]"
        with self._entry(self._names[fixturedef]):
            return (yield)

    @contextmanager
    def _entry(self, name: str) -> Iterator[dict]:
        self._charge()
        self._open.append(entry := {"name": name, "seconds": 0.0, "statements": set()})
        try:
            yield entry
        finally:
            self._charge()
            with self._log.open("a") as log:
                log.write(json.dumps(self._open.pop(), default=sorted) + "\n")

    def _charge(self) -> None:
        """Give the time and the hits since the last call to the innermost entry."""
        # Other processes go on writing, and numpy refuses to search an array that changes.
        reached, now = np.flatnonzero(self._hits.copy()), time.perf_counter()
        self._hits[reached] = 0
        if self._open:
            self._open[-1]["seconds"] += now - self._since
            self._open[-1]["statements"].update(reached.tolist())
        self._since = now
