"""Captions as datasets are published with them, and as Faceloom exports them."""

import io
import json
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.captioning.user_table import read_caption_table
from faceloom.errors import UserError
from faceloom.exports.clips.caption_files import write_caption
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.control import CONTROLS, add_control_videos
from faceloom.exports.targets.target import TEXTS
from faceloom.exports.tars.contents import ShardSlot
from faceloom.exports.tars.samples import _apply_slot_labels, list_fields
from faceloom.features.joins.matching import match_rows
from faceloom.storage.location import location
from tests.curation.manifest.footage_trees import MP4, write
from tests.exports.writing import write_lists
from tests.ingest.sidecar_projects import BEGUN, Published
from tests.s3 import BUCKET

A, B = 'A man, who says "hi".', "Une femme âgée"
CSV = '{}\n{},"A man, who says ""hi""."\n{},Une femme âgée\n'.format
FLAT, BELOW = {"a.mp4": "a", "b.mp4": "b"}, {"videos/a.mp4": "a", "videos/b.mp4": "b"}
LINES = BELOW | {"videos.txt": "videos\\a.mp4\r\n./videos/b.mp4\r\n\r\n", "prompt.txt": f"{A}\n\n{B}".encode("utf-16")}
SUBTITLES = [{"start": 0, "text": "Good evening."}, {"start": 2, "text": "Prices rose."}]


@pytest.fixture
def here(tmp_path):
    return Published(tmp_path, tmp_path / "set")


def parquet(**columns):
    pq.write_table(pa.table(columns), file := io.BytesIO())
    return file.getvalue()


def jsonl(file, caption, *names):
    return "\n".join(json.dumps({"id": 7, file: name, caption: text}) for name, text in zip(names, (A, B), strict=True))


TABLES = {
    "metadata.csv": CSV("file_name,text", *BELOW),
    "metadata.jsonl": jsonl("file_name", "Prompt", *BELOW),
    "metadata.parquet": parquet(video=[*BELOW], captions=[[A, "x"], ["", B]]),
    "captions.json": json.dumps({"videos/a.mp4": [A], "videos/b.mp4": B}),
    "data/train/OpenVid.csv": CSV("video,caption", *FLAT),
    "VidGen.json": json.dumps([{"vid": "a", "caption": A}, {"vid": "b", "caption": B}]),
    "pandas.tsv": f"\tpath\tcap\n0\tvideos/a.mp4\t{[A, 'x']}\n1\tvideos/b.mp4\t['{B}' 'of NumPy']",
    "videos.txt": None,
}


@pytest.mark.parametrize("name", TABLES)
@pytest.mark.parametrize("how", ["folder", "archive", "list", "command"])
def test_all_commands_read_the_same_tables(here, run, name, how):
    files = BELOW | {name: TABLES[name]} if TABLES[name] else LINES
    if how == "command":
        here.read(BELOW)
        told = run("captions", here.dataset, "--table", write(here.folder, files) / name)[2]
        texts = [*here.captions.values()]
    else:
        texts, told = here.read({"x.zip": files} if how == "archive" else files, name * (how == "list"))
    assert texts == [A, B]
    assert "not used" not in told
    assert ("the first is used" in told) == (name in ("metadata.parquet", "pandas.tsv"))


