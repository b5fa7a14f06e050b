"""Every command finds a video by the same names, and a test list loses no row."""

import pytest

from faceloom.audit.explain import explain
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.features.columns.table import join_table
from faceloom.ingest.lists.videos import RowVideoFinder
from faceloom.tables.tables import Table
from tests.curation.ledgers import write_whole_dataset
from tests.ingest.user_tables import column, read_captions

ID = "aB3_dE5-gH7"
TALK = f"A talk [{ID}].mp4"
KEYS = ["anchor.mp4", "second.mp4", "sub/deep.mp4", "my_take.mp4", "news-interview01.mp4", "pa\u200brty.mp4", TALK]
LINKS = [f"https://www.youtube.com/watch?app=desktop&v={ID}&t=3s", f"youtu.be/{ID}?si=x", f"https://youtu.be/{ID}"]


def write_dataset(tmp_path, keys=KEYS):
    clips = [Clip("videos", key, f"{tmp_path}/videos/{key}") for key in keys]
    write_whole_dataset(tmp_path / "set", [[Decision(clip, Kept()) for clip in clips]])
    return tmp_path / "set"


def list_marked(root, text, name="test.txt"):
    """Join a test list as the guide does, and return the keys of the videos that it keeps out of training."""
    (path := root.parent / name).write_text(text, "utf-8")
    join_table(root, path, skip_unknown=True)
    return {*column(root, "source_key")} - {*column(root, "source_key", where="NOT with_copies(test)")}


@pytest.mark.parametrize(
    ("key", "name"),
    [
        *(
            (key, ID)
            for key in (TALK, f"{ID}.mp4", f"{ID}.f137.mp4", f"A talk-{ID}.mkv", f"sub/Ein Gespräch [{ID}].mp4")
        ),
        *((TALK, link) for link in LINKS),
        ("Talk-abcdefghijk.mp4", "https://youtu.be/abcdefghijk"),
        ("Talk [abcdefghijk].mp4", "abcdefghijk"),
        (TALK, f"\ufeff{ID}\u200b"),
        ("second.mp4", "\ufeffsecond.mp4"),
        ("second.mp4", "second.mp4\u200b"),
    ],
)
def test_a_name_that_builds_a_dataset_finds_its_video_in_every_command(tmp_path, run, key, name):
    (file := tmp_path / "videos" / key).parent.mkdir(parents=True)
    file.write_bytes(b"x")
    (path := tmp_path / "videos/list.csv").write_text(f"video\n{name}\n", "utf-8")
    (row,) = Table(path, {"video": ("video",)}, ["video"], "--table")
    assert RowVideoFinder(path.parent, "video").resolve_clip(row, 0, None)[0] == file

    root = write_dataset(tmp_path, ["anchor.mp4", key, "other.mp4"])
    assert list_marked(root, f"anchor.mp4\n{name}\ngone.mp4\n") == {"anchor.mp4", key}
    assert read_captions(root, f"video,{{}}\n{name},a") == ("-a-", "")
    assert explain(root, name).clip["source_key"] == key
    assert run("takedown", root, "--source", name)[0] == 0
    assert column(root, "source_key") == ["anchor.mp4", "other.mp4"]


