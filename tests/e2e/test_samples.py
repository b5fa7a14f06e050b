"""The manual's example of ``make_samples`` gives a build's bytes, in the caller's process and in the caller's Ray task."""

import re
import subprocess
import sys
import tarfile
from functools import partial
from pathlib import Path

import pytest
import yaml

import faceloom as package
from faceloom.curation.ledger import read_ledger
from faceloom.ingest.corpora.demo import make_split_screen
from tests import fetched
from tests.e2e.command import CHEAP_SETTINGS, SMALL_FACES, environment_with, faceloom, shared_cluster
from tests.e2e.conftest import long_man

pytestmark = pytest.mark.e2e
ROOT = Path(__file__).resolve().parents[2]
# The long video is cut into segments, as a video over 60 s is by default. It plays forwards and backwards.
SETTINGS = (
    *CHEAP_SETTINGS,
    *SMALL_FACES,
    *("face.encoder=patches", "measures.picture=false", "video.piece_s=4", "edits.replays=false"),
)
AS_MAPPING = {key: yaml.safe_load(value) for key, value in (each.split("=") for each in SETTINGS)}
IN_A_TASK = """
import sys, faceloom, ray

@ray.remote
def make(video):
    return [sample["video.mp4"] for _, sample in faceloom.make_samples(video, settings={settings}) if sample]

open(sys.argv[2], "wb").write(b"".join(ray.get(make.remote(sys.argv[1]))))
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("samples")
    (footage := folder / "footage").mkdir()
    long_man(footage, 2)
    pair = make_split_screen(fetched.model("demo/woman.mp4"), fetched.model("demo/carphone_pristine.mp4"))
    (footage / "pair.mp4").write_bytes(pair)
    faceloom("build", footage, "--out", folder / "out", *(f"--set={each}" for each in SETTINGS))
    return folder


def read_samples(build):
    samples = {}
    for path in sorted((build / "dataset").rglob("*.tar")):
        with tarfile.open(path) as tar:
            for member in tar:
                key, name = member.name.split(".", 1)
                samples.setdefault(key, {})[name] = tar.extractfile(member).read()
    return samples


def test_the_example_gives_a_builds_bytes_for_two_people_and_for_pieces(folder, monkeypatch):
    page = (ROOT / "docs/reference/python.md").read_text("utf-8")
    (example,) = (code for code in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "make_samples" in code)
    assert len(example.splitlines()) <= 10
    monkeypatch.chdir(folder)
    monkeypatch.setattr(package, "make_samples", partial(package.make_samples, settings=AS_MAPPING))
    exec(example, names := {})  # noqa: S102

    rows = read_ledger(folder / "out/dataset").to_pylist()
    kept = [row["source_key"] for row in rows if row["outcome"] == "kept"]
    assert kept.count("pair.mp4") == 2
    assert len(kept) >= 4
    built = read_samples(folder / "out")
    assert {"flow.npy", "face_tokens.npy", "video.mp4", "meta.json"} <= next(iter(built.values())).keys()
    assert names["samples"] == built


def test_it_runs_in_the_users_ray_task(folder, tmp_path):
    script = IN_A_TASK.format(settings=AS_MAPPING)
    line = [sys.executable, "-P", "-c", script, folder / "footage/pair.mp4", tmp_path / "videos"]
    subprocess.run(line, env=environment_with(shared_cluster()), check=True)
    made = (tmp_path / "videos").read_bytes()
    assert sum(sample["video.mp4"] in made for sample in read_samples(folder / "out").values()) == 2
