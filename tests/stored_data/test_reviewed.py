"""A build of c807b59b with every kind of side file, and an adapter. ``make_reviewed.py`` made them."""

import json
import shutil
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file

from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.components import load_model
from faceloom.audit.sql import ask
from faceloom.errors import UserError
from faceloom.review.export_update import update_export
from tests import fetched
from tests.archives import unpack
from tests.stored_data.content import done, files, taken_down
from tests.stored_data.ledger_rows import rows
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_reviewed import REVIEWED, TRAIN, read_answers
from tests.training.tiny import WEIGHTS

BUILT, DATASET = Path("reviewed"), Path("reviewed/dataset")


@pytest.fixture(autouse=True)
def _unpacked(tmp_path, monkeypatch):
    unpack(Path(__file__).with_name("c807b59b.tar.xz"), tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def _base(tmp_path):
    unpack(Path(__file__).with_name("0.1.0.tar.xz"), tmp_path)


def prompts(build):
    return [path.read_text() for path in build.glob("export/videos/*.txt")]


def test_every_side_file_is_read_as_the_release_read_it(run):
    assert {path.stem for path in DATASET.iterdir()} >= {
        *("analysis", "captions", "copies", "decisions", "measures", "people", "prompts", "relations", "signatures"),
        "takedowns",
    }
    assert "every file is intact" in done(run("verify", DATASET))
    answers = read_answers(DATASET)
    assert answers == json.loads(Path("answers.json").read_text())
    assert (answers["plain"], answers["training"]) == (["captioned", "other person", "copy"], ["captioned"])


def test_its_command_changes_only_card_inventory_and_sources_and_brings_nobody_back(run):
    before = files(DATASET) | files(BUILT, "*.mp4")
    assert "nothing to curate" in done(run(*REVIEWED, "--out", BUILT))
    after = files(DATASET) | files(BUILT, "*.mp4")
    assert {Path(name).name for name, _ in after.items() ^ before.items()} == {
        "README.md",
        ".huggingface.yaml",
        "inventory.json",
        "sources.parquet",
    }
    assert prompts(BUILT) == ["zxq, a man in a car"]


def test_a_measure_is_removed_by_its_name(run):
    measure, *others = sorted(DATASET.glob("measures/*"))
    (measure / "measure.json").write_text("{")
    assert f"--forget measures/{measure.name}" in run("verify", BUILT)[1]

    done(run("verify", BUILT, "--forget", f"measures/{measure.name}"))

    assert sorted(DATASET.glob("measures/*")) == others
    done(run("verify", BUILT))


def test_it_resumes_before_its_copies_and_its_command_repairs_prompts_captions_and_the_choice(run):
    answers = json.loads(Path("answers.json").read_text())
    (DATASET / "copies.parquet").unlink()  # as if the release had been killed
    done(run(*REVIEWED, "--out", BUILT))
    assert read_answers(DATASET) == answers

    (DATASET / "prompts.json").unlink()
    (DATASET / "people.parquet").unlink()
    shutil.rmtree(DATASET / "captions")
    assert "--forget captions" in run(*REVIEWED, "--out", BUILT)[2]
    done(run("verify", BUILT, "--forget", "captions"))
    with pytest.raises(UserError, match=r"people\.parquet is missing"):
        update_export(DATASET, BUILT / "export")
    done(run("people", BUILT))
    done(run(*REVIEWED, "--out", BUILT, "--person", "first"))
    now = read_answers(DATASET)
    # Lost sentences are measured again, and this move is too slight to be sure of.
    answers = json.loads(json.dumps(answers).replace(" and raises their head", ""))
    assert (now["training"], now["prompts"]) == (answers["training"], answers["prompts"])


@pytest.mark.e2e
def test_another_cut_takes_its_analysis_decisions_and_takedown(run):
    said = done(run(*REVIEWED, "--out", "again", "--reuse", BUILT, "--person", "first"))

    assert "reused the analysis of 4 of 4 videos" in said
    query = "SELECT source_key, person, left_out FROM ledger ORDER BY 1"
    assert ask(Path("again/dataset"), query) == ask(DATASET, query)
    assert prompts(Path("again")) == ["zxq, a man in a car"]


def test_a_second_takedown_reaches_every_file(run):
    gone = rows(DATASET)["dropped"]["clip_id"].encode()
    assert gone in (DATASET / "decisions.jsonl").read_bytes()
    taken_down(run("takedown", DATASET, "--source", "dropped"))
    done(run("verify", DATASET))
    assert [name for name, data in files(BUILT).items() if gone in data] == []


@pytest.mark.usefixtures("_base")
def test_the_adapter_gives_the_weights_that_the_release_merged():
    merged, base = (load_file(Path(folder, WEIGHTS)) for folder in ("merged", "model/transformer"))
    assert max((merged[name] - base[name]).abs().max() for name in base) > 1e-3
    loaded = load_model(find_checkpoint(Path("model"), adapter=Path("adapter")), torch.float32)
    torch.testing.assert_close(dict(loaded.transformer.state_dict()), merged, check_dtype=False)


@pytest.mark.usefixtures("_base")
def test_its_run_resumes_under_a_later_version_and_ends_with_the_same_adapter(run):
    assert json.loads(Path("lora/run.json").read_text())["faceloom"] == "0.1.0"
    begun = files(Path("lora/checkpoints/step-00000002"))
    # It began with --data dataset. The folder around that is laid out like a build.
    done(run(*("." if word == "dataset" else word for word in TRAIN), "--resume"))
    assert files(Path("lora/checkpoints/step-00000002")) == begun != {}
    done(run("export", "lora/checkpoints/step-00000004", "--layout", "adapter", "--out", "resumed"))
    resumed, released = (load_file(f"{folder}/adapter_model.safetensors") for folder in ("resumed", "adapter"))
    torch.testing.assert_close(resumed, released, rtol=0, atol=1e-3)  # a step moves a weight by about 1e-2
