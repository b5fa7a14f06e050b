"""A user's measure, from a folder outside the checkout, on a cluster of two nodes; then the audit without its file."""

import json
import shutil
from pathlib import Path

import pytest
from ray.cluster_utils import Cluster

from faceloom.curation.ledger import read_ledger
from tests import videos
from tests.audit.places import compare_places
from tests.clusters import add_node
from tests.e2e.command import faceloom

pytestmark = pytest.mark.e2e

EXAMPLE = Path(__file__).parents[2] / "examples/own_measure.py"
SAID = "<img src=x> [/it's] 好"
WHERE = """
import os
class Where(Measure):
    statistics = {"gpu": ("0/1", "<b>the worker</b> [/has] a GPU")}
    text_columns = {"said": "a remark", "unknown": "always None"}
    def load(self, device):
        os.unlink(__file__)  # so that neither another worker nor the audit can read it
        return device
    def __call__(self, window):
        return {"gpu": self.loaded == "cuda" and os.environ["CUDA_VISIBLE_DEVICES"] == "0", "said": SAID, "unknown": None}
"""


@pytest.fixture(scope="module")
def built(man, tmp_path_factory):
    """The output folder and what was printed. Only the second node has a GPU, which Ray takes on trust."""
    folder = tmp_path_factory.mktemp("own")
    (folder / "footage").mkdir()
    videos.write(folder / "footage/bright.mp4", list(man), rate=30)
    videos.write(folder / "footage/dark.mp4", list(man // 2), rate=30)
    shutil.copy(EXAMPLE, folder / "mine.py")
    (folder / "where.py").write_text(f"from faceloom import Measure\nSAID = {SAID!r}{WHERE}", "utf-8")
    settings = ("flow.model=none", "face.encoder=none", "run.face.gpus=1", "measures.brightness.min_luma=80")
    cluster = Cluster()
    try:
        add_node(cluster, 1, include_dashboard=False)
        add_node(cluster, 1, num_gpus=1)
        done = faceloom(
            *("build", folder / "footage", "--out", folder / "out", "--config", "demo"),
            *("--measure", f"{folder}/mine.py:Brightness", "--measure", folder / "where.py"),
            *(word for setting in settings for word in ("--set", setting)),
            environment={"RAY_ADDRESS": cluster.address},
        )
    finally:
        cluster.shutdown()
    (folder / "mine.py").unlink()
    return folder / "out", done.stdout


@pytest.fixture(scope="module")
def rows(built):
    return {row["source_key"]: row for row in read_ledger(built[0] / "dataset").to_pylist()}


def test_it_rejects_a_clip_with_a_reason(built, rows):
    bright, dark = rows["bright.mp4"], rows["dark.mp4"]
    assert (bright["outcome"], dark["rule"], dark["threshold"]) == ("kept", "brightness_dark", 80)
    assert dark["value"] == dark["brightness_luma"] == pytest.approx(bright["brightness_luma"] / 2, rel=0.05)
    assert bright["where_gpu"] == 1
    assert f"dark.mp4: the face has a brightness of {dark['value']:.0f} levels (minimum 80 levels)" in built[1]


def test_all_places_tell_its_rule_alike(built, run, visit, tmp_path):
    assert "brightness_dark" in compare_places(built[0] / "dataset", built[0] / "audit.html", run, visit, tmp_path)


def test_the_audit_needs_no_code(built, rows, run, tmp_path):
    dataset = built[0] / "dataset"
    code, out, _ = run("explain", dataset, "dark.mp4")
    assert code == 0
    assert all(text in out for text in ("brightness_dark", "the face has a brightness of"))
    assert "<b>the worker</b> [/has]" in run("explain", dataset, "bright.mp4", "--all")[1]
    answer = json.loads(run("what-if", dataset, "--set", "measures.brightness.min_luma=250", "--json")[1])
    assert (answer["before"]["rejected"]["brightness_dark"], answer["now"]["rejected"]["brightness_dark"]) == (1, 2)
    assert "(minimum 250 levels)" in run("what-if", dataset, "--set", "measures.brightness.min_luma=250")[1]
    assert "brightness_luma" in run("calibrate", dataset, "--json")[1]
    assert "dark.mp4" in run("audit", "sql", dataset, "select source_key from ledger where brightness_luma < 80")[1]
    assert run("apply", dataset, "--set", "measures.brightness.min_luma=81", "--out", tmp_path / "new")[0] == 0
    assert "minimum 81 levels" in run("explain", tmp_path / "new", "dark.mp4")[1]
    assert run("verify", tmp_path / "new")[0] == 0
    assert run("inspect", dataset, "dark.mp4", "--out", tmp_path / "sheets")[0] == 0


def test_text_is_stored_and_stays_text(built, rows, run, visit, tmp_path):
    dataset = built[0] / "dataset"
    assert (rows["bright.mp4"]["where_said"], rows["bright.mp4"]["where_unknown"]) == (SAID, None)
    assert SAID in run("explain", dataset, "bright.mp4", "--all")[1]
    assert run("shards", "repack", dataset, "--out", tmp_path / "new", "--where", "where_said LIKE '%好'")[0] == 0
    assert SAID in run("audit", "sql", tmp_path / "new", "select where_said from ledger")[1]
    assert run("audit", dataset, "--review", 1, "--out", tmp_path / "audit.html")[0] == 0
    visit.open(tmp_path / "audit.html")
    assert visit.page.locator(".example .texts dd").first.text_content() == SAID


def test_a_build_does_not_go_on_without_it(built, run):
    code, _, err = run("build", built[0].parent / "footage", "--out", built[0])
    assert code == 2
    assert "the measure brightness, which is not loaded; add --measure" in err


def test_it_has_a_chart_in_a_browser(built, visit):
    visit.open(built[0] / "audit.html")
    assert "Dark (brightness)" in visit.page.locator(".reasons h3").all_inner_texts()
    card = visit.page.locator(".card[data-rule=brightness_dark]")
    assert card.locator("rect.lost").last.bounding_box()["x"] < card.locator("rect.kept").first.bounding_box()["x"]
    assert "--set measures.brightness.min_luma=" in card.locator(".advice code").inner_text()
