"""Archives, playlists, frames and videos without a suffix are listed as their plain forms would be."""

import io
import json
import shutil

import av
import pytest

from faceloom.curation.manifest.listing_config import PLAIN_LISTING
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.manifest.survey import MISSING_SIZE, UNKNOWN
from faceloom.errors import UserError
from faceloom.ingest.corpora.table import FOLDER, LIST, RAVDESS
from faceloom.ingest.manifest_builder import ingest
from faceloom.storage.location import location
from tests.curation.manifest.footage_trees import ALL, FRAMES, MP4, PLAYLIST, Listed, pack, write
from tests.s3 import BUCKET, error
from tests.videos import add_video

TALKS = {
    "a.mp4": "a",
    "a.txt": "a man",
    "a.m4a": "sound",
    "a.info.json": '{"license": "CC0"}',
    "copy.mp4": "a",
    "x/cafe\u0301.mov": "bb",
    "x/bare": MP4,
    "x/bare.txt": "bare",
    "x/audio.wav": "",
    "README": "text",
    "._a.mp4": "",
    "__MACOSX/b.mp4": "",
    ".git/lfs/ab": MP4,
    "xaa": MP4,
    "xab": "rest",
    "h/t.m3u8": PLAYLIST,
    "h/0.ts": "0",
    "h/1.ts": "1",
    "i/t.m3u8": PLAYLIST,
    "i/0.ts": "2",
    "i/1.ts": "3",
    "take.txt": "frames",
    **FRAMES,
}


@pytest.fixture
def listed(tmp_path):
    return lambda files, given="", listing=ALL: Listed(write(tmp_path / "in", files) / given, tmp_path, listing)


@pytest.mark.parametrize(("name", "top"), [("talks.zip", ""), ("talks.tar", "talks/"), ("talks.tar.gz", "./talks/")])
def test_an_archive_is_its_folder(listed, name, top):
    packed = listed({name: {top + key: data for key, data in TALKS.items()}}, name)
    below = listed({})
    loose = listed({f"talks/{key}": data for key, data in TALKS.items()}, "talks")
    assert packed.column("clip_id") == loose.column("clip_id")
    for found in (packed, loose):
        assert [*found.rows] == ["a.mp4", "copy.mp4", "h/t.m3u8", "i/t.m3u8", "take", "x/bare", "x/café.mov"]
        assert found.captions == {"a.mp4": "a man", "x/bare": "bare", "take": "frames"}
        assert (found.read("audio_path"), found.column("duplicate_of")) == ({"a.mp4": "sound"}, {"copy.mp4": "a.mp4"})
        assert found.rows["a.mp4"]["licence"] == "CC0"
        assert [size for size, version in found.stamps.values() if version] == [1, 1, *[UNKNOWN] * 3, 12, 2]
        assert read_stamps(found.column("path").values()).tolist() == [*found.stamps.values()]
    both = listed({})
    assert both.column("clip_id") == below.column("clip_id")
    assert "7 in all: the same file also exists unpacked" in both.told


def test_shards_may_repeat_names_and_bad_ones_are_named(listed):
    whole = pack(".zip", {"b.mp4": "split"})
    files = {"0.tar": {"a.mp4": "0"}, "1.tar": {"a.mp4": "1", "in.zip": {}}, "cut.zip": whole[:40]}
    files |= {"p2_partaa": whole[:50], "p2_partab": whole[50:], "out/shards/part-00000.base.tar": {"s.mp4": "ours"}}
    files |= {"here.zip": {"v/c.mp4": "c", "v/d.mp4": "d"}, "v/c.mp4": "c"}
    found = listed(files)
    assert found.read() == {"0/a.mp4": "0", "1/a.mp4": "1", "p2/b.mp4": "split", "v/c.mp4": "c", "here/v/d.mp4": "d"}
    assert "cut.zip: is truncated" in found.told
    assert "1.tar!/in.zip: is an archive inside" in found.told
    assert "not used" not in found.told
    with pytest.raises(UserError, match="is truncated"):
        listed({}, "cut.zip")


@pytest.mark.parametrize("name", ["p.zip", "p.tar", "p.tgz"])
def test_a_namesake_of_the_same_size_is_no_copy(listed, name):
    loose = {"a.mp4": "a", "b.mp4": "b", "h/t.m3u8": PLAYLIST, "h/0.ts": "0", "h/1.ts": "1", **FRAMES}
    packed = loose | {"b.mp4": "x", "h/1.ts": "x", "take/0007.png": "xxx", "c.mp4": "x"}
    found = listed({name: packed, "p/c.mp4": "c", **loose})
    assert [key for key, path in found.column("path").items() if "!" in path] == ["p/b.mp4", "p/h/t.m3u8", "p/take"]
    assert f"{name}!/c.mp4: a different file has the same path" in found.told


