"""A user's table takes effect: it finds its videos, replaces captions, and keeps a test list out of training."""

import shlex

import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.captioning.sources import CaptionSource
from faceloom.captioning.thread_runner import give_captions
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.errors import UserError
from faceloom.features.columns.table import join_table
from faceloom.managing.repack import repack
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from tests.curation.ledgers import write_whole_dataset
from tests.duplicates.copied_videos import OTHER, PROXY, built, ids, video
from tests.exports.empty_exports import export
from tests.exports.export_updates import decide
from tests.ingest.user_tables import column, table

CAMERA = video("camera.mp4", windows=(0.5, 6))
TWIN = [Decision(Clip("set", "twin.mp4", "/twin.mp4", duplicate_of="camera.mp4"), Rejected("duplicate", 1, 0))]
KEYS = ["Anna.mp4", "id1/001.mp4", "id2/001.mp4", "take.v2.mov", "7234567890123456789.mp4"]


@pytest.fixture
def dataset(tmp_path):
    """The camera's video has two samples, a worse copy, and a twin with the same bytes."""
    return built(tmp_path / "dataset", CAMERA, PROXY, (OTHER[0] + TWIN, OTHER[1]))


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


SPLITS = "video,split,score,fold\na_proxy,test,0.9,0\nother,train,0.1,1\ncamera,train,0.2,1"


@pytest.mark.parametrize(
    ("where", "scope", "copy"),
    [
        ("source_key <> 'camera.mp4'", "not_dropped", "a_proxy.mp4"),
        ("source_key <> 'a_proxy.mp4' AND t0_s BETWEEN 0 AND 99", "training", "camera.mp4"),
        ("source_key <> 'twin.mp4' AND face_height_px > 200", "training", "camera.mp4"),
        ("split IS DISTINCT FROM 'test'", "training", "camera.mp4"),
        ("split = 'train'", "training", "camera.mp4"),
        ("fold <> 0", "training", "camera.mp4"),
    ],
)
def test_a_condition_that_selects_a_copy_of_an_excluded_video_is_refused(dataset, tmp_path, where, scope, copy):
    join_table(dataset, table(dataset, SPLITS))
    with pytest.raises(UserError, match=f"(?s){copy!r} shares footage .* NOT with_copies"):
        repack(dataset, tmp_path / "out", 9, where=where, scope=scope)
    with pytest.raises(UserError, match="shares footage"):
        faceloom.open(dataset).samples(where=where, scope=scope)
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    ("where", "taken"),
    [
        ("NOT with_copies(split = 'test')", {"other.mp4"}),
        ("not With_Copies (source_key IN ('twin.mp4', 'with_copies('))", {"other.mp4"}),
        ("face_height_px < 200", {"a_proxy.mp4"}),
        ("score > 0.5", {"a_proxy.mp4"}),
        ("source_key <> 'other.mp4' AND face_height_px < 200", {"a_proxy.mp4"}),
        ("clip_id <> '{1}' AND NOT with_copies(source_key = 'camera.mp4')", {"other.mp4"}),
        ("source_key = 'camera.mp4'", {"camera.mp4"}),
        ("right(source_key, 1)::INTEGER = length(source_key) - 6", {"camera.mp4"}),
        ("with_copies(split = 'test')", {"camera.mp4", "a_proxy.mp4"}),
    ],
)
def test_a_condition_may_ask_for_a_video_or_a_quality_that_has_copies(dataset, tmp_path, where, taken):
    join_table(dataset, table(dataset, SPLITS))
    repack(dataset, tmp_path / "out", 9, where=where.format(*ids(CAMERA)), scope="not_dropped")
    assert set(pq.read_table(tmp_path / "out/ledger")["source_key"].to_pylist()) == taken


@pytest.mark.parametrize(
    ("folder", "where", "taken"),
    [
        ("test", "source_key LIKE 'train/%'", None),
        ("hdtf/Val_Set", "starts_with(source_key, 'train')", None),
        ("held-out", "source_key IN ('train/camera.mp4', 'other.mp4')", None),
        ("test", "source_key LIKE 'train/%' OR source_key LIKE 'test/%'", {"train/camera.mp4"}),
        ("test", "with_copies(source_key LIKE 'train/%')", {"train/camera.mp4"}),
        ("test", "face_height_px > 0", {"train/camera.mp4", "other.mp4"}),
        ("contest", "source_key LIKE 'train/%'", {"train/camera.mp4"}),
        ("test shoot", "source_key LIKE 'train/%'", {"train/camera.mp4"}),
    ],
)
def test_asking_for_the_training_folder_gives_no_duplicate_of_the_test_folder(tmp_path, folder, where, taken):
    twin = Clip("set", f"{folder}/twin.mp4", "/twin.mp4", duplicate_of="train/camera.mp4")
    others = OTHER[0] + [Decision(twin, Rejected("duplicate", 1, 0))], OTHER[1]
    dataset = faceloom.open(built(tmp_path / "dataset", video("train/camera.mp4"), others))
    if taken:
        assert set(dataset.samples(where=where)["source_key"].to_pylist()) == taken
    else:
        with pytest.raises(UserError, match=r"'train/camera\.mp4' shares footage with"):
            dataset.samples(where=where)


def test_no_version_of_a_listed_video_reaches_a_reader_a_repack_or_an_export(dataset, tmp_path):
    join_table(dataset, table(dataset, "video,test\ncamera,true"))
    where = "test IS NULL"
    repack(dataset, tmp_path / "out", 9, where=where)
    for rows in (faceloom.open(dataset).samples(where=where), faceloom.open(tmp_path / "out").samples(scope="stored")):
        assert set(rows["source_key"].to_pylist()) == {"other.mp4"}
    assert export(dataset, where=where)[0] == {*ids(OTHER)}


@pytest.mark.parametrize("options", [{}, {"where": "face_height_px > 200"}])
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
