"""Runs, a receipt and an analysis of 46e7f854: splits, lineage, marks, watermarks, silhouettes. See ``make_lineage.py``."""

import json
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch

from faceloom.shards.side_tables.receipts import read_receipts
from tests.archives import unpack
from tests.audit.page_data import contents
from tests.stored_data.content import done, files, taken_down
from tests.stored_data.make_lineage import (
    HALFWAY,
    LAST,
    SCREENED,
    count_boxes,
    follow_takedown,
    read_lineage,
    read_verdicts,
    select_again,
)
from tests.training.datasets import clip
from tests.training.tiny_runs import tensors

DATASET = Path("screened/dataset")
TABLES = ("watermarks", "silhouettes")


@pytest.fixture(autouse=True)
def answers(tmp_path, monkeypatch):
    """Unpacks the archive, and gives what the release read and decided."""
    unpack(Path(__file__).with_name("46e7f854.tar.xz"), tmp_path)
    monkeypatch.chdir(tmp_path)
    return json.loads(Path("answers.json").read_text())


def test_it_is_read_as_the_release_read_it(answers):
    assert {run: read_lineage(run) for run in ("run", "branch")} == answers["lineage"]
    assert {table: count_boxes(DATASET, table) for table in TABLES} == answers["boxes"]
    assert read_verdicts(DATASET) == answers["verdicts"]


def test_its_marks_find_the_person_in_another_cut(answers):
    (receipt,) = read_receipts(Path("old"))
    assert any(key.startswith("person-at:") for key in receipt.keys)
    assert follow_takedown() == answers["followed"] == ".x?"


@pytest.mark.parametrize(("dataset", "source"), [("set", 0), ("set", 1), ("set", 2), ("other", 3)])
def test_a_takedown_knows_what_the_branch_had_without_its_parent_and_its_repack(run, dataset, source):
    (skipped,) = json.loads(Path("run/run.json").read_text())["left_out"]["data"].values()
    for folder in ("run", "pack"):
        shutil.rmtree(folder)
    done(run("verify", dataset, "--forget", "derivatives"))

    (found,) = json.loads(taken_down(run("takedown", dataset, "--source", f"{source}.mp4", "--everywhere", "--json")))

    is_held_out = clip(source).clip_id in skipped.values()
    assert [Path(each).name for each in found["runs"]] == ([] if is_held_out else ["branch"])


def test_its_run_resumes_with_its_split_and_ends_with_the_same_weights(run, answers):
    record, halfway = json.loads(Path("run/run.json").read_text()), files(Path(HALFWAY))
    shutil.copytree("ended", Path("released", Path(LAST).relative_to("run")))

    done(run("train", "--data", "set", "--out", "run", "--resume"))

    now = json.loads(Path("run/run.json").read_text())
    assert (now["hold_out_people"], now["left_out"]) == (record["hold_out_people"], record["left_out"])
    assert read_lineage("run") == answers["lineage"]["run"]
    assert files(Path(HALFWAY)) == halfway != {}
    resumed, released = tensors(Path("run"), 4), tensors(Path("released"), 4)
    torch.testing.assert_close(resumed, released, rtol=1e-3, atol=1e-4)  # a step moves a weight by about 1e-3


def test_what_if_answers_from_its_ledger_and_says_so(run, task_file):
    code, told, error = run("what-if", DATASET, "--set", "motion.max_yaw_deg=1", "--json")

    assert code == 0, error
    answer = json.loads(told)
    assert answer["moved_clips"]
    assert "selection" not in answer
    assert "ledger" in error

    code, _, error = run("what-if", DATASET, "--frames", "33")
    assert code != 0
    assert "--reuse" in error


def test_no_verdict_is_taken_from_its_former_analysis(answers, task_file):
    assert select_again(DATASET)["open_s"] > answers["selected"]["open_s"]


def test_explain_names_the_search_that_found_its_watermark(run):
    told = " ".join(done(run("explain", DATASET, "watermark.mp4")).split())

    assert "overlay (a watermark on the face): --set overlays.watermarks=false" in told
    assert f"what-if {DATASET} --set overlays.watermarks=false" in told
    assert "overlays.max_share" not in told

    shutil.rmtree(DATASET / "analysis")
    assert "): --set overlays.max_share=" in done(run("explain", DATASET, "watermark.mp4"))


def test_the_audit_page_names_that_search_too():
    (card,) = (card for card in contents(DATASET)["by_rule"]["cards"] if card["name"] == "overlay")
    assert card["settings"] == ["overlays.watermarks=false"]


@pytest.mark.e2e
def test_another_cut_takes_its_silhouettes_and_confirms_its_watermark(run, answers, task_file):
    again = Path("again/dataset")

    assert "reused the analysis of 2 of 2 videos" in done(run(*SCREENED, "--out", "again", "--reuse", "screened"))

    assert read_verdicts(again) == answers["verdicts"]
    for table in TABLES:
        now, before = (pq.read_table(each / "analysis" / table) for each in (again, DATASET))
        assert now.drop_columns("key") == before.drop_columns("key")
        assert (now["key"] == before["key"]) == (table == "silhouettes")
