"""A build in a notebook, and Ray under uv."""

import base64
import json
import re
import shutil
import subprocess
import sys
from importlib.util import find_spec
from ipaddress import ip_address
from pathlib import Path

import nbclient
import nbformat
import pytest

from faceloom.shards.video import decode_video
from tests import fetched
from tests.e2e.command import FRESH, environment_with

pytestmark = pytest.mark.e2e
LISTENING = """
import json, psutil, ray
from ray._private import ray_constants
from ray._private.authentication.authentication_utils import is_token_auth_enabled
from faceloom.runtime.cluster import connect

connect(None)
assert ray.get(ray.remote(is_token_auth_enabled).remote()) and ray_constants.ENABLE_RAY_CLUSTER
own = {each.pid for each in (psutil.Process(), *psutil.Process().children(recursive=True))}
print(json.dumps([each.laddr.ip for each in psutil.net_connections() if each.pid in own and each.status == "LISTEN"]))
"""


def test_the_notebook_runs_in_a_kernel_without_widgets(tmp_path):
    assert find_spec("ipywidgets") is None
    (tmp_path / "footage").mkdir()
    shutil.copy(fetched.model("demo/woman.mp4"), tmp_path / "footage")
    notebook = nbformat.read(Path(__file__).parents[2] / "examples/notebook.ipynb", 4)

    nbclient.NotebookClient(notebook).execute(cwd=tmp_path, env=environment_with(None))

    *_, seconds, rows, played, batch = (cell.outputs[-1].data for cell in notebook.cells if cell.cell_type == "code")
    assert ("'seconds': " in seconds["text/plain"], "'prompt': " in rows["text/plain"]) == (True, True)
    assert len(decode_video(base64.b64decode(re.search(r'base64,([^"]+)', played["text/html"])[1]))) == 49
    assert "49, 480, 720, 3]" in batch["text/plain"]


def test_a_cluster_of_its_own_starts_under_uv_with_a_token_and_only_on_loopback(tmp_path):
    (tmp_path / "pyproject.toml").write_text('[project]\nname = "mine"\nversion = "1"\n')
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/listen.py").write_text(LISTENING)
    variables = environment_with(FRESH | {"UV_PROJECT_ENVIRONMENT": sys.prefix, "RAY_ADDRESS": "local"})
    command = [sys.executable, "-m", "uv", "run", "--no-sync", "--offline", "python", "bin/listen.py"]

    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)

    assert done.returncode == 0, done.stderr
    addresses = [ip_address(each.removeprefix("::ffff:")) for each in json.loads(done.stdout)]
    assert len(addresses) > 2
    assert [each for each in addresses if not each.is_loopback] == []
