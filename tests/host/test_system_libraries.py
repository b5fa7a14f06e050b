"""What is said where the system lacks a library, by errors that raise what the loader says."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from faceloom.host.system_libraries import DEBIAN_PACKAGES, missing_library
from faceloom.runtime.call_errors import reason

NOT_FOUND = "{}: cannot open shared object file: No such file or directory"
ROOT = Path(__file__).parents[2]


def test_the_packages_are_those_that_make_installs_and_the_docs_name():
    assert f"\nDEBIAN_PACKAGES := {DEBIAN_PACKAGES}\n" in (ROOT / "Makefile").read_text("utf-8")
    assert f"\napt-get install {DEBIAN_PACKAGES}\n" in (ROOT / "docs/start/installing.md").read_text("utf-8")


@pytest.mark.parametrize("library", ["libGL.so.1", "libgthread-2.0.so.0"])
def test_a_library_that_is_missing_is_named_with_the_packages(library):
    told = missing_library(NOT_FOUND.format(library))
    assert told.startswith(f"the system library {library},")
    assert told.endswith(f"apt-get install {DEBIAN_PACKAGES}")


def test_a_library_of_another_origin_is_not_explained():
    assert missing_library(NOT_FOUND.format("libcudart.so.12")) is None


def test_a_command_that_cannot_import_opencv_tells_it():
    program = f"""
import sys
from importlib.abc import MetaPathFinder

class WithoutLibrary(MetaPathFinder):
    def find_spec(self, name, path, target=None):
        if name == "cv2":
            raise ImportError({NOT_FOUND.format("libGL.so.1")!r})

sys.meta_path.insert(0, WithoutLibrary())
from faceloom.cli import main
main(["build", "footage", "--out", "dataset", "--plan"])
"""
    ended = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 2
    assert re.fullmatch(r"error: the system library libGL\.so\.1, .*\n", ended.stderr)


def test_of_a_ray_worker_that_could_not_start_it_is_all_that_is_told():
    trace = f"Traceback (most recent call last):\n  File ...\nImportError: {NOT_FOUND.format('libGL.so.1')}\n\nThe actor died"
    assert reason(RuntimeError(trace)) == missing_library(trace)