def test_a_caption_that_was_not_unpacked_is_used_or_named(listed):
    videos = {"videos/a.mp4": "a", "videos/b.mp4": "b"}
    found = listed({"p.zip": videos | {"caption/a.txt": "a man", "videos/b.txt": "b"}, **videos})
    assert found.captions == {"videos/a.mp4": "a man"}
    assert "not used: p.zip!/videos/b.txt" in found.told


def test_video2dataset_gives_licences_and_addresses(listed):
    said = [{"yt_meta_dict": {"info": {"license": "CC0"}}}, {"yt_meta_dict": None, "license": "MIT"}, {}, {"zzz": 0}]
    files = {f"{at:08}.json": json.dumps({"url": "https://example.org/v"} | each) for at, each in enumerate(said)}
    files |= {"00000004.json": "[]"} | {f"{at:08}.mp4": str(at) for at in range(5)}
    found = listed({"0.zip": pack(".zip", files).replace(b"zzz", b"bad")})
    assert [*found.column("licence").values()] == ["CC0", "MIT", *["unknown"] * 3]
    assert ["example.org" in str(row["labels"]) for row in found.rows.values()] == [True] * 3 + [False] * 2
    assert "00000003.json is damaged" in found.told
    assert "00000004.json: only .json files from video2dataset" in found.told


def test_frames_are_read_only_with_a_rate(listed):
    with pytest.raises(UserError, match=r"--set listing\.frames_fps=25"):
        listed(FRAMES, listing=PLAIN_LISTING)


def test_ingest_opens_archives(tmp_path, run):
    take, out = "01-01-01-01-01-01-01.mp4", tmp_path / "m.parquet"
    root = write(tmp_path / "in", {"Video_Speech_Actor_01.zip": {f"Actor_01/{take}": "a"}, "l.csv": f"video\n{take}\n"})
    assert [ingest(*each, out).clips for each in ((FOLDER, root), (RAVDESS, root), (LIST, root / "l.csv"))] == [1, 1, 1]
    write(root, {"b.mp4": "b", **FRAMES})
    assert ingest(FOLDER, root, out).clips == 2
    assert "3 videos" in run("ingest", "folder", "--root", root, "--out", out, "--all-shapes", "--frames-fps", "25")[1]


@pytest.mark.parametrize("form", ["mp4", "mov", "matroska", "avi", "mpegts", "mpeg", "asf"])
def test_a_video_is_known_by_its_content(listed, form):
    with av.open(out := io.BytesIO(), "w", format=form) as container:
        stream = add_video(container, "mpeg2video", 25, width=64, height=64)
        for frame in [*(av.VideoFrame.from_bytes(bytes(64 * 64 * 4), 64, 64) for _ in range(5)), None]:
            container.mux(stream.encode(frame))
    files = {"video": out.getvalue(), "photo": b"\0\0\0\x18ftypheic", "empty": "", "text": "G" * 2000}
    assert [*listed(files).rows] == [*listed({}, "video").rows] == ["video"]


@pytest.mark.parametrize(
    ("files", "given"),
    [
        ({"videos/1.mp4": "", "caption/1.txt": "right"}, ""),
        ({"videos/1.mp4": "", "caption/1.txt": "right"}, "videos"),
        ({"videos/1.mp4": "", "caption/1.txt": "right", "l.csv": "video\nvideos/1.mp4"}, "l.csv"),
        ({"videos/1.mp4": "", "videos/1.txt": "right", "caption/1.txt": "wrong"}, ""),
        ({"a_clips/x/1.mp4": "", "a_Prompts/x/1.txt": "right", "a_Prompts/y/1.txt": "", "b_prompts/x/1.txt": ""}, ""),
        ({"all.tgz": {"d/videos/1.mp4": "", "d/caption/1.txt": "right"}}, "all.tgz"),
        ({"videos.tgz": {"videos/1.mp4": ""}, "caption.tgz": {"1.txt": "right"}}, "videos.tgz"),
        ({"part1.tar": {"videos/1.mp4": ""}, "rest.zip": {"captions/1.txt": "right"}}, ""),
        ({"0.tar": {"videos/1.mp4": "", "caption/1.txt": "right"}, "1.tar": {"videos/1.mp4": ""}}, ""),
        ({"videos/1.mp4": "", "clips/1.mp4": "", "clips/2.mp4": "", "text/1.txt": "", "text/2.txt": "right"}, ""),
    ],
)
def test_captions_may_have_their_own_folder(listed, files, given):
    assert [*listed(files, given).captions.values()] == ["right"]


