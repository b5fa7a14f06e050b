"""What all tests have in common."""

import gc
import multiprocessing
import os
import runpy
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import pytest
from hypothesis import settings

from tests import STARTUP, fetched, offline

# The fixtures import these: the process that only hands out tests needs none of them.
if TYPE_CHECKING:
    from playwright.sync_api import Browser

    from tests.browser import Visit
    from tests.s3 import Endpoint

# Without this, pytest would explain a failed assert only in a test file, and not in the helpers beside it.
pytest.register_assert_rewrite(*(f"tests.{file.parent.name}" for file in Path(__file__).parent.glob("*/__init__.py")))

pytest_plugins = [
    "tests.closing",
    "tests.scratch",
    "tests.skips",
    "tests.fork_server",
    "tests.budget.deferring",
    "tests.budget.record",
]

# For the one slow test that needs a real model of the hub. Processes of pytest-xdist inherit it.
os.environ.setdefault("USERS_HF_HUB_CACHE", os.environ.get("HF_HUB_CACHE", ""))

# Whatever needs a model that is not here would fetch it: tests, and the commands that they run, find no index to do so.
# What the Hugging Face cache of this machine holds must make no difference either.
os.environ |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "", "PIP_CONFIG_FILE": os.devnull}
os.environ |= {"FACELOOM_THIRD_PARTY_MODELS": "only"}  # so that no test asks the makers' servers
os.environ |= {"HF_HUB_OFFLINE": "1", "HF_HUB_CACHE": "/dev/null/hub", "HF_HUB_DISABLE_TELEMETRY": "1"}
os.environ |= offline.CLIENTS

# With these, Typer and Rich would colour what the tests read.
for _name in ("GITHUB_ACTIONS", "FORCE_COLOR", "PY_COLORS"):
    os.environ.pop(_name, None)

# Ray's workers would give way to all other processes, and get next to no time while two other tests compute.
os.environ |= {"RAY_worker_niceness": "0"}

# OpenCV's threads would spin while they wait for a core that another test has.
os.environ |= {"OPENCV_FOR_THREADS_NUM": "1"}

# What joins a cluster needs the token with which it was started, and sends it only in this mode.
os.environ |= {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "0" * 64}

# For this process and all that it starts.
runpy.run_path(str(STARTUP / "sitecustomize.py"))
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(STARTUP)]))

# glibc would give the memory of each frame and tensor back to the system, and fetch it again page by page.
_MALLOC = ("hugetlb=1", f"mmap_threshold={32 << 20}", f"trim_threshold={256 << 20}")
os.environ.setdefault("GLIBC_TUNABLES", ":".join(f"glibc.malloc.{setting}" for setting in _MALLOC))

# The same examples every time. How long one takes depends on what else the machine does.
settings.register_profile("repeatable", deadline=None, derandomize=True)
settings.load_profile("repeatable")

# Tests set variables, such as credentials, which the workers of a fork server from an earlier test would not see.
multiprocessing.set_start_method("fork", force=True)


def pytest_collection_finish() -> None:
    """Spare the garbage collector the millions of objects of all that was imported."""
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Iterator[None]:
    """A cluster that was started in ``tmp_path`` ends with its test, because no worker can start in a removed folder."""
    import ray

    from faceloom.runtime.nodes.shutdown import disconnect

    was_up = ray.is_initialized()
    try:
        return (yield)
    finally:
        if not was_up and ray.is_initialized() and item.funcargs.get("tmp_path") in (Path.cwd(), *Path.cwd().parents):
            disconnect()


@pytest.fixture(scope="module", autouse=True)
def _ray(request: pytest.FixtureRequest) -> Iterator[None]:
    """A cluster that a command starts in this process serves the other tests of the file, and ends with them."""
    import ray

    from faceloom.runtime.nodes.shutdown import disconnect
    from tests.clusters import lean
    from tests.e2e.command import stop_clusters

    with lean():
        yield
    if ray.is_initialized():
        disconnect()
    if request.path.parent.name != "e2e":  # there, the next file needs one, too
        stop_clusters()


@pytest.fixture(scope="session", autouse=True)
def _memory() -> None:
    from tests import remembering

    remembering.install()


@pytest.fixture(scope="module", autouse=True)
def _networks(request: pytest.FixtureRequest) -> None:
    """Most tests show the networks the same few clips. Their own tests get no help."""
    from tests import remembering

    own = request.path.parent.name == "landmarks" or request.path.stem in ("test_dlib", "test_text")
    remembering.enabled = not own


@pytest.fixture(scope="session", autouse=True)
def _checked_video() -> None:
    """It is checked once per process, so that must not happen while a test counts or breaks the calls of PyAV."""
    from faceloom.curation.execution.self_test import check_video

    check_video()


@pytest.fixture(scope="session", autouse=True)
def _no_reserve() -> None:
    """The shard cache would keep no copy on a disk with less than 10 GiB free."""
    from faceloom.storage import node_cache

    node_cache._MIN_FREE_BYTES = 1 << 20


@pytest.fixture(scope="session", autouse=True)
def _transfers_folder() -> Path:
    """It is made once per process, so it must not lie in the temporary folder of one test."""
    from faceloom.storage import transfers

    return transfers.current().scratch.folder


@pytest.fixture(scope="session")
def browser() -> "Browser":
    """One for all tests of a process: Playwright's synchronous interface cannot be entered a second time."""
    from tests.browser import chromium
    from tests.closing import UNTIL_THE_END

    return UNTIL_THE_END.enter_context(chromium())


@pytest.fixture
def visit(browser: "Browser") -> Iterator["Visit"]:
    from tests.browser import visiting

    with visiting(browser) as visit:
        yield visit


@pytest.fixture(scope="session")
def _endpoint() -> "Endpoint":
    from tests.closing import UNTIL_THE_END
    from tests.s3 import s3_endpoint

    return UNTIL_THE_END.enter_context(s3_endpoint())


@pytest.fixture
def s3(_endpoint: "Endpoint", monkeypatch: pytest.MonkeyPatch) -> "Endpoint":
    """An S3 endpoint with an empty bucket, which this process and its children use."""
    for name, value in _endpoint.environment.items():
        monkeypatch.setenv(name, value)
    _endpoint.empty()
    return _endpoint


@pytest.fixture(scope="session")
def task_file() -> Path:
    """MediaPipe's FaceLandmarker."""
    return fetched.model("face_landmarker")


@pytest.fixture(scope="session")
def man() -> np.ndarray:
    """``[120, 144, 176, 3]`` RGB at 29.97 fps: one man, talking in a car; the face is 56 px high."""
    return fetched.frames("demo/carphone_pristine.mp4")


Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Run:
    """``run(*arguments)`` is the command ``faceloom``: exit code, standard output, standard error."""
    from faceloom import cli

    monkeypatch.setenv("COLUMNS", "160")

    def command(*arguments: object) -> tuple[int, str, str]:
        code = 0
        try:
            cli.main([str(argument) for argument in arguments])
        except SystemExit as end:
            code = int(end.code or 0)
        return (code, *capsys.readouterr())

    return command
