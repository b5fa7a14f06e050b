"""A user's table takes effect: it finds its videos, replaces captions, and keeps a test list out of training."""

import shlex

import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.captions.run import give_captions
from faceloom.captions.sources import CaptionSource
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.errors import UserError
from faceloom.features.columns.table import join_table
from faceloom.managing.repack import repack
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from tests.curation.ledgers import write_whole_dataset
from tests.duplicates.test_best_copies import OTHER, PROXY, built, ids, video
from tests.exports.test_copies import export
from tests.exports.test_following import decide

CAMERA = video("camera.mp4", windows=(0.5, 6))
TWIN = [Decision(Clip("set", "twin.mp4", "/twin.mp4", duplicate_of="camera.mp4"), Rejected("duplicate", 1, 0))]
KEYS = ["Anna.mp4", "id1/001.mp4", "id2/001.mp4", "take.v2.mov", "7234567890123456789.mp4"]


@pytest.fixture
def dataset(tmp_path):
    """The camera's video has two samples, a worse copy, and a twin with the same bytes."""
    return built(tmp_path / "dataset", CAMERA, PROXY, (OTHER[0] + TWIN, OTHER[1]))


def column(root, name, **options):
    return faceloom.open(root).samples([name], scope="stored", **options)[name].to_pylist()


def table(root, text, name="t.csv"):
    (path := root.parent / name).write_text(text)
    return path


@pytest.fixture
def named(tmp_path):
    write_whole_dataset(tmp_path / "set", [[Decision(Clip("set", key, f"/data/clips/{key}"), Kept()) for key in KEYS]])
    return tmp_path / "set"


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("Anna.mp4\r\n\r\n# a remark\nAnna.mp4\n", [0]),
        ("anna\nID1/001\ntake.v2\n7234567890123456789\n", [0, 1, 3, 4]),
        ("clips\\Anna.avi\n/elsewhere/id2/001.mp4\n", [0, 2]),
        ('[\n "Anna",\n "id1/001.mp4"\n]', [0, 1]),
        ("Video ID\nAnna\n", [0]),
        ("path,\nid2/001.mp4,\n", [2]),
    ],
)
def test_a_list_of_names_marks_its_videos(named, text, meant):
    join_table(named, table(named, text, "test.txt"))
    assert column(named, "test") == [at in meant or None for at in range(len(KEYS))]


def test_a_folder_is_refused_as_such(named):
    with pytest.raises(UserError, match=r"'id1/' .* it is a folder"):
        join_table(named, table(named, "id1/", "test.txt"))


def test_an_ambiguous_name_is_named_and_never_skipped(named, run):
    path = table(named, "video,caption\nAnna,x\n001.mp4,y")
    with pytest.raises(UserError, match=r"line 3, .* matches 'id1/001.mp4' and 'id2/001.mp4'"):
        join_table(named, path, columns=["caption=mine"], skip_unknown=True)
    assert "1 row with an ambiguous name, such as '001.mp4' in line 3" in run("captions", named, "--table", path)[2]
    assert column(named, "caption") == ["x", None, None, None, None]


@pytest.mark.parametrize(
    ("rows", "values"),
    [
        ("video,{h}\ncamera,a", ["a", "a", None, None]),
        ("clip_id,video,{h}\n{1},camera,b\n,camera,a", ["a", "b", None, None]),
        ("clip_id,{h}\n{0},a", ["a", None, None, None]),
        ("clip_id,of_clip,video,{h}\n{0},,,c\n,,camera,a\n,{0},,b", ["c", "b", None, None]),
        ("video,{h}\ntwin.mp4,a", ["a", "a", None, None]),
        ("video,{h}\ntwin.mp4,a\ncamera.mp4,b", ["b", "b", None, None]),
    ],
)
def test_captions_and_columns_go_to_the_same_samples(dataset, run, rows, values):
    join_table(dataset, table(dataset, rows.format(*ids(CAMERA), h="mine")))
    assert run("captions", dataset, "--table", table(dataset, rows.format(*ids(CAMERA), h="caption")))[0] == 0
    assert column(dataset, "mine") == column(dataset, "caption") == values


