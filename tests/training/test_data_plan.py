"""``train --plan`` finds the faults of the data that would keep a run from starting."""

import json
import shutil

from faceloom.shards.dataset import DatasetRecord
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import CONFIG, MOTION


def test_outdated_latents_stop_a_new_run_but_not_a_resumed_one(tmp_path, run):
    write_base(root := tmp_path / "set", [(True,)] * 2)
    add_latents(root)
    settings = CONFIG | {"data": {"shrink": 15}, "stages": [MOTION | {"steps": 1}], "optimizer": {}}
    (tmp_path / "tiny.yaml").write_text(json.dumps({"train": settings}))
    command = ("train", "--data", root, "--config", tmp_path / "tiny.yaml")
    assert "cannot start" not in run(*command, "--plan")[2]
    assert run(*command, "--out", tmp_path / "run")[0] == 0

    before = DatasetRecord.load(root)
    write_base(tmp_path / "more", [(True,)] * 3)
    shutil.copytree(tmp_path / "more", root, dirs_exist_ok=True)
    history = {"continues": (before.checksum,), "grown_from": {before.checksum: 2}}
    DatasetRecord.load(root).model_copy(update=history).save(root)

    assert "videos were added" in run(*command, "--out", tmp_path / "new")[2]
    assert "cannot start yet: videos were added" in run(*command, "--plan")[2]
    code, _, warnings = run(*command, "--out", tmp_path / "run", "--resume", "--plan")
    assert (code, "cannot start" in warnings) == (0, False)
