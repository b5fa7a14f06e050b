"""The paper's system needs no add-on, from a real video to an animated portrait."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import av
import pytest

from tests import add_ons, fetched
from tests.e2e.command import FRESH, environment_with

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[2]
PROGRAM = """
import json, shlex
import faceloom
from faceloom.cli import main

def run(line):
    try:
        main(shlex.split(line))
    except SystemExit as end:
        assert not end.code, line

build = "build footage --out talks --config demo --set flow.iterations=1 --set sample_video.preset=ultrafast"
steps = " ".join(f"--set stages.{name}.steps=1" for name in ("base", "motion", "identity", "joint"))
run(f"{build} --plan")
run(build)
run("status talks")
run("verify talks")
run("explain talks man.mp4")
run("what-if talks --set motion.max_yaw_deg=1")
run("audit talks --out again.html")
shape = faceloom.open("talks").torch()[0]["video"].shape
run("encode talks --config demo")
run(f"train --data talks --out run --config demo {steps} --set validation.videos=0")
run("export run --out model")
run("animate --checkpoint model --portrait me.png --driving footage/man.mp4 --out me.mp4 --set steps=1 --set fps=3")
run("evaluate --help")
print(json.dumps({"package": faceloom.__file__, "shape": list(shape)}))
"""


@pytest.mark.parametrize("state", ["deleted", "present"])
def test_the_core_builds_audits_reads_encodes_trains_exports_and_animates_without_the_add_ons(tmp_path, state):
    package = shutil.copytree(ROOT / "faceloom", tmp_path / "copy" / "faceloom")
    imports = tmp_path / "imports.txt"
    imports.touch()
    folders = [package / name for name in add_ons.PACKAGES]
    modules = [package / "cli" / f"{name}.py" for name in add_ons.COMMAND_MODULES]
    if state == "deleted":
        for folder in folders:
            shutil.rmtree(folder)
        for module in modules:
            module.unlink()
    else:  # A file also shows the imports of workers, and those whose errors would be caught.
        for module in (*(folder / "__init__.py" for folder in folders), *modules):
            with module.open("a") as stream:
                stream.write(f"with open({str(imports)!r}, 'a') as _log:\n    print(__name__, file=_log)\n")
    (tmp_path / "footage").mkdir()
    shutil.copy(fetched.model("demo/carphone_pristine.mp4"), tmp_path / "footage" / "man.mp4")
    shutil.copy(fetched.model("demo/astronaut.png"), tmp_path / "me.png")

    environment = environment_with(FRESH)
    environment["PYTHONPATH"] = os.pathsep.join([str(package.parent), environment.get("PYTHONPATH", "")])
    done = subprocess.run(
        [sys.executable, "-P", "-c", PROGRAM], cwd=tmp_path, env=environment, capture_output=True, text=True
    )

    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout.splitlines()[-1]) == {
        "package": str(package / "__init__.py"),
        "shape": [49, 480, 720, 3],
    }
    assert imports.read_text() == ""
    assert "No module named" not in done.stdout + done.stderr
    assert "man.mp4" in (tmp_path / "talks" / "audit.html").read_text("utf-8")
    with av.open(tmp_path / "me.mp4") as video:
        assert len(list(video.decode(video=0))) > 1
