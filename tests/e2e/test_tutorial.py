"""The tutorial's commands are run as they stand, and its keys are pressed."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.e2e.command import _line, environment_with, shared_cluster
from tests.review.serving import opened, served

pytestmark = pytest.mark.e2e

PAGE = (Path(__file__).parents[2] / "docs/start/tutorial.md").read_text("utf-8")


def prompts(export):
    """By video, as musubi-tuner finds them through its configuration."""
    found = {}
    for each in tomllib.loads((export / "dataset.toml").read_text("utf-8"))["datasets"]:
        if listing := each.get("video_jsonl_file"):
            rows = map(json.loads, Path(listing).read_text("utf-8").splitlines())
            found |= {Path(row["video_path"]): row["caption"] for row in rows}
        elif "image_directory" in each:
            assert list(Path(each["image_directory"]).glob("*.txt"))
        else:
            videos = Path(each["video_directory"]).glob("*.mp4")
            found |= {video: video.with_suffix(".txt").read_text("utf-8") for video in videos}
    assert all(video.is_file() for video in found)
    return found


def review(browser, folder, caption):
    with served(folder, environment=shared_cluster()) as server, opened(browser, server) as tab:
        tab.press(" ")
        tab.wait_for("player.currentTime > 0")
        tab.press("e", "Control+a")
        tab.page.keyboard.insert_text(caption)
        tab.press("Enter", "d", "u", "3")
        assert "mouth or eyes covered" in tab.text("#sheet")
        tab.press("w")
        server.stop()


def test_the_tutorial_does_what_it_says(tmp_path, browser):
    caption = re.search(r"change its caption to `(.*?)`", PAGE)[1]
    person, printed = None, {}
    for line in "".join(re.findall(r"```bash\n(.*?)```", PAGE, re.DOTALL)).splitlines():
        program, *words = [person if word == "ID" else word for word in shlex.split(line)]
        if words[0] == "review":
            assert len(prompts(tmp_path / "wan/export")) == 1
            review(browser, tmp_path / words[1], caption)
            assert list(prompts(tmp_path / "wan/export").values()) == [f"zxq, {caption}"]
            continue
        command = _line(tuple(words)) if program == "faceloom" else [program, *words]
        if program == "scp":  # the other machine has only the export
            shutil.copytree(tmp_path / words[1], tmp_path / words[2].partition(":")[2])
            for build in ("wan", "wan2"):
                shutil.rmtree(tmp_path / build)
            continue
        if program == "python3":
            command = [sys.executable, "-IS", *words]
        environment = environment_with(shared_cluster())
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{line}\n{done.stdout}\n{done.stderr}"
        printed.setdefault(words[0], done.stdout)
        if words[0] == "people":
            person = done.stdout.splitlines()[1].split()[0]

    for shown in ("Input:    2 videos, 23.7 s", "1 clip of 81 frames", "try:  --frames auto"):
        assert shown in PAGE
        assert shown in printed["build"]
    assert "see:  faceloom review wan\n" in printed["build"]
    assert f'"{tmp_path}/zxq/images"' in (tmp_path / "zxq/dataset.toml").read_text("utf-8")
    own, new = sorted(prompts(tmp_path / "zxq").values(), key=lambda text: caption not in text)
    assert own == f"zxq, {caption}"
    assert new.startswith("zxq, A close-up of a person")
