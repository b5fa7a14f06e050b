"""Every command that stores something of a dataset runs, a person is taken down, and they all run again."""

import shutil
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.audit.sql import ask
from faceloom.shards.decisions.decisions import read_decisions
from tests.duplicates.copied_videos import tell_apart
from tests.e2e import takedown_traces
from tests.e2e.takedown_traces import sets, traces
from tests.exports.numbered_footage import ledger
from tests.shards.decided import undo

command = takedown_traces.command

pytestmark = pytest.mark.e2e

HER = "annabelle"
LENGTH = """
from faceloom import Measure

class Length(Measure):
    statistics = {"frames": ("frames", "length")}

    def __call__(self, window):
        return {"frames": window.length}
"""


def test_no_trace_is_left_and_none_comes_back(tmp_path, footage, command):
    listed, stored = tmp_path / "clips.csv", tmp_path / "stored"
    built, made = stored / "built", stored / "made"
    dataset = built / "dataset"
    listed.write_text("path,person_id\n")
    (tmp_path / "length.py").write_text(LENGTH)

    def film(name, person):
        path = tmp_path / f"{name}.mp4"
        # A box that players skip, so that no two files have the same bytes.
        box = (8 + len(name)).to_bytes(4) + b"free" + name.encode()
        path.write_bytes(Path(footage["talking_man.mp4"].path).read_bytes() + box)
        listed.write_text(f"{listed.read_text()}{path.name},{person}\n")
        return path

    def store_everything():
        cheap = sets("run.face.workers=1", "run.flow.workers=1", "window.most=1", "sample_video.preset=ultrafast")
        cheap += sets("copies.keep=all")  # one actor plays all parts
        command("build", listed, "--out", built, "--for", "musubi", "--frames", 5, "--config", "demo", *cheap)
        tell_apart(dataset)
        command("add", dataset, "flow", *sets("flow.model=raft-small", "flow.iterations=1", "run.flow.workers=1"))
        command("encode", dataset, *sets("run.workers=1"))
        command("captions", dataset, "--replace")
        scores = tmp_path / "scores.parquet"
        pq.write_table(pq.read_table(dataset / "ledger", columns=["clip_id", "person_id"]), scores)
        command("measure", dataset, "--table", scores, "--column", "person_id=actor", "--replace")
        command("measure", dataset, "--measure", tmp_path / "length.py", *sets("run.face.workers=1"))
        command("card", dataset)
        chosen = ("--for", "folder", "--frames", 5, "--where", "actor = 'bob'")
        command("export-clips", dataset, "--out", stored / "chosen", *chosen)
        command("copies", dataset)
        paired = ("--for", "nemo:wan-animate2", "--frames", 5, "--pairs", pairs)
        command("export-clips", dataset, "--out", stored / "paired", *paired)
        command("shards", "repack", dataset, "--out", made / "repacked")
        command("apply", dataset, "--out", made / "applied", *sets("motion.max_yaw_deg=44"))
        command("inspect", dataset, "--out", made / "sheets")

    pairs = ledger(tmp_path / "pairs.parquet", (film(HER, HER), film("bob", "bob")))
    store_everything()
    ids = {row["person_id"]: row["clip_id"] for row in pq.read_table(dataset / "ledger").to_pylist()}
    hers = (HER, ids[HER])
    (built / "export/cache").mkdir()
    (built / f"export/cache/{ids[HER]}_00000-005_0720x0480_wan.safetensors").touch()
    assert {name.split("/")[0] for name in traces(built, hers)} == {
        "audit.html",
        "dataset",
        "export",
        "manifest.parquet",
    }
    assert len(list(stored.glob("paired/driver/*"))) == 2
    his_video = built / f"export/videos/{ids['bob']}.mp4"
    written = his_video.stat().st_mtime_ns
    datasets = (dataset, made / "repacked", made / "applied")
    assert all(traces(root / "measures" / name, hers) for root in datasets for name in ("scores", "length"))
    # One actor plays all parts, so they are one group, which is to have her id as its name.
    relations = pq.read_table(dataset / "relations.parquet")
    apart = [row | {"person_group": ids[HER]} for row in relations.to_pylist()]
    pq.write_table(pa.Table.from_pylist(apart, relations.schema), dataset / "relations.parquet")

    command("takedown", *datasets, "--person", HER)

    assert [traces(folder, hers) for folder in (built, *datasets[1:])] == [set()] * 3
    for root in datasets:
        command("verify", root)
    assert not his_video.exists()  # he has her face, so he waits for a reviewer
    undo(dataset, *read_decisions(dataset))
    shutil.rmtree(made)
    film(f"{HER}_again", HER)
    film("carl", "carl")

    store_everything()

    assert traces(stored, hers) == set()
    assert not list(stored.glob("paired/driver/*"))
    assert pq.read_table(built / "manifest.parquet")["person_id"].to_pylist() == ["bob", "carl"]
    assert len(list(built.glob("export/videos/*.mp4"))) == 2
    assert his_video.stat().st_mtime_ns == written
    assert ask(dataset, "SELECT actor FROM ledger WHERE length_frames > 0 ORDER BY 1").rows == (("bob",), ("carl",))
    assert {path.stem for path in stored.glob("chosen/**/*.mp4")} == {ids["bob"]}
    for root in datasets:
        command("verify", root)
        assert (root / "README.md").is_file()
