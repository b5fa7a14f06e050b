"""Lists as Data-Juicer, LLaVA, Open-Sora-Plan and Panda-70M write them."""

import json

import numpy as np
import pandas as pd
import pytest
from openpyxl import Workbook

from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.entries import LeftOut, Notice
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.errors import UserError
from faceloom.ingest.corpora.video_list import entries
from faceloom.storage.location import location
from faceloom.text.captions import list_captions
from tests.s3 import BUCKET

V, END = "<__dj__video>", "<|__dj__eoc|>"
FORMATS = pytest.mark.parametrize("name", ["l.jsonl", "l.json", "l.csv", "l.parquet"])


@pytest.fixture
def folder(tmp_path):
    touch(tmp_path / "set", "a.mp4", "b.mp4", "c.mp4", "part/d.mp4")
    return tmp_path / "set"


def touch(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()


def read(path, rows=None, columns=()):
    """The clips, their labels, and all that is said."""
    if rows is not None:
        path.parent.mkdir(exist_ok=True)
    if rows is not None and path.suffix in (".csv", ".parquet"):
        getattr(pd.DataFrame(rows), f"to_{path.suffix[1:]}")(path)
    elif rows is not None:
        path.write_text(json.dumps(rows) if path.suffix == ".json" else "\n".join(map(json.dumps, rows)))
    with use_listing_cache():
        found = list(entries(path, columns))
    clips = [each for each in found if isinstance(each, Clip)]
    said = [each.text for each in found if isinstance(each, Notice)]
    said += [f"{each.name}: {each.reason}" for each in found if isinstance(each, LeftOut)]
    return clips, [json.loads(clip.labels or "{}") for clip in clips], "\n".join(said)


@FORMATS
def test_each_listed_video_is_a_clip_with_its_own_chunk(folder, name):
    rows = [
        {"videos": ["a.mp4"], "text": f"{V} {END}", "score": [1]},
        {"videos": [], "text": "Only text.", "score": []},
        {"videos": ["b.mp4", "gone.mp4", "c.mp4"], "text": f"{V} B.{END}{V} G.{END}{V}\nC.{END}", "score": [2, 3, 4]},
    ]
    clips, labels, said = read(folder / name, [row | {"video_id": "x"} for row in rows])
    assert [clip.source_key for clip in clips] == ["a.mp4", "b.mp4", "c.mp4"]
    assert [(each.get("caption"), each["score"]) for each in labels] == [(None, 1), ("B.", 2), ("C.", 4)]
    assert "is empty" in said
    assert "'gone.mp4': " in said


@pytest.mark.parametrize(
    ("text", "captions"),
    [
        (f"{V}{V} Both. {END}", ["Both.", "Both."]),
        (f"{V} A. {V} B. {END}", ["A.", "B."]),
        (f"A. {V} B. {V}", ["A.", "B."]),
        (f"<__dj__image> A cat. {END}{V} A. {END} Words. {END}{V} {END}", ["A.", None]),
        (f"A. {END} B. {END}", ["A.", "B."]),
        ("<video>A.<video>B.", ["A.", "B."]),
        ("Both.", ["Both.", "Both."]),
        (f"{V} A. {END}{V} B. {END}{V} C. {END}", []),
    ],
)
def test_placeholders_say_which_words_belong_to_which_video(folder, text, captions):
    stats = {"video_duration": [4.5, 8.0]}
    _, labels, said = read(folder / "l.jsonl", [{"videos": ["a.mp4", "b.mp4"], "text": text, "__dj__stats__": stats}])
    assert [each.get("caption") for each in labels] == captions
    assert [each["__dj__stats__"]["video_duration"] for each in labels] == [4.5, 8.0][: len(captions)]
    assert ("one placeholder for each" in said) == (not captions)


@pytest.mark.parametrize(
    ("cell", "caption"),
    [
        (f"{V} A. {END}", "A."),
        ("<image>\nA.", "A."),
        ("A woman\n<video>", "A woman"),
        ("<|vision_start|><|video_pad|><|vision_end|>A.", "A."),
        ([{"from": "human", "value": "<video>\nDescribe it."}, {"from": "gpt", "value": "A."}], "A."),
        ("<video>", None),
        *(
            (text, text)
            for text in (
                "He explains the <video> tag.",
                "<sks> says <S>Hello<E>, and 1 < 2 > 0.",
                'A sign reads "<image>".',
                "<audio>Wind.</audio> A woman.",
            )
        ),
    ],
)
def test_only_placeholders_leave_a_caption(cell, caption):
    assert list_captions(cell) == [caption] * bool(caption)


def test_a_placeholder_alone_is_no_caption(folder):
    assert read(folder / "l.csv", [{"video": "a.mp4", "caption": f"{V} {END}"}])[1] == [{}]


def test_videos_may_also_be_a_title_or_hold_the_rows(folder):
    (folder / "title.csv").write_text("Videos,\nvideo,caption\na.mp4,A.\n")
    (folder / "rows.json").write_text(json.dumps({"videos": [{"video": "a.mp4", "caption": "A."}]}))
    (folder / "count.json").write_text(json.dumps({"videos": 1, "clips": [{"video": "a.mp4", "caption": "A."}]}))
    book = Workbook()
    book.active.append(["Videos", 1])
    sheet = book.create_sheet()
    sheet.append(["video", "caption"])
    sheet.append(["a.mp4", "A."])
    book.save(folder / "summary.xlsx")
    for name in ("title.csv", "rows.json", "count.json", "summary.xlsx"):
        assert read(folder / name)[1] == [{"caption": "A."}]


def test_ids_that_find_their_files_stay_the_keys(folder):
    (clip,), _, _ = read(folder / "l.jsonl", [{"video_id": "a", "videos": ["a.mp4"]}])
    assert (clip.source_key, clip.path) == ("a", f"{folder}/a.mp4")


@pytest.mark.parametrize("name", ["anno_json", "whatever", "annotations"])
def test_paths_may_begin_in_the_parent_folder(folder, name):
    (clip,), _, said = read(folder / name / "l.json", [{"path": "part/d.mp4"}])
    assert (clip.source_key, clip.path) == ("part/d.mp4", f"{folder}/part/d.mp4")
    assert "matches two" not in said


@pytest.mark.usefixtures("s3")
def test_the_parent_folder_may_be_a_bucket():
    bucket = location(f"s3://{BUCKET}")
    (bucket / "part/d.mp4").write_bytes(b"d")
    (bucket / "anno/l.json").write_text('[{"path": "part/d.mp4"}, {"path": "part/gone.mp4"}]')
    clips, _, _ = read(bucket / "anno/l.json")
    assert (clips[0].source_key, clips[0].path) == ("part/d.mp4", f"s3://{BUCKET}/part/d.mp4")


@pytest.mark.parametrize("twin", ["part/d.mp4", "old/part/d.mp4"])
def test_two_files_that_fit_are_named(folder, twin):
    touch(folder / "anno", twin)
    (clip,), _, said = read(folder / "anno/l.json", [{"path": "part/d.mp4"}])
    assert clip.path == f"{folder}/anno/{twin}"
    assert f"{clip.path} is used, and not {folder}/part/d.mp4" in said


def test_a_namesake_above_does_not_replace_a_deleted_video(folder):
    clips, _, said = read(folder / "part/l.json", [{"path": "a.mp4"}, {"path": "d.mp4"}])
    assert [clip.source_key for clip in clips] == ["d.mp4"]
    assert f"{folder}/a.mp4 is not used for a.mp4" in said


@pytest.mark.parametrize(("cut", "span"), [([50, 150], (2, 6)), ([2, 6], (2, 6))])
def test_cut_counts_frames_if_num_frames_says_so(folder, cut, span):
    (clip,), _, _ = read(folder / "l.json", [{"path": "a.mp4", "cut": cut, "fps": 25, "num_frames": 100}])
    assert (clip.t0_s, clip.t1_s) == span


@FORMATS
def test_each_span_has_its_own_items(folder, name):
    whole = {"resolution": [512, 288], "gaze": [3, 1]}
    rows = [
        {"video": "a.mp4", "timestamp": [["0:00", "0:04"], ["0:05", "0:09"]], "matching_score": [0.47, 0.39]}
        | {"caption": ["A.", "It's B."], "person": ["anna", "bea"], "shots": [[[0, 4]], [[0, 1], [1, 4]]]}
        | {"tags": ["x", "y"], **whole},
        {"video": "b.mp4", "timestamp": [["0:00", "0:04"]], "matching_score": [0.5]}
        | {"caption": ["C."], "person": ["cleo"], "shots": [[[0, 4]]], "tags": ["x", "y", "z"], **whole},
    ]
    clips, labels, _ = read(folder / name, rows)
    assert [clip.person_id for clip in clips] == ["anna", "bea", "cleo"]
    assert [(each["caption"], each["matching_score"], each["shots"]) for each in labels] == [
        ("A.", 0.47, [[0, 4]]),
        ("It's B.", 0.39, [[0, 1], [1, 4]]),
        ("C.", 0.5, [[0, 4]]),
    ]
    for heading in ("tags", *whole):
        assert str(labels[0][heading]) == str(labels[1][heading]) == str(rows[0][heading])


@pytest.mark.parametrize(
    "scores", [str(np.array([1.0, np.nan])), str([np.float64(1), float("nan")]), "[1.0, null]", "[1,\xa0None]"]
)
def test_scores_as_numpy_and_json_spell_them(folder, scores):
    _, labels, _ = read(folder / "l.csv", [{"video": "a.mp4", "span": "0-4; 5-9", "score": scores, "size": "[9, 9]"}])
    assert labels == [{"score": 1.0, "size": "[9, 9]"}, {"size": "[9, 9]"}]


def test_a_list_beside_one_plain_span_stays_whole(folder):
    assert read(folder / "l.json", [{"video": "a.mp4", "span": [0, 4], "mood": ["sad"]}])[1] == [{"mood": ["sad"]}]


def test_a_document_that_exhausts_the_memory_is_named(folder, monkeypatch):
    def exhaust(_):
        raise MemoryError

    (folder / "l.json").write_text('[{"path": "a.mp4"}]')
    monkeypatch.setattr(json, "loads", exhaust)
    with pytest.raises(UserError, match=r"out of memory .*l\.json \(0 MiB\).*one JSON object per line"):
        list(entries(folder / "l.json"))
