import json
import os
import pwd
import re
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest
import ray
from ray._private import services
from ray._private.utils import validate_socket_filepath
from ray._private.worker import _merge_runtime_env
from ray.exceptions import AuthenticationError

from faceloom.errors import UserError
from faceloom.runtime import cluster
from tests.waiting import reserved_port


@pytest.fixture
def joined(monkeypatch) -> dict[str, Any]:
    """What Ray is asked for."""
    asked: dict[str, Any] = {}
    monkeypatch.setattr(ray, "is_initialized", lambda: False)
    monkeypatch.setattr(ray, "init", lambda **options: asked.update(options))
    monkeypatch.setattr(ray, "cluster_resources", dict)
    monkeypatch.setattr("faceloom.runtime.nodes.external_driver._has_node", lambda: True)
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setenv("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", os.environ.get("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "1"))
    return asked


def test_workers_look_for_models_where_the_driver_does(joined, monkeypatch, tmp_path: Path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FACELOOM_MODELS", "models")
    cluster.connect("auto")
    assert joined["runtime_env"]["env_vars"]["FACELOOM_MODELS"] == str(tmp_path / "models")


def test_without_a_folder_of_the_drivers_each_node_keeps_its_own(joined, monkeypatch):
    monkeypatch.delenv("FACELOOM_MODELS", raising=False)
    cluster.connect("auto")
    assert "FACELOOM_MODELS" not in joined["runtime_env"]["env_vars"]


def test_variables_that_a_submitted_job_sets_are_left_to_it(joined, monkeypatch):
    job = {"runtime_env": {"env_vars": {"FACELOOM_MODELS": "/models"}}, "metadata": {}}
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", json.dumps(job))
    monkeypatch.setenv("FACELOOM_MODELS", "/models")
    cluster.connect("auto")
    merged = _merge_runtime_env(job["runtime_env"], joined["runtime_env"])
    assert merged is not None, "Ray sees a conflict"
    assert merged["env_vars"] == {"FACELOOM_MODELS": "/models"} | joined["runtime_env"]["env_vars"]
    assert "PYTHONUTF8" in merged["env_vars"]


def test_a_job_joins_the_cluster_that_runs_it(joined, monkeypatch):
    monkeypatch.setenv("RAY_ADDRESS", "auto")
    cluster.connect(None)
    assert joined["address"] == "auto"


def test_an_address_that_is_given_comes_before_the_one_in_the_environment_and_nothing_joins_by_accident(
    joined, monkeypatch
):
    cluster.connect(None)
    assert joined["address"] == "local"
    monkeypatch.setenv("RAY_ADDRESS", "elsewhere")
    cluster.connect("auto")
    assert joined["address"] == "auto"


@pytest.fixture
def outward(monkeypatch) -> str:
    """What Ray takes for this machine's address in the network."""
    monkeypatch.setattr(services, "get_node_ip_address", lambda *_: "127.0.0.2")
    return "127.0.0.2"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_port_that_is_open_only_on_loopback_is_refused_because_ray_dials_another_address(joined, outward, host):
    with socket.create_server(("127.0.0.1", 0)) as tunnel:
        port = tunnel.getsockname()[1]
        assert services.canonicalize_bootstrap_address(f"{host}:{port}") == f"{outward}:{port}"
        with pytest.raises(
            UserError, match=rf"connects to this machine's address {outward} .* ssh tunnel.*ray job submit"
        ):
            cluster.connect(f"{host}:{port}")
        assert not joined


def test_loopback_finds_a_head_that_listens_where_ray_dials(joined, outward):
    with socket.create_server((outward, 0)) as head:
        cluster.connect(f"127.0.0.1:{head.getsockname()[1]}")
    assert joined


def test_every_advice_to_start_a_head_first_sets_the_mode_and_then_makes_the_token(joined, outward):
    """Ray starts no head without a token."""
    with pytest.raises(UserError) as refusal:
        cluster.connect(f"127.0.0.1:{reserved_port()}")
    pages = (page.read_text("utf-8") for page in (Path(__file__).parents[2] / "docs").rglob("*.md"))
    recipes = [block for page in pages for block in page.split("```")[1::2] if "ray start --head" in block]
    assert recipes
    for advice in (str(refusal.value), *recipes):
        assert re.search(r"(?s)export RAY_AUTH_MODE=token.*ray get-auth-token --generate.*ray start --head", advice)


def test_a_missing_token_is_told_without_a_traceback(joined, monkeypatch):
    def refuse(**_: Any) -> None:
        raise AuthenticationError("no token")

    monkeypatch.setattr(ray, "init", refuse)
    with pytest.raises(UserError, match=r"requires an authentication token; copy ~/\.ray/auth_token"):
        cluster.connect("auto")


def test_sockets_find_room_whatever_the_folder_for_temporary_files(joined, monkeypatch, tmp_path: Path):
    long = tmp_path / ("x" * 60)
    long.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(long))
    monkeypatch.delenv("RAY_TMPDIR", raising=False)
    cluster.connect(None)
    validate_socket_filepath(f"{joined['_temp_dir']}/session_2026-12-19_19-01-53_353485_4194304/sockets/plasma_store")
    assert os.access(Path(joined["_temp_dir"]).parent, os.W_OK)
    assert joined["object_spilling_directory"] == str(long)

    monkeypatch.setattr(tempfile, "tempdir", "/dev/shm")  # noqa: S108 - nothing is written there
    monkeypatch.setenv("RAY_TMPDIR", "/absent")
    cluster.connect(None)
    assert joined["_temp_dir"] == "/dev/shm/ray"  # noqa: S108

    monkeypatch.setattr(os, "access", lambda *_: False)
    with pytest.raises(
        UserError, match=r"Ray cannot store its files in /absent; set RAY_TMPDIR .* at most 39 characters$"
    ):
        cluster.connect(None)


def test_a_user_without_a_home_folder_has_a_token_for_the_cluster(joined, monkeypatch, tmp_path: Path):
    monkeypatch.setenv("RAY_AUTH_TOKEN", "")  # so that it is removed afterwards
    monkeypatch.delenv("RAY_AUTH_TOKEN")
    monkeypatch.setenv("HOME", str(tmp_path))
    cluster.connect(None)
    assert "RAY_AUTH_TOKEN" not in os.environ
    monkeypatch.delenv("HOME")
    monkeypatch.setattr(pwd, "getpwuid", lambda uid: {}[uid])
    cluster.connect(None)
    assert len(os.environ["RAY_AUTH_TOKEN"]) == 64


def test_only_its_owner_can_read_the_token_of_a_local_cluster(joined, monkeypatch, tmp_path: Path):
    monkeypatch.delenv("RAY_AUTH_MODE")
    monkeypatch.setenv("RAY_AUTH_TOKEN", "")
    monkeypatch.setenv("HOME", str(tmp_path))
    cluster.connect(None)
    (file,) = (tmp_path / ".ray").iterdir()
    token = file.read_text()
    assert (file.name, len(token), file.stat().st_mode & 0o777) == ("auth_token", 64, 0o600)

    file.chmod(0o644)  # as an earlier Ray has left it
    cluster.connect(None)
    assert (file.read_text(), file.stat().st_mode & 0o777, os.environ["RAY_AUTH_TOKEN"]) == (token, 0o600, "")

    file.symlink_to(of_team := file.rename(tmp_path / "team"))
    of_team.chmod(0o640)
    cluster.connect(None)
    assert of_team.stat().st_mode & 0o777 == 0o640
    assert os.environ["RAY_AUTH_TOKEN"] not in ("", token)


def test_workers_read_names_of_files_as_the_driver_does(joined):
    cluster.connect("auto")
    assert joined["runtime_env"]["env_vars"]["PYTHONUTF8"] == "1"


def test_workers_use_the_memory_of_a_frame_again(joined):
    cluster.connect("auto")
    script = (
        "import resource\n"
        "for _ in range(20): frames = [bytearray(1920 * 1080 * 3) for _ in range(3)]; del frames\n"
        "print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt)"
    )
    usual, workers = (
        int(subprocess.check_output([sys.executable, "-S", "-c", script], env=variables))
        for variables in ({}, joined["runtime_env"]["env_vars"])
    )
    assert workers < usual / 4


def test_small_results_between_frames_do_not_make_a_workers_heap_grow(joined):
    cluster.connect("auto")
    script = """
import av
from faceloom.video.colours import RgbConverter
from faceloom.runtime.pools.memory_limit import resident_mib
frame, convert, results = av.VideoFrame(1920, 1080, "yuv420p"), RgbConverter(), []
before = resident_mib()
for _ in range(100):  # 593 MiB in all
    pixels = convert(frame)
    results += [pixels.ravel()[:size].copy() for size in range(8, 128, 4)]
print(resident_mib() - before)
"""
    variables = os.environ | joined["runtime_env"]["env_vars"]
    assert float(subprocess.check_output([sys.executable, "-c", script], env=variables)) < 150


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("", "glibc.malloc.hugetlb=1:glibc.malloc.tcache_count=0"),
        (
            "glibc.rtld.nns=8:glibc.malloc.hugetlb=0",
            "glibc.malloc.hugetlb=0:glibc.malloc.tcache_count=0:glibc.rtld.nns=8",
        ),
    ],
)
def test_a_tunable_of_the_driver_replaces_only_the_one_of_its_name(joined, monkeypatch, given, expected):
    monkeypatch.setenv("GLIBC_TUNABLES", given)
    cluster.connect("auto")
    assert joined["runtime_env"]["env_vars"]["GLIBC_TUNABLES"] == expected


def test_a_machine_too_busy_to_start_ray_is_told_without_a_traceback(joined, monkeypatch):
    def start(message: str) -> None:
        def fail(**_: Any) -> None:
            raise Exception(message)

        monkeypatch.setattr(ray, "init", fail)
        cluster.connect(None)

    with pytest.raises(UserError, match=r"Ray did not start on this machine within 30 s.*--address"):
        start("The current node timed out during startup. This could happen because some of the raylet failed.")
    with pytest.raises(Exception, match="something else"):
        start("something else")


def test_a_busy_machine_may_need_a_second_try_to_start_ray(joined, monkeypatch):
    tries = iter(["The current node timed out during startup.", ""])

    def init(**arguments: Any) -> None:
        if message := next(tries):
            raise Exception(message)
        joined.update(arguments, second=True)

    monkeypatch.setattr(ray, "init", init)
    cluster.connect(None)
    assert joined["second"]
    assert joined["address"] == "local"
