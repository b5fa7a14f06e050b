"""Under ``pytest --record``, each statement of Faceloom sets one byte of a file that all processes of a test share.

coverage.py saves when a process ends, but Ray kills its workers. Its tracer would also distort the durations.
"""

# ruff: noqa: PTH120, PTH123 - pathlib is slow to import

import builtins
import marshal
import mmap
import os
from importlib.machinery import SourceFileLoader

HITS = "TESTS_HITS"
"""The variable with that file's path. The code with the probes is beside it, in ``code/``."""
NAME = "__hits__"
_maps = []  # a map closes its descriptor when it is freed, and in a fork that number may be another file's by then
_get_plain_code = SourceFileLoader.get_code


def attach() -> mmap.mmap:
    """Give the probes the file that the environment names, and import modules with probes from now on."""
    path = os.environ[HITS]
    with open(path, "r+b") as file:
        _maps.append(mmap.mmap(file.fileno(), 0))
    setattr(builtins, NAME, _maps[-1])

    def get_code(loader, name):
        try:
            with open(f"{os.path.dirname(path)}/code{loader.path}", "rb") as file:
                return marshal.loads(file.read())  # noqa: S302 - this run wrote it
        except OSError:
            return _get_plain_code(loader, name)

    SourceFileLoader.get_code = get_code
    return _maps[-1]
