"""The smaller installations of docs/start/installing.md have all that a trainer or an auditor needs."""

import json
import re
import subprocess
import sys
from importlib.metadata import PackageNotFoundError, packages_distributions, requires
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.archives import unpack
from tests.shards.conftest import build_dataset
from tests.shards.layered import add_latents

ROOT = Path(__file__).parents[2]
WITHOUT = """
import json, sys
from importlib.abc import MetaPathFinder

class NotInstalled(MetaPathFinder):
    names = frozenset(json.loads(sys.argv[2]))

    def find_spec(self, name, path, target=None):
        if name in self.names:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

sys.meta_path.insert(0, NotInstalled())
"""
READING = """
from torch.utils.data import DataLoader
from faceloom.shards.loader import Loader, resume
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset

fields = ["latents/video_moments.safetensors", "latents/landmark_latents.safetensors", "flow.npy", "meta.json"]
dataset = ShardedDataset(sys.argv[1], fields, expect={"latents": "e" * 64})
assert len(list(DataLoader(dataset, batch_size=None))) == len(dataset)
plan = Plan([DatasetShape(dataset.digest, dataset.shard_sizes)], seed=0)
with Loader([dataset], plan, global_batch=2, rank=0, world=1, consumed=0) as loader:
    batch = next(iter(loader))
    assert len(batch["latents/video_moments.safetensors"]) == 2
    assert resume(loader.state(), plan) == 2

import faceloom
from faceloom.errors import UserError

talks = faceloom.open(sys.argv[3])
assert talks.samples()["prompt"].to_pylist() == [talks.sample()["meta.json"]["prompt"]] == ["zxq, a man in a car"]
assert "1 dropped in review" in talks._repr_html_()
assert len(faceloom.open([sys.argv[3], sys.argv[3].removesuffix("reviewed") + "finished"]).samples(scope="stored")) > 1
with talks.loader(["meta.json"], 1) as loader:
    assert next(loader)["meta.json"][0]["caption"] == "a man in a car"
assert talks.torch(["landmarks"])[0]["landmarks"].shape == (49, 478, 3)
assert talks.torch(["pose"])[0]["pose"].shape == (49, 4, 4)
calls = {"av": talks.torch, "duckdb": lambda: talks.samples(where="true"), "webdataset": talks.webdataset}
for package, call in calls.items():
    try:
        sys.exit(f"{package} is there: {call()}")
    except UserError as error:
        assert f"pip install {package}" in str(error)
"""
AUDITING = """
from faceloom import cli
from faceloom.host.messages import defects as _defects
import faceloom.review.server

_defects.version = lambda name: None if name in NotInstalled.names else "1"
clip = faceloom.open(sys.argv[1]).samples()["clip_id"][0].as_py()
for command in ("status {}", "explain {} " + clip, "people {}", "audit {} --out a.html", "train --data {} --out run"):
    try:
        cli.main(command.format(sys.argv[1]).split())
    except SystemExit as end:
        assert end.code == (2 if "train" in command else 0), command
"""


def named_in_docs() -> set[str]:
    """The packages of the command that installs what reading takes."""
    command = re.search(
        r"^pip install (torch .*)$", (ROOT / "docs/start/installing.md").read_text("utf-8"), re.MULTILINE
    )
    assert command is not None
    return {canonicalize_name(name) for name in command[1].split()}


def with_dependencies(packages: set[str]) -> set[str]:
    """What pip installs for them here."""
    found: set[str] = set()
    left = set(packages)
    while left:
        found.add(package := left.pop())
        try:
            needed = map(Requirement, requires(package) or ())
        except PackageNotFoundError:  # for another machine's GPU
            continue
        # Extras that a requirement asks for are left out: none is needed, and so the test is the stricter.
        left |= {canonicalize_name(one.name) for one in needed if not one.marker or one.marker.evaluate({"extra": ""})}
        left -= found
    return found


def test_reading_needs_no_more_packages_than_the_docs_say(tmp_path):
    dataset = add_latents(build_dataset(tmp_path / "dataset"))
    unpack(ROOT / "tests/stored_data/c807b59b.tar.xz", tmp_path)
    installed = with_dependencies(named_in_docs())
    absent = [
        module
        for module, packages in packages_distributions().items()
        if module != "faceloom" and not {canonicalize_name(package) for package in packages} & installed
    ]
    assert {"cv2", "ray", "av", "typer", "psutil"} <= set(absent)
    read = subprocess.run(
        [sys.executable, "-c", WITHOUT + READING, dataset, json.dumps(absent), tmp_path / "reviewed"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert read.returncode == 0, read.stderr


def test_an_auditor_needs_no_torch(tmp_path):
    unpack(ROOT / "tests/stored_data/c807b59b.tar.xz", tmp_path)
    absent = re.search(r"--excludes <\(printf \S+ (.*)\)", (ROOT / "docs/start/installing.md").read_text("utf-8"))[1]
    line = [sys.executable, "-c", WITHOUT + AUDITING, "reviewed", json.dumps(absent.split())]
    ended = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stderr
    assert "error: this command needs the module torch, which is not installed" in ended.stderr
