"""A box in a list chooses the person. One that is doubtful or impossible is named, and never misread."""

import json
import re
import shutil
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest

from faceloom.curation.additions import additions
from faceloom.curation.analysis.people import select_track_in_box
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.curation.manifest.entries import LeftOut, Notice
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.errors import UserError
from faceloom.ingest.corpora.table import LIST
from faceloom.ingest.corpora.video_list import entries
from faceloom.ingest.manifest_builder import ingest
from faceloom.landmarks.landmarker import Box
from faceloom.shards.dataset import DatasetRecord
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import take_down
from tests import videos
from tests.curation.ledgers import write_whole_dataset

LEFT, RIGHT = (0, 0, 320, 360), (320, 20, 640, 360)


@pytest.fixture(scope="module")
def video(tmp_path_factory):
    return videos.write(tmp_path_factory.mktemp("video") / "a.mp4", np.zeros((6, 360, 640, 3), np.uint8), rate=1)


@pytest.fixture
def table(video, tmp_path):
    shutil.copy(video, tmp_path / "a.mp4")
    return tmp_path / "set.csv"


def read(table, header, *rows, columns=()):
    """The boxes, why rows were left out, and the notes after the one on the columns."""
    table.write_text("\n".join([f"video,{header}", *(f"a.mp4,{row}" for row in rows)]))
    found = list(entries(table, columns))
    return (
        [each.box for each in found if isinstance(each, Clip)],
        [each.reason for each in found if isinstance(each, LeftOut)],
        " ".join([each.text for each in found if isinstance(each, Notice)][1:]),
    )


def clips_of(manifest):
    return [clip for block in open_manifest(manifest).blocks(9) for clip in block]


@pytest.mark.parametrize(
    ("header", "first", "second"),
    [
        ("left,top,right,bottom", "0,0,320,360", "320,20,640,360"),
        ("Top,Bottom,Left,Right,width,height", "0,360,0,320,640,360", "20,360,320,640,640,360"),
        ("x0,y0,x1,y1", "-9,0,320,360", "320,20,640,360"),
        ("face_x1,face_y1,face_x2,face_y2", "0,0,320,360", "320,20,640,360"),
        ("x_min,x_max,y_min,y_max", "0,320,0,360", "320,640,20,360"),
        ("x,y,w,h", "0,0,320,360", "320,20,320,340"),
        ("cx,cy,width,height", "160,180,320,360", "480,190,320,340"),
        ("bbox", '"[0, 0, 320, 360]"', '"[320, 20, 640, 360]"'),
        ("box", "0 0 320 360", "320 20 320 340"),
        ("box", "0-0-320-360", "320-20-640-360"),
        ("crop_xwyh", "0 320 0 360", "320 320 20 340"),
        ("bbox", "\"{'x': 0, 'y': 0, 'w': 320, 'h': 360}\"", "x0=320 y0=20 x1=640 y1=360"),
    ],
)
def test_two_boxes_in_one_video_are_two_clips(table, header, first, second):
    assert read(table, header, first, second, second) == (
        [LEFT, RIGHT],
        ["a row with the same file and time span as an earlier one"],
        "",
    )


def test_shares_are_nested_as_in_celebv_hq_whose_own_clips_are_already_cropped(table):
    row = {"duration": {"start_sec": 1, "end_sec": 4}, "bbox": {"top": 0.1, "bottom": 1.02, "left": 0.3, "right": 0.7}}
    listed = table.with_name("info.json")
    listed.write_text(json.dumps({"clips": {f"{c * 11}_0": {"ytb_id": c * 11, **row} for c in "wc"}}))
    for name in ("w" * 11, "c" * 11 + "_0"):
        shutil.copy(table.with_name("a.mp4"), table.with_name(f"{name}.mp4"))
    clips = [each for each in entries(listed) if isinstance(each, Clip)]
    assert [clip.box for clip in clips] == [(0.3, 0.1, 0.7, 1), None]
    assert json.loads(clips[0].labels)["bbox"] == row["bbox"]
    assert [each.box for each in entries(listed, ["bbox=label"]) if isinstance(each, Clip)] == [None, None]


@pytest.mark.parametrize(
    ("header", "row", "said", "meant"),
    [
        ("bbox", "100 50 200 150", "is ambiguous", (100, 50, 200, 150)),
        ("x,y,w,h", "10,20,30,40", "may be percent", (10, 20, 40, 60)),
        ("x0,y0,x1,y1", "900,200,1500,900", "beyond its video of 640×360 px", (900, 200, 1500, 900)),
        ("face_xyxy,crop_xyxy", "9 9 99 199,0 0 320 360", "could each be the box", (9, 9, 99, 199)),
    ],
)
def test_a_doubtful_box_is_refused_with_the_options_that_read_it_or_not(table, header, row, said, meant):
    with pytest.raises(UserError, match=said) as refused:
        read(table, header, row)
    as_box, as_labels = str(refused.value).split("To use no box")
    assert read(table, header, row, columns=re.findall(r"--column (\S+)", as_labels)) == ([None], [], "")
    options = re.findall(r"--column ([^\s.]+)", as_box.partition(" for ")[0])
    assert read(table, header, row, columns=options)[0] == [meant]


def test_boxes_from_a_larger_frame_are_refused_even_if_some_of_them_fit(table):
    with pytest.raises(UserError, match="line 3 extends beyond its video"):
        read(table, "person,x1,y1,x2,y2", "host,0,0,640,360", "guest,640,0,1280,360")
    assert read(table, "x1,y1,x2,y2", "0,0,320,360", "320,0,660,380")[0] == [LEFT, (320, 0, 660, 380)]


