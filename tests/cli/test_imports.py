"""Commands that only read a dataset import no library that they do not use."""

import shlex
import shutil
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions
from importlib.util import find_spec
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests import fetched
from tests.archives import unpack
from tests.e2e.command import FRESH, environment_with
from tests.stored_data.make_builds import BUILD, FOOTAGE

ROOT = Path(__file__).parents[2]
SETTINGS = {"annotated-types", "packaging", "pydantic", "pydantic-core", "pyyaml"}
READING = SETTINGS | {"cloudpickle", "google-crc32c", "numpy", "pyarrow", "safetensors"}  # PyArrow imports the first
COMMAND = READING | {"rich", "typer"}
ANALYSIS = COMMAND | {
    "ai-edge-litert",
    "av",
    "flatbuffers",
    "opencv-python",
    "pillow",
    "pillow-heif",
    "psutil",
    "scipy",
}
"""What the steps of curation need. `what-if` runs them again on the stored analysis."""
HTTP = {"chardet", "requests", "urllib3"}
REBUILD = shlex.join([*BUILD, "--out", "finished"])
ALLOWED = {
    "status finished": COMMAND,
    "verify finished": COMMAND,
    "people finished": COMMAND,
    "audit sql finished 'SELECT count(*) FROM ledger'": COMMAND | {"duckdb"},
    "copies finished": COMMAND | {"duckdb", "psutil", "scipy"},
    "captions finished": ANALYSIS | HTTP,
    "explain finished third.mp4": COMMAND,
    "what-if finished --set crop.max_upscale=4": ANALYSIS,
    "takedown finished --source third.mp4 --plan": ANALYSIS | {"duckdb"},
    REBUILD: ANALYSIS | {"duckdb"},  # The first run of a later release writes the audit page again.
}
RUN_COMMAND = """
from faceloom.cli import main
try:
    main(sys.argv[1:])
except SystemExit as end:
    assert not end.code
"""

PANDAS_MEASURE = """
import pandas as pd
import pyarrow as pa
from faceloom import Measure

assert pa.table(pd.DataFrame({"level": [1.0, None]}))["level"].null_count == 1

class Dark(Measure):
    def __call__(self, window):
        return {}
"""


@pytest.fixture(scope="module")
def libraries():
    """The packages that Faceloom requires, each with its top-level modules. What they require in turn is up to them."""
    required = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["dependencies"]
    modules = {canonicalize_name(Requirement(text).name): set() for text in required}
    for module, packages in packages_distributions().items():
        for package in modules.keys() & map(canonicalize_name, packages):
            modules[package].add(module)
    assert "cv2" in modules["opencv-python"]
    return modules


@pytest.fixture
def list_modules(tmp_path):
    """Runs code in a fresh interpreter beside the finished build of a release, and gives the modules that it imported."""
    unpack(ROOT / "tests/stored_data/dd856615.tar.xz", tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")

    def run(code, *arguments):
        command = [sys.executable, "-P", "-c", f"import sys\n{code}\nprint(*sys.modules)", *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=environment_with(FRESH), stdout=subprocess.PIPE, check=True)
        return set(done.stdout.decode().splitlines()[-1].split())

    return run


def name_packages(libraries, imported):
    return {package for package, modules in libraries.items() if modules & imported}


@pytest.mark.parametrize("line", ALLOWED, ids=lambda line: line.split()[0])
def test_a_command_imports_only_its_libraries(list_modules, libraries, line):
    imported = list_modules(RUN_COMMAND, *shlex.split(line))
    assert "pyarrow" in imported
    assert name_packages(libraries, imported) - ALLOWED[line] == set()


@pytest.mark.parametrize(
    "line", ["status finished", "verify finished", "people finished", "explain finished third.mp4"]
)
def test_a_quick_command_does_not_import_pandas(list_modules, line):
    entry_point = RUN_COMMAND.replace("faceloom.cli", "faceloom.__main__").replace("main(sys.argv[1:])", "main()")
    imported = list_modules(entry_point, *shlex.split(line))
    assert ("pyarrow" in imported, "pandas" in imported) == (True, False)


def test_a_users_measure_can_pass_pandas_objects_to_pyarrow(list_modules, tmp_path):
    (tmp_path / "dark.py").write_text(PANDAS_MEASURE)
    list_modules(
        "from faceloom.arrow.pandas_check import skip_pandas_check; skip_pandas_check()\n"
        "from faceloom.curation.measure.loading.code import find_measure_class; find_measure_class('dark.py:Dark')"
    )


def test_a_build_with_nothing_new_imports_no_code_that_does_the_work(list_modules, libraries):
    list_modules(RUN_COMMAND, *shlex.split(REBUILD))
    imported = list_modules(RUN_COMMAND, *shlex.split(REBUILD))
    assert name_packages(libraries, imported) <= ANALYSIS - {"ai-edge-litert", "flatbuffers"}
    workers = {
        "faceloom.audit.page.page",
        "faceloom.builder.forecast.plan",
        "faceloom.builder.summary.gains",
        "faceloom.captioning.captioner",
        "faceloom.curation.pipeline.clip",
        "faceloom.curation.run",
        "faceloom.duplicates.search",
        "faceloom.stills.update",
    }
    assert all(map(find_spec, workers))
    assert imported & workers == set()


def test_opening_a_dataset_imports_only_the_libraries_of_its_tables(list_modules, libraries):
    imported = list_modules("import faceloom; assert len(faceloom.open('finished').samples())")
    assert name_packages(libraries, imported) - READING == set()