@pytest.mark.parametrize(
    ("files", "given"),
    [
        ({"0.tar": {"a.video.mp4": "a", "a.caption.txt": A, "b.base.mp4": "b", "b.txt": B}}, "0.tar"),
        (FLAT | {"a.caption": A, "b.mp4.json": json.dumps({"meta": {"prompt": B}}).encode("utf-16")}, ""),
        ({"00001.mp4": "a", "00001.json": json.dumps({"caption": A}), "b.mp4": "b", "b.txt": B}, ""),
        (BELOW | {"captions/a.json": json.dumps({"text": A}), "captions/b.txt": B}, ""),
        (BELOW | {"sora.csv": CSV("path,text", "/mnt/x/videos/a.mp4", "D:\\x\\videos\\b.mp4")}, ""),
        ({"part1.zip": FLAT, "data/train/OpenVid.csv": CSV("video,caption", *FLAT)}, ""),
        ({"videos.zip": BELOW, "metadata.csv": TABLES["metadata.csv"]}, "videos.zip"),
        ({"1/video.mp4": "a", "1/video.txt": A, "2/video.mp4": "b", "2/caption.txt": B}, ""),
        ({name.replace("txt", "TXT"): data for name, data in LINES.items()}, ""),
        (BELOW | {"VIDEOS.txt": LINES["videos.txt"], "PROMPT.txt": LINES["prompt.txt"]}, ""),
        (FLAT | {"l.ndjson": jsonl("video", "caption", *FLAT)}, ""),
        (FLAT | {"a.txt": A, "b.json": json.dumps({"captions": SUBTITLES, "prompt": B})}, ""),
        (BELOW | {"captions/metadata.csv": CSV("video,caption", *FLAT)}, ""),
        (FLAT | {"dj.jsonl": json.dumps({"videos": [*FLAT], "text": f"<__dj__video> {A} <__dj__video> {B}"})}, ""),
        (FLAT | {"a.txt": f"<video>\n{A}", "b.json": json.dumps({"text": f"<__dj__video> {B} <|__dj__eoc|>"})}, ""),
        (LINES, "videos"),
        (LINES, "prompt.txt"),
        (
            {"a.mp4": "a", "l.json": json.dumps([{"video": "a.mp4", "span": [[0, 4], [5, 9]], "caption": [A, B]}])},
            "l.json",
        ),
    ],
)
def test_other_layouts(here, files, given):
    texts, told = here.read(files, given)
    assert texts == [A, B]
    assert "not used" not in told


@pytest.mark.usefixtures("s3")
def test_in_a_bucket(tmp_path):
    assert Published(tmp_path, location(f"s3://{BUCKET}/set")).read(LINES)[0] == [A, B]


@pytest.mark.parametrize(
    ("files", "texts", "said"),
    [
        (
            {"l.csv": "video,start,end,text\na.mp4,0,4,x\na.mp4,4,8,y"},
            [None, None],
            "l.csv: its captions describe segments",
        ),
        ({"l.csv": "video,text\na.mp4,I think you know my name"}, [None, None], "recognised in 'text'"),
        ({"a.txt": "I think you know me"}, [None, None], "not used: a.txt: it reads like speech"),
        ({"l.csv": "video,text,caption\na.mp4,x,y"}, ["y", None], "not from 'text'"),
        ({"l.csv": "video,negative_prompt\na.mp4,too dark"}, [None, None], "'negative_prompt'"),
        ({"l.csv": "video,text\na.mp4,x\nother/b.mp4,y"}, ["x", None], "1 row whose file name matches no video"),
        ({"l.csv": "video,text\na.mp4,x\nb.mp4,y", "b.txt": "z"}, ["x", "z"], "videos that have a text file"),
        ({"l.csv": "video,text\na.mp4,x", "metadata.csv": "video,text\na.mp4,y"}, ["y", None], "l.csv: its captions"),
        ({"x/c.mp4": "c", "x/l.csv": "video,text\na.mp4,x"}, [None] * 3, "not used: x/l.csv"),
        ({"x/metadata.csv": "video,text\na.mp4,x"}, [None, None], "not used: x/metadata.csv"),
        (
            {"a.json": '{"text": "Hello.", "segments": [], "language": "en"}'},
            [None, None],
            "a.json: the key 'text' was not",
        ),
        (
            {"a.json": '{"title": "x", "description": "Subscribe"}'},
            [None, None],
            "a.json: the key 'description' was not",
        ),
        ({"a.json": '{"text": "Prices rose.", "chunks": []}'}, [None, None], "a.json: the key 'text' was not"),
        ({"a.json": json.dumps({"captions": SUBTITLES})}, [None, None], "a.json: 'captions' has times"),
        ({"l.csv": "video,text,text\na.mp4,x,y"}, [None, None], "several columns 'text'"),
        ({"a.txt": "x", "a.mp4.json": '{"fps": 25}'}, ["x", None], "a.mp4.json: it was not searched for a caption"),
        ({"a.json": '{"caption": "x"}', "a.mp4.json": '{"fps": 25}'}, ["x", None], "a.mp4.json: it was not searched"),
        ({"a.description": "Official trailer"}, [None, None], "(1 .description)"),
        ({"a.json": '{"caption": "x'}, [None, None], "a.json: it is not valid JSON"),
        ({"c.left.mp4": "l", "c.right.mp4": "r", "c.txt": "x"}, [None, None, "x", "x"], "c.txt: every video"),
    ],
)
def test_what_is_unused_or_doubtful_is_named(here, files, texts, said):
    found, told = here.read(FLAT | files)
    assert found == texts
    assert said in told