def test_a_table_corrects_a_table_and_counts_the_rows_without_effect(dataset, run):
    model = CaptionSource("vlm", lambda sample: "seen" if sample.source_key == "other.mp4" else None)
    give_captions(dataset, model, replace=False, report=lambda *_: None)
    run("captions", dataset, "--table", table(dataset, "video,caption\ncamera,A wmoan"))
    path = table(dataset, "video,caption\ncamera,A woman\nother,A man\na_proxy,Small\ngone,x")
    _, told, notes = run("captions", dataset, "--table", path)
    assert column(dataset, "caption") == ["A woman", "A woman", "Small", "seen"]
    assert "3 samples have a new caption" in told
    for note in (
        "1 row where the existing caption from vlm was kept; to replace it, add --replace",
        "1 row without a match",
        "is a copy",
    ):
        assert note in notes
    assert "1 sample has a new caption" in run("captions", dataset, "--table", path, "--replace")[1]
    decide(dataset, "caption", *ids(OTHER), text="Checked")
    assert (
        "1 row where a reviewer's caption takes precedence" in run("captions", dataset, "--table", path, "--replace")[2]
    )


@pytest.mark.parametrize(
    ("where", "taken", "copy"),
    [
        ("source_key <> 'camera.mp4'", {"a_proxy.mp4", "other.mp4"}, "a_proxy.mp4"),
        ("source_key <> 'a_proxy.mp4' AND t0_s BETWEEN 0 AND 99", {"camera.mp4", "other.mp4"}, "camera.mp4"),
        ("source_key <> 'twin.mp4' AND face_height_px > 200", {"camera.mp4", "other.mp4"}, "camera.mp4"),
        ("split IS DISTINCT FROM 'test'", {"camera.mp4", "other.mp4"}, "camera.mp4"),
        ("NOT with_copies(split = 'test')", {"other.mp4"}, None),
        ("not With_Copies (source_key IN ('twin.mp4', 'with_copies('))", {"other.mp4"}, None),
        ("face_height_px < 200", {"a_proxy.mp4"}, None),
        ("score > 0.5", {"a_proxy.mp4"}, None),
        ("source_key <> 'other.mp4' AND face_height_px < 200", {"a_proxy.mp4"}, None),
        ("clip_id <> '{1}' AND NOT with_copies(source_key = 'camera.mp4')", {"other.mp4"}, None),
    ],
)
def test_the_copies_of_an_excluded_video_stay_out_or_are_named(dataset, tmp_path, caplog, where, taken, copy):
    join_table(dataset, table(dataset, "video,split,score\na_proxy,test,0.9\nother,train,0.1"))
    repack(dataset, tmp_path / "out", 9, where=where.format(*ids(CAMERA)))
    assert set(pq.read_table(tmp_path / "out/ledger")["source_key"].to_pylist()) == taken
    assert f"{copy!r} shares footage" in caplog.text if copy else "shares footage" not in caplog.text


def test_a_reader_is_warned_only_of_copies_that_it_gets(dataset, caplog):
    opened = faceloom.open(dataset)
    opened.samples(where="source_key NOT IN ('camera.mp4', 'twin.mp4')")
    assert "shares footage" not in caplog.text
    opened.samples(where="source_key <> 'a_proxy.mp4'")
    assert "'camera.mp4' shares footage with 'a_proxy.mp4'" in caplog.text


@pytest.mark.parametrize("options", [{}, {"where": "source_key <> 'a_proxy.mp4'"}])
def test_an_outdated_export_is_named_with_its_command(dataset, tmp_path, run, options):
    export(dataset, **options)
    (tmp_path / "export").rename(out := tmp_path / "clips")
    register_derivative(dataset, Derivative.from_output(dataset, "export", out))
    path = table(dataset, "video,caption\nother,A man")
    notes = run("captions", dataset, "--table", path)[2]
    assert "has 1 outdated prompt" in notes
    assert run(*shlex.split(notes.rpartition("run: faceloom ")[2]))[0] == 0
    assert "A man" in pq.read_table(out / "outcomes")["caption"].to_pylist()
    assert "outdated" not in run("captions", dataset, "--table", path)[2]
