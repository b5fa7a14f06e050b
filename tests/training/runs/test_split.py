"""A run that holds people out of its own data, and commands that take what it has stored."""

import json
import shlex
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from faceloom.shards.dataset import DatasetRecord
from faceloom.takedown.findings import Request
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.stage import Stage
from faceloom.training.trainer import train
from tests.shards.decided import decide
from tests.splits.casts import sign
from tests.takedown.datasets import take
from tests.training.datasets import add_latents, write_base
from tests.training.processes import run_ranks
from tests.training.runs.made_up_runs import FOOTAGE, NUMBERS, PEOPLE, group
from tests.training.tiny_runs import CONFIG, MOTION, job, tensors

FIRST = 5


def write(root, count):
    write_base(root, [(True,)] * count)
    group(root, PEOPLE[:count])
    return sign(add_latents(root), FOOTAGE[:count])


def grow(root, more):
    before = DatasetRecord.load(root)
    write_base(more, [(True,)] * len(PEOPLE))
    shutil.copytree(more, root, dirs_exist_ok=True)
    history = {"continues": (before.checksum,), "grown_from": {before.checksum: FIRST}}
    DatasetRecord.load(root).model_copy(update=history).save(root)
    group(sign(add_latents(root), FOOTAGE), PEOPLE)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return write(tmp_path_factory.mktemp("split") / "set", FIRST)


@pytest.fixture
def root(original, tmp_path):
    return shutil.copytree(original, tmp_path / "set")


def train_and_note(each):
    """As one rank: the clips that reach a step, and those that are validated on."""
    step, prepared, trained, validated = Stage.step, HeldOut.prepared, set(), set()

    def note(batch, seen):
        seen.update(NUMBERS[key] for key in batch.clip_ids)
        return batch

    Stage.step = lambda stage, batches, at: step(stage, (note(batch, trained) for batch in batches), at)
    HeldOut.prepared = lambda *given: note(prepared(*given), validated)
    train(each)
    return trained, validated


def test_two_ranks_never_train_on_a_held_out_sample_or_its_copy(root, tmp_path):
    def sides(out, steps, **more):
        settings = {"stages": [MOTION | {"steps": steps}], "validation": CONFIG["validation"] | {"samples": 4}}
        each = replace(job(root, tmp_path / out, True, **settings), held_out=None, **more)
        ranks = run_ranks(tmp_path / "logs", 2, train_and_note, each, timeout_s=400)
        return [first | second for first, second in zip(*ranks, strict=True)]

    assert sides("run", 1, hold_out_people=0.4) == [{2, 3, 4}, {0, 1}]
    grow(root, tmp_path / "more")
    (root / "sides.parquet").unlink()  # a new draw would now hold out clip 6
    assert sides("branch", 2, start=tmp_path / "run/checkpoints/step-00000001") == [{2, 3, 4, 6}, {0, 1, 5}]
    group(root, "aaxyzaa")
    take([root], Request(sources=("2.mp4",)))
    assert sides("run", 3) == [{3, 4}, {0, 1}]


def test_commands_take_what_the_run_knows(root, tmp_path, run, monkeypatch):
    def done(*arguments):
        code, told, error = run(*arguments)
        assert code == 0, error
        return told

    def follow(told):
        return done(*shlex.split(told.rpartition(": faceloom ")[2]))

    monkeypatch.chdir(tmp_path)
    settings = CONFIG | {"data": {"shrink": 15}, "stages": [MOTION | {"steps": 2}], "checkpoint": {"every": 1}}
    Path("tiny.yaml").write_text(json.dumps({"train": settings | {"optimizer": {}}}))
    out = tmp_path / "-it's [b] $1"
    start = (
        "train",
        "--data",
        root,
        "--out",
        out,
        "--config",
        "tiny.yaml",
        "--set",
        "seed=5",
        "--hold-out-people",
        0.4,
    )
    assert "data: 3 samples" in done(*start, "--plan")
    assert not (root / "sides.parquet").exists()
    assert "2 of 5 samples" in done(*start)
    whole = tensors(out, 2)
    assert "nothing to do" in done(*start, "--resume")
    for other in (("--hold-out-people", 0), ("--held-out", root)):
        assert "keeps that split" in run("train", "--out", out, "--resume", *other)[2]

    shutil.rmtree(out / "checkpoints/step-00000002")
    exported = follow(follow(done("status", f"./{out.name}")))
    assert all(tensor.equal(whole[name]) for name, tensor in tensors(out, 2).items())
    status = json.loads(done("status", out, "--json"))
    assert (status["complete"], status["validation"]["step"]) == (True, 2)
    assert status["next"].endswith("--out model-2")

    decide(root, "drop", "1.mp4")
    follow(exported.replace("--checkpoint model", ""))
    assert [NUMBERS[file.stem] for file in Path("scores/held-out").glob("*.mp4")] == [0]
    DatasetRecord.load(root).model_copy(update={"licences": ("another",)}).save(root)
    assert "no longer the dataset" in run("evaluate", "--held-out", out, "--out", "again")[2]


def test_a_repack_leads_to_a_run_on_its_halves(root, tmp_path, run):
    told = run("shards", "repack", root, "--out", new := tmp_path / "new", "--hold-out-people", 0.4)[1]
    assert f"next: faceloom train --data {new} --held-out {new}-held-out " in told
