"""A scheduler stops a build with SIGTERM or SIGKILL, in curation, after it, and in the export."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from tempfile import TemporaryFile

import psutil
import pytest

from tests.e2e.command import (
    BARE,
    PROJECT,
    environment_with,
    faceloom,
    kill_with_descendants,
    shared_cluster,
    tree,
)
from tests.e2e.conftest import long_man

pytestmark = pytest.mark.e2e

# The real command, which says when it has reached a place in its code, and waits there for the signal.
HELD = """
import os, pkgutil, sys, time
from faceloom.__main__ import main

pipe, owner, name = sys.argv[1:4]
del sys.argv[1:4]

def hold(*_, **__):
    os.write(int(pipe), b"held")
    for _ in range(6000):
        time.sleep(0.1)

setattr(pkgutil.resolve_name(owner), name, hold)
main()
"""
PLACES = {
    "filtering videos and writing samples": (
        "faceloom.runtime.jobs.supervision:Watch",
        "spent",
    ),  # a clip is decided, but not yet committed
    # The first command that gets here has curated, so Ray is connected.
    "finding duplicate footage": ("faceloom.builder.runner", "mark_worse_copies"),
    "exporting": ("faceloom.exports.runner", "write_trainer_lists"),  # the clips are there, but not their lists
}


def stop_at(place, number, arguments):
    """Send the signal when the command is at ``place``. Returns its exit code and its output."""
    reading, writing = os.pipe()
    with (
        TemporaryFile("w+") as log,
        os.fdopen(reading, "rb") as held,
        subprocess.Popen(
            [sys.executable, "-P", "-c", HELD, str(writing), *place, *map(str, arguments)],
            env=environment_with(shared_cluster()),
            cwd=PROJECT,
            stdout=log,
            stderr=log,
            pass_fds=[writing],
        ) as command,
    ):
        os.close(writing)
        process = psutil.Process(command.pid)
        try:
            if held.read(4):
                command.send_signal(number)
            code = command.wait(300)
        finally:
            kill_with_descendants(process)
        log.seek(0)
        return code, log.read()


def test_a_signalled_build_has_stopped_and_the_same_command_completes_it(footage, tmp_path, run):
    (videos := tmp_path / "videos").mkdir()
    long_man(videos, 2)
    shutil.copy(footage["too_short.mp4"].path, videos)
    out = tmp_path / "out"
    settings = ("window.most=1", "sample_video.preset=ultrafast", "run.face.workers=1", "run.block_clips=1")
    arguments = ("build", videos, "--out", out, "--config", "demo", "--for", "musubi", "--frames", "49", *BARE)
    arguments += tuple(f"--set={each}" for each in settings)
    faceloom(*arguments)
    unbroken = out.rename(tmp_path / "unbroken")

    for step, place in PLACES.items():
        for number, expected in ((signal.SIGTERM, 143), (signal.SIGKILL, -signal.SIGKILL)):
            code, told = stop_at(place, number, arguments)
            assert code == expected, told
            assert re.findall(r"^step \d+ of \d+: (.+)", told, re.MULTILINE)[-1] == step
            assert ("stopped: to continue, run: " in told, "Traceback" in told) == (code == 143, False), told
            status = json.loads(run("status", out, "--json")[1])
            assert (status["state"], status["complete"], status["error"]) == ("stopped", False, None), (step, number)

    faceloom(*arguments)
    assert json.loads(run("status", out, "--json")[1])["state"] == "complete"
    assert list((unbroken / "export/videos").glob("*.mp4"))
    for folder in ("dataset", "export"):
        assert tree(out / folder) == tree(unbroken / folder)