@pytest.mark.parametrize("cell", ["0-0-0-0", '"[[0, 0, 320, 360], [320, 20, 640, 360]]"'])
def test_values_that_are_no_box_are_refused_until_they_are_declared_as_labels(table, cell):
    with pytest.raises(UserError, match=r"not valid boxes .*--column box=label"):
        read(table, "box", cell)
    assert read(table, "box", cell, columns=["box=label"]) == ([None], [], "")


def test_the_crop_of_open_sora_plan_stays_a_label(table):
    assert read(table, "cut,crop", '"[1, 4]","[0, 640, 0, 300]"') == ([None], [], "")


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        ("300,0,-100,200", "right must be more"),
        ("0,0,,200", "four numbers"),
        ("0,0,inf,200", "four numbers"),
        ("0.4,0.3,640,360", "mixes fractions"),
        ("10,10,0.5,0.5", "too small"),
        ("-90,0,50,50", "outside"),
    ],
)
def test_a_row_with_an_impossible_box_is_left_out_and_one_without_is_whole(table, row, reason):
    boxes, (left_out,), _ = read(table, "x,y,w,h", "0,0,320,360", row, ",,,")
    assert boxes == [LEFT, None]
    assert reason in left_out


def test_other_columns_are_a_box_only_if_the_user_says_so(table):
    given = ["a=box_left", "b=box_top", "c=box_width", "d=box_height"]
    assert read(table, "a,b,c,d", "320,20,320,340", columns=given) == ([RIGHT], [], "")
    assert read(table, "logo_x,logo_y,logo_w,logo_h", "320,20,320,340") == ([None], [], "")
    with pytest.raises(UserError, match="do not describe one box"):
        read(table, "a,b,c,d", "320,20,320,340", columns=given[:3])
    with pytest.raises(UserError, match="box_xywh"):
        read(table, "a", "100 50 200 150", columns=["a=box"])


def test_the_same_file_under_two_names_is_a_duplicate_only_with_the_same_box(table):
    shutil.copy(table.with_name("a.mp4"), table.with_name("b.mp4"))
    table.write_text("video,xyxy\na.mp4,0 0 320 360\nb.mp4,320 20 640 360\nb.mp4,0 0 320 360\n")
    ingest(LIST, table, manifest := table.with_suffix(".parquet"))
    assert [clip.duplicate_of for clip in clips_of(manifest)] == [None, None, "a.mp4"]


def test_boxes_survive_pandas_and_csv_and_a_bad_one_is_refused(table):
    whole = Clip("set", "a.mp4", str(table.with_name("a.mp4")), may_show="anna")
    clips = [replace(whole, box=LEFT), replace(whole, box=(0.5, 0.125, 1, 1)), whole]
    write_manifest(clips, manifest := table.with_suffix(".parquet"))
    frame = pd.read_parquet(manifest)
    frame.to_csv(table)
    assert [each for each in entries(table) if isinstance(each, Clip)] == [
        replace(clip, labels=f'{{"clip_id":"{clip.clip_id}"}}') for clip in clips
    ]
    for edited in (frame, pd.read_csv(table)):
        edited.to_parquet(manifest)
        assert clips_of(manifest) == clips
    for bad in ([5.0, 5.0, 1.0, 1.0], [0.0, 0.0, 1.0], [0.0, 0.0, np.nan, 1.0]):
        frame.assign(box=[None, bad, None]).to_parquet(manifest)
        with pytest.raises(UserError, match="row 2, column box"):
            open_manifest(manifest)


def test_a_dataset_that_took_boxes_for_labels_grows_only_by_what_it_lacks(tmp_path):
    one, unseen, two, refused, gone, new = (Clip("set", "a.mp4", "/a.mp4", t0, t0 + 9) for t0 in range(0, 60, 10))
    no = Rejected("too_short", 1.0, 3.0)
    outcomes = {one: Kept(), unseen: no, two: Kept(), refused: no, replace(gone, person_id="x"): Kept()}
    write_whole_dataset(root := tmp_path / "dataset", [[Decision(*each) for each in outcomes.items()]])
    take_down(find([root], Request(persons=("x",))), "")
    listed = [replace(clip, box=LEFT) for clip in (one, unseen, two, refused, gone, new)]
    listed += [replace(clip, box=RIGHT) for clip in (two, refused)]
    write_manifest(listed, tmp_path / "now.parquet")
    added = additions(open_manifest(tmp_path / "now.parquet"), None, root, DatasetRecord.load(root).manifest)
    assert [(clip.t0_s, clip.box) for clip in next(added.blocks(9))] == [
        (30, LEFT),
        (50, LEFT),
        (20, RIGHT),
        (30, RIGHT),
    ]


def test_the_centre_of_a_face_selects_it(table, tmp_path):
    columns = ["x=box_cx", "y=box_cy"]
    assert "--column x=box_cx --column y=box_cy" in read(table, "x,y", "0.3,0.4")[2]
    boxes, reasons, _ = read(table, "x,y", "0.3,0.4", "480,90", "0.9,0.9", "0,0", columns=columns)
    assert boxes == [(0.3, 0.4, 0.3, 0.4), (480, 90, 480, 90), (0.9, 0.9, 0.9, 0.9)]
    assert len(reasons) == 1

    ingest(LIST, table, manifest := tmp_path / "m.parquet", columns=columns)
    tracks = [{0: SimpleNamespace(box=box)} for box in (Box(100, 60, 260, 260), Box(450, 60, 510, 130))]
    selected = [select_track_in_box(tracks, clip.box, (640, 360)) for clip in clips_of(manifest)]
    assert selected == [tracks[:1], tracks[1:], []]