@pytest.mark.parametrize(
    ("name", "key"),
    [
        (f"{ID}.f137.mp4", TALK),
        (f"{ID}.mp4", TALK),
        (f"Its former title [{ID}].webm", TALK),
        ("sec\u200bond.mp4", "second.mp4"),
        ("party.mp4", "pa\u200brty.mp4"),
        (f"https://host/videos/A%20talk%20%5B{ID}%5D.mp4?signature=1", TALK),
        ("../{folder}/videos/sub/deep.mp4", "sub/deep.mp4"),
        ("~/videos/second.mp4", "second.mp4"),
    ],
)
def test_other_spellings_match(tmp_path, monkeypatch, name, key):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert list_marked(write_dataset(tmp_path), f"anchor\n{name.format(folder=tmp_path.name)}") == {"anchor.mp4", key}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *((f"anchor.mp4{gap}second.mp4", "'second.mp4'") for gap in (" ", "\t")),
        *(
            (f"my_take.mp4\nanchor.mp4{gap}second.mp4", "names the video")
            for gap in (" ", "\t", ",", "|", "\ufeff", "")
        ),
        ("anchor.mp4 1\ngone.mp4 0 second.mp4", "names the video 'second.mp4'"),
        ("anchor second", "names the video 'second'"),
        ("my_take\nanchor second", "names the video 'anchor'"),
        ("my_take\ngone;second", "names the video 'second'"),
        (f"my_take\n{ID} 10 20", f"names the video '{ID}'"),
        ("anchor\ntest/deep.mp4", "different folder from 'sub/deep.mp4'"),
        ("anchor\ntest/sub/deep.mp4\nval/sub/deep.mp4", "different folder from 'sub/deep.mp4'"),
        ("anchor\nsub", "is a folder"),
        ("anchor\nmy take.mp4", "nearly like 'my_take.mp4'"),
        ("anchor\nA talk", "nearly like 'A talk"),
        ("anchor\ninterview01", "same YouTube id as 'news-interview01.mp4'"),
        (f"anchor\n{ID}_0.mp4", "same YouTube id as 'A talk"),
    ],
)
def test_a_second_video_or_a_near_miss_is_refused(tmp_path, text, cause):
    root = write_dataset(tmp_path)
    with pytest.raises(UserError, match=cause):
        list_marked(root, text)
    assert not (root / "measures/test").exists()


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        (KEYS, "anchor.mp4\nthe second.mp4\nHello, second.mp4\nsecond.movie.mp4\nsecond take"),
        (KEYS, "anchor\nA talk [zY9_xW8-vU7].mp4\nzY9_xW8-vU7\nAb3_De5-Gh7\nold-interview01.mp4"),
        (["anchor.mp4", "0.mp4", "1.mp4"], "anchor.mp4 1\ngone.mp4 0"),
        (["anchor.mp4", "second.mp4"], "anchor.mp4 second take\ngone.mp4 sad"),
        (["anchor.mp4", "id1/001.mp4", "id2/001.mp4"], "anchor\nid3/001.mp4"),
        (["anchor.mp4", "id1/front.mp4"], "anchor\nid2/front.mp4\nid3/front.mp4"),
        (["anchor.mp4", f"{ID}_0.mp4"], f"anchor\n{ID}_1.mp4"),
        (["anchor.mp4", "other.mp4"], "anchor.mp4\ntest/anchor.mp4"),
    ],
)
def test_names_that_the_dataset_lacks_are_skipped(tmp_path, keys, text):
    assert list_marked(write_dataset(tmp_path, keys), text) == {"anchor.mp4"}


@pytest.mark.parametrize("other", [f"{ID}.mp4", f"Again [{ID}].mp4"])
def test_an_id_of_two_videos_is_refused(tmp_path, run, other):
    root = write_dataset(tmp_path, ["anchor.mp4", TALK, other])
    with pytest.raises(UserError, match="use one of these names"):
        list_marked(root, f"anchor\n{ID}")
    with pytest.raises(UserError, match="use one of these names"):
        explain(root, ID)
    code, _, error = run("takedown", root, "--source", ID)
    assert (code, TALK in error, other in error, len(column(root, "source_key"))) == (2, True, True, 3)


def test_an_id_reaches_a_cut_clip_only_with_its_times(tmp_path):
    keys = ["anchor.mp4", f"{ID}_1_30.000_35.500.mp4", f"{ID}_2_40.000_45.000.mp4"]
    root = write_dataset(tmp_path, keys)
    assert read_captions(root, f"video,start,end,{{}}\n{LINKS[0]},40,45,a") == ("--a", "")
    with pytest.raises(UserError, match="same YouTube id"):
        list_marked(root, f"anchor\n{ID}")


@pytest.mark.parametrize(
    "name",
    [
        "SECOND.mp4",
        "second.mov",
        "./second.mp4",
        "deep.mp4",
        "/elsewhere/second.mp4",
        "interview01",
        f"Another [{ID}].mp4",
    ],
)
def test_a_takedown_accepts_no_name_that_another_file_may_have(tmp_path, run, name):
    root = write_dataset(tmp_path)
    assert run("takedown", root, "--source", name)[0] == 2
    assert column(root, "source_key") == KEYS