@pytest.mark.parametrize(
    ("heading", "text", "is_named"),
    [
        ("Beschreibung", "Ein Mann spricht neben einer Fahne.", True),
        ("説明", "男の人が旗の横で話している", True),
        ("emotion", "very happy", False),
        ("title", "My talk at the fair", False),
        ("original", "my talk at the fair.mov", False),
    ],
)
@pytest.mark.parametrize("given", ["l.csv", "videos.parquet"])
def test_sentences_under_an_unknown_heading_are_named(here, given, heading, text, is_named):
    table = f"video,{heading}\na.mp4,{text}" if given == "l.csv" else parquet(video=[MP4], **{heading: [text]})
    texts, told = here.read({"a.mp4": "a", given: table}, given)
    assert texts == [None]
    assert (f"{heading}=caption" in told or f"{heading}: is a column" in told) == is_named


@pytest.mark.parametrize(
    "columns",
    [
        {"json": [{"caption": A}, {"caption": B}]},
        {"json": [json.dumps({"caption": text}).encode() for text in (A, B)]},
        {"metadata": [json.dumps({"prompt": text}) for text in (A, B)]},
        {"meta": pa.array([[("caption", A)], [("caption", B)]], pa.map_(pa.string(), pa.string()))},
        {"caption.txt": [A, B]},
        {"captions": [[A, "x"], [B]]},
    ],
)
def test_captions_of_videos_in_parquet(here, columns):
    texts, told = here.read({"0.parquet": parquet(mp4=[MP4 + b"a", MP4 + b"b"], **columns)})
    assert texts == [A, B]
    assert ("the first is used" in told) == ("skipped" in told) == ("captions" in columns)


@pytest.mark.parametrize(
    "tables",
    [
        *({other: "file_name,text\n1.mp4,wrong"} for other in ("test/metadata.csv", "ann/metadata.csv", "test.csv")),
        {"train/l.csv": "path,text\n/m/ann/1.mp4,wrong\n/m/train/1.mp4,right\n/m/bob/1.mp4,wrong"},
        {"l.csv": "id,path,text\n1,cat.jpg,wrong"},
        {"l.csv": "id,video_id,text\n1,7,wrong"},
    ],
)
def test_the_caption_of_an_absent_file_goes_to_no_namesake(here, tables):
    texts, told = here.read({"train/1.mp4": "a", "train.csv": "video,text\n1.mp4,right", **tables})
    assert texts == ["right"]
    assert "not used" in told or "whose file name matches no video" in told


@pytest.mark.parametrize(
    ("name", "table", "meant"),
    [
        ("train/metadata.csv", "file_name,text\na.mp4,x", {"train/a.mp4"}),
        ("train/l.csv", "source,text\na.mp4,x", {"a.mp4"}),
        ("test/metadata.csv", "file_name,text\nb.mp4,x", set()),
        ("l.csv", "clip_id,source,caption\n1.23E+15,a.mp4,x", set()),
    ],
)
def test_a_given_table_captions_only_the_source_that_it_means(tmp_path, name, table, meant):
    sources, path = ["a.mp4", "train/a.mp4", "train/b.mp4"], write(tmp_path, {name: table}) / name
    found = match_rows(path, read_caption_table(path)[0], pa.table({"clip_id": sources, "source_key": sources}))
    assert {key for key, at in zip(sources, found.entry_of, strict=True) if at == 0} == meant
    assert bool(found.missed) == (not meant)


@pytest.mark.parametrize("text", ["x", "x\n\n", "x\ny\nz"])
def test_unequal_lines_are_refused(here, text):
    with pytest.raises(UserError, match=r"videos.txt .* and prompt.txt have 2 and [13] lines"):
        here.read(LINES | {"prompt.txt": text})