def test_rows_find_their_members_and_nothing_is_guessed(listed):
    wanted = {"a.mp4": "a", "p1/same.mp4": "1", "video/b": "b", "clips/p2/f6/hash": MP4.decode(), "loose.mp4": "l"}
    rows = [*wanted, "same.mp4", "p3/a.mp4", "a.mov", *(f"{number}.mp4" for number in range(50))]
    files = {
        "download/p1.zip": {"a.mp4": "a", "a.txt": "a man", "b.mp4": "b", "same.mp4": "1", "loose.mp4": "l"},
        "download/p2.tar": {"same.mp4": "2", "f6/hash": MP4},
        "video/loose.mp4": "l",
        "data/train/l.csv": "\n".join(["video", *rows]),
    }
    found = listed(files, "data/train/l.csv")
    assert (found.read(), found.captions) == (wanted, {"a.mp4": "a man"})
    assert "'same.mp4': matches several files" in found.told
    assert "52 in all: was not found in any folder or archive" in found.told


def test_rows_may_name_ids_members_audio_and_frames(listed):
    table = "video,audio\nabcdefghijk,s.wav\np.zip!/b.mp4,\ntake,\nv/gone.mp4,\n"
    files = {"p.zip": {"abcdefghijk.mp4": "", "b.mp4": "", "s.wav": "s"}, "v/x.mp4": "", "old/v/gone.mp4": ""}
    found = listed({"l.csv": table, **files, **FRAMES}, "l.csv")
    paths = [path.rpartition("/in/")[2] for path in found.column("path").values()]
    assert paths == ["p.zip!/abcdefghijk.mp4", "p.zip!/b.mp4", "take/{n}.png@25fps"]
    assert found.read("audio_path") == {"p/abcdefghijk.mp4": "s"}


def test_a_stamp_changes_with_any_file_of_its_source(listed, tmp_path):
    before = listed(TALKS | {"p.zip": {"m.mp4": "m", "n.mp4": "n"}})
    after = listed({"h/1.ts": "new", "take/0003.png": "other", "p.zip": {"m.mp4": "m", "n.mp4": "o"}})
    assert [key for key in before.stamps if before.stamps[key] != after.stamps[key]] == ["h/t.m3u8", "p/n.mp4", "take"]
    shutil.rmtree(tmp_path / "in")
    assert set(read_stamps(before.column("path").values())["size"]) == {MISSING_SIZE}


def test_remote_footage_is_listed_once_and_not_opened_again(s3, tmp_path):
    files = {"a.mp4": "a", "0.tar": {"b.mp4": "bb"}, "bare": MP4, "h/t.m3u8": PLAYLIST, "h/0.ts": "0", "h/1.ts": "1"}
    root = write(location(f"s3://{BUCKET}/in"), files | {"l.csv": "video\na.mp4\nb.mp4\nc.mp4"})
    (tmp_path / "dataset/catalogue").mkdir(parents=True)
    first = Listed(root, tmp_path, dataset=tmp_path / "dataset")
    assert [*first.rows] == ["0/b.mp4", "a.mp4", "bare", "h/t.m3u8"]
    opened, pages = s3.count(r"/in/\w"), s3.count("max-keys=1000")
    assert Listed(root, tmp_path, dataset=tmp_path / "dataset").stamps == first.stamps
    assert (s3.count(r"/in/\w"), s3.count("max-keys=1000")) == (opened, pages + 1)
    assert read_stamps(first.column("path").values()).tolist() == [*first.stamps.values()]
    assert Listed(root / "l.csv", tmp_path).read() == {"a.mp4": "a", "b.mp4": "bb"}
    asked = s3.count("")
    assert set(read_stamps(f"{root}/{number}/a.mp4" for number in range(500))["size"]) == {MISSING_SIZE}
    assert s3.count("") - asked < 60
    with s3.fault("", error("403 Forbidden", "AccessDenied")):
        assert set(read_stamps(first.column("path").values())["size"]) == {UNKNOWN}
