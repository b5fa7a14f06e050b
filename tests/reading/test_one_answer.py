"""Every reader gives the same samples and captions."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pytest
import webdataset
from hypothesis import given, settings
from hypothesis import strategies as st

import faceloom
from faceloom.audit.sql import ask
from faceloom.errors import UserError
from faceloom.exports.record import ExportRecord
from faceloom.exports.targets.target import CAPTION
from faceloom.exports.updates.planner import plan_changes
from faceloom.managing.repack import repack
from faceloom.review.state import KEPT, NEW, ReviewState
from faceloom.shards.layers import filled_tars
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.side_tables import worse_copies
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from faceloom.takedown.findings import Request
from tests.curation.card.hub_loader import load  # noqa: F401
from tests.duplicates.copied_videos import trained_on
from tests.reading import reviewed_build
from tests.reading.reviewed_build import ROOT
from tests.review.serving import served
from tests.shards.casts import Role, cast, scene
from tests.shards.decided import decide, decide_person, undo
from tests.splits.casts import sign
from tests.stored_data.content import done
from tests.takedown.datasets import take

talks = reviewed_build.talks

BATCH = "torch.Size([1, 49, 480, 720, 3]) torch.Size([1, 49, 478, 3]) ['zxq, a man in a car']\n"


def metas(samples):
    return [json.loads(sample["meta.json"]) | {"clip_id": sample["__key__"]} for sample in samples]


def plain(root):
    return metas(webdataset.WebDataset(list(map(str, filled_tars(root))), shardshuffle=False))


def pick(rows, *names):
    return [tuple(row[name] for name in names) for row in rows]


@pytest.mark.e2e
def test_all_readers_of_a_real_build_agree(talks, run, load):  # noqa: F811
    with served(talks) as server:
        cards = [card for card in server.cards() if card["status"] in ("new", "kept")]
        (clip,) = (card["id"] for card in cards)
        server.decide("caption", "clip", clip, text="他 talks")
        assert [card["caption"] for card in server.cards() if card["id"] == clip] == ["他 talks"]
        server.stop()
    assert "Training uses 1 of 4 samples" in (talks / "dataset/README.md").read_text()
    done(run("export-clips", talks, "--for", "musubi", "--out", "clips"))
    assert {path.stem: path.read_text() for path in Path("clips/videos").glob("*.txt")} == {clip: "zxq, 他 talks"}
    assert trained_on(talks / "dataset") == [clip]
    with pytest.raises(UserError, match=r"separate files for musubi.* --for webdataset"):
        faceloom.open("clips")
    done(run("export-clips", talks, "--for", "webdataset", "--frames", "9", "--out", "talks/packed"))

    done(run("shards", "repack", talks, "--out", "plain"))
    opened = faceloom.open("talks")
    with opened.loader(["meta.json"], 1) as loader:
        loaded = next(loader)["meta.json"]
    (person,) = (
        row["person"] for row in json.loads(Path("answers.json").read_text())["ledger"] if row["clip_id"] == clip
    )
    for rows in (
        opened.samples().to_pylist(),
        opened.sql("SELECT clip_id, caption, prompt, person FROM ledger WHERE left_out IS NULL").to_pylist(),
        metas(opened.webdataset()),
        loaded,
        opened.torch(["clip_id", "caption", "prompt", "person"]),
        plain(Path("plain")),
        [sample["meta.json"] for sample in load("./plain", streaming=True)],
        faceloom.open("plain").samples(scope="stored").to_pylist(),
    ):
        assert pick(rows, "clip_id", "caption", "prompt", "person") == [(clip, "他 talks", "zxq, 他 talks", person)]
    exported = faceloom.open("talks/packed").torch(["prompt", "person"], where="yaw_p95_deg < 90")
    assert pick(exported, "__key__", "prompt", "person") == [(clip, "zxq, 他 talks", person)]
    assert not Path("plain/analysis").exists()
    assert "Every sample is meant for training" in Path("plain/README.md").read_text()


def test_released_commands_keep_their_scope_and_say_what_training_gets(talks, run):
    others = "1 of people who were not selected, 1 with a better duplicate)"
    for command in (["status"], ["shards", "stats"], ["encode", "--plan", "--set", "codec.codec=pixels"]):
        assert f"training uses 1 of 4 samples (1 dropped in review, {others}" in done(run(*command, talks))
    for command in (["composition"], ["repack", "--out", "new", "--scope", "not_dropped"]):
        assert f"training uses 1 of 3 samples ({others}" in done(run("shards", *command, talks))
    assert pick([json.loads(run("status", talks, "--json")[1])], "samples", "training_samples") == [(4, 1)]


def test_tars_for_training_stay_right_when_they_are_reviewed_and_repacked(talks):
    repack(talks / "dataset", Path("first"), 9, scope="training")
    decide(Path("first"), "caption", "captioned", text="new")
    repack(Path("first"), Path("second"), 9, scope="not_dropped")
    assert pick(plain(Path("second")), "caption", "prompt") == [("new", "zxq, new")]


@pytest.mark.usefixtures("talks")
def test_the_example_of_the_readme_gives_what_training_gets(capsys):
    example = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.S)[1]
    exec(example, {"__name__": "__main__"})  # noqa: S102
    assert capsys.readouterr().out == BATCH


@pytest.mark.usefixtures("talks")
def test_the_example_of_the_guide_runs_with_the_workers_of_any_python():
    """From Python 3.14 on, workers are no forks of the script."""
    example = re.search(r"```python\n(.*?)```", (ROOT / "docs/guides/reading.md").read_text(), re.S)[1]
    start = "import multiprocessing\nmultiprocessing.set_start_method('forkserver', force=True)\n"
    Path("train.py").write_text(start + example)
    ended = subprocess.run([sys.executable, "train.py"], capture_output=True, text=True)
    assert ended.stdout == BATCH, ended.stderr


WHO = {"a": "anna", "b": "anna", "copy of a": "anna", "c": "bo", "d": "bo", "e": "cy"}
SOURCES, PEOPLE = st.sampled_from(list(WHO)), st.sampled_from(["anna", "bo", "cy"])
EVENTS = st.one_of(
    st.tuples(st.sampled_from(["drop", "keep", "caption", "store", "undo", "take down"]), SOURCES),
    st.tuples(st.sampled_from(["drop", "keep"]), st.sampled_from(["a", "copy of a"])),
    st.tuples(st.just("drop person"), PEOPLE),
    st.tuples(st.just("choose"), st.sets(PEOPLE, min_size=1)),
)


@pytest.fixture(scope="module")
def start(tmp_path_factory):
    """A sample of each source, and their ids."""
    scenes = [scene(source, Role(person)) for source, person in WHO.items()]
    root = sign(cast(tmp_path_factory.mktemp("start") / "set", *scenes), [ord(source[-1]) for source in WHO])
    ids = {rows[0].clip.source_key: rows[0].clip.clip_id for rows, _ in scenes}
    rows = [
        {"clip_id": ids[name], "part": list(WHO).index(name), "track": ids[name], "source_key": name, "footage": 0}
        for name in ("a", "copy of a")
    ]
    rows[1] |= {"better_source": "a", "better_samples": [ids["a"]]}
    worse_copies.write_copies(root, pa.Table.from_pylist(rows, worse_copies.SCHEMA))
    return root, ids


def live_through(root, ids, history):
    """Apply the events. Returns the sources of each scope and their captions, by the rules of the manual."""
    stored, chosen, captions, decisions = list(WHO), set(WHO.values()), {}, []
    for number, (event, what) in enumerate(history):
        if event == "choose":
            write_people(root, mark_chosen_people(read_people(root), pa.array(sorted(chosen := what))))
        elif event == "undo":
            if decisions:
                undo(root, decisions.pop()[0])
        elif event == "drop person":
            if theirs := [source for source in stored if WHO[source] == what]:
                decisions.append((decide_person(root, "drop", what), theirs))
        elif what not in stored:
            continue
        elif event == "store":
            captions[what] = f"stored {number}"
            write_captions(root, list(WHO).index(what), {ids[what]: Caption(captions[what], "table")})
        elif event == "take down":
            take([root], Request(sources=(what,)))
            stored = [source for source in stored if source[-1] != what[-1]]  # its copy goes, too
        else:
            decisions.append((decide(root, event, what, text=f"said {number}" if event == "caption" else None), [what]))
    last = {source: each.action for each, sources in decisions for source in sources if each.action != "caption"}
    captions |= {sources[0]: each.text for each, sources in decisions if each.action == "caption"}
    if last.get("a") == "drop":
        last.setdefault("copy of a", "drop")
    fine = [source for source in stored if last.get(source) != "drop"]
    training = [source for source in fine if WHO[source] in chosen and not (source == "copy of a" and "a" in fine)]
    return {"stored": stored, "not_dropped": fine, "training": training}, captions


@settings(max_examples=30)
@given(history=st.lists(EVENTS, min_size=2, max_size=9))
def test_all_readers_agree_after_any_history(start, tmp_path_factory, history):
    folder, ids = tmp_path_factory.mktemp("history"), start[1]
    root = shutil.copytree(start[0], folder / "set")
    opened = faceloom.open(root)
    scopes, captions = live_through(root, ids, history)
    columns = ["clip_id", "caption", "person"]
    expected = {scope: [(ids[each], captions.get(each), WHO[each]) for each in some] for scope, some in scopes.items()}
    keys = {scope: [ids[each] for each in some] for scope, some in scopes.items()}

    for scope, rows in expected.items():
        assert pick(opened.samples(columns, scope=scope).to_pylist(), *columns) == rows
        assert opened.count(scope) == len(rows)
    training = expected["training"]
    assert (
        list(ask(root, "SELECT clip_id, caption, person FROM ledger WHERE left_out IS NULL ORDER BY part").rows)
        == training
    )
    assert pick(opened.samples(columns, where="left_out IS NULL", scope="stored").to_pylist(), *columns) == training
    assert [sample["__key__"] for sample in ShardedDataset(root, ["meta.json"], leave_out=False)] == keys["not_dropped"]
    assert trained_on(root) == keys["training"]
    changes = plan_changes(root, folder, ExportRecord(dataset="", trainer="musubi", frames=9, caption=CAPTION), "all")
    assert set(changes.left_out) == set(keys["stored"]) - set(keys["training"])
    page = ReviewState(root, None)
    shown = zip(
        page.samples.spans["clip_id"].to_pylist(), page.get_all_captions().to_pylist(), page.status, strict=True
    )
    assert [each[:2] for each in shown if each[2] in (NEW, KEPT)] == [
        (key, text or CAPTION) for key, text, _ in training
    ]
    if training:
        repack(root, folder / "plain", 2, scope="training")
        assert pick(metas(opened.webdataset()), *columns) == pick(plain(folder / "plain"), *columns) == training
        assert pick(opened.torch(columns), *columns) == [(key, text or "", who) for key, text, who in training]
        with opened.loader(["meta.json"], len(training), prefetch_mib=0) as loader:
            assert set(pick(next(loader)["meta.json"], *columns)) == set(training)
    else:
        with pytest.raises(UserError, match="no samples to read"):
            opened.webdataset()
    shutil.rmtree(folder)