def test_captions_follow_their_table_unless_it_is_damaged(here):
    here.read(FLAT | {"metadata.csv": CSV("file_name,text", *FLAT)})
    with pytest.raises(UserError, match=r"metadata.csv cannot be used: line 2: a quote"):
        here.read({"metadata.csv": 'file_name,text\na.mp4,"x'})
    assert [*here.captions.values()] == [A, B]
    assert here.read({"metadata.csv": "file_name,text\na.mp4,x"})[0] == ["x", None]


@pytest.mark.parametrize(("given", "said"), [("", "l.csv, b.json: this build"), ("l.csv", "--column prompt=caption")])
def test_a_begun_build_only_names_them(here, given, said):
    texts, told = here.read(FLAT | {"l.csv": CSV("video,prompt", *FLAT), "b.json": '{"caption": "x"}'}, given, BEGUN)
    assert texts == [None, None]
    assert said in told


@pytest.mark.parametrize(("option", "text"), [("said=caption", "y"), ("prompt=label", None)])
def test_an_option_chooses_the_column(here, option, text):
    here.columns = [option]
    assert here.read(FLAT | {"l.csv": "video,prompt,said\na.mp4,x,y"}, "l.csv")[0] == [text]


def list_layouts():
    for name, plain in TARGETS.items():
        yield pytest.param(target := plain, id=name)
        for word in CONTROLS:
            with suppress(UserError):
                target = add_control_videos(name, target, [word])
        if target != plain:
            yield pytest.param(replace(target, digits=2), id=f"{name} with control")


@pytest.mark.parametrize("target", list(list_layouts()))
def test_each_export_is_read_back_with_its_captions(here, target):
    prompts, out, expected = {"a" * 16: A, "b" * 16: B}, here.folder, {}
    for clip, prompt in prompts.items():
        if target.packed:
            sample = {name: clip + name for name in list_fields(target)} | {"meta.json": "{}"}
            members = _apply_slot_labels(sample, ShardSlot(clip, prompt=prompt))
            write(out, {f"{clip}.tar": {f"{clip}.{name}": data for name, data in members.items()}})
            expected[f"{clip}/{clip}.video.mp4"] = prompt
        else:
            here.videos(*(target.file(part, clip) for part in target.parts - TEXTS))
            write_caption(out, target, SimpleNamespace(clip_id=clip, caption=prompt), {})
            if "caption" in target.parts:
                expected[target.file("video", clip)] = prompt
    write_lists(out, target, target.usual_frames, prompts.items())
    texts, told = here.read({})
    assert here.captions == expected
    num_without_caption = len(prompts) - len(expected)
    assert ("control, mask, pose or face video" in told) == (texts.count(None) > num_without_caption)


@pytest.mark.parametrize("place", ["a.txt", "a.json", "metadata.jsonl", "list.jsonl"])
@pytest.mark.parametrize(
    "written",
    [
        "Na videu je žena s dlouhými vlasy. Pozadí je šedé a světlo je měkké.",
        "Një burrë me syze, me mjekër dhe me kapelë.",
        "I videon talar en man. I bakgrunden står en hylla. I handen har han en bok.",
        "Wir sehen eine Frau. Wir hören Musik, und wir erkennen ein Regal.",
        "[VISUAL]: A woman talks.\n[SPEECH]: I think you know what I mean.\n[SOUNDS]: A quiet room.",
        "\x1b[?25l\x1b[1;32mA man\x1b[0m.\x1b[K",
    ],
    ids=["cs", "sq", "sv", "de", "fields", "colours"],
)
def test_a_new_build_takes_a_caption_in_any_language_and_without_colours(tmp_path, place, written):
    files = {"a.mp4": "a", place: written if place == "a.txt" else json.dumps({"video": "a.mp4", "text": written})}
    wanted = "A man." if "\x1b" in written else written.replace("\n", " ")
    found, _ = Published(tmp_path / "in", tmp_path / "in/set").read(files, place * (place == "list.jsonl"))
    assert found == [wanted]
