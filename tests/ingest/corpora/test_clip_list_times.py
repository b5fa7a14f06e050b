"""However a list says its spans, they are read or the command stops. Labels stay labels."""

import json
import re
import shlex
import shutil
from datetime import time, timedelta
from fractions import Fraction

import av
import openpyxl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.entries import LeftOut, Notice
from faceloom.errors import UserError
from faceloom.ingest.corpora.video_list import entries
from faceloom.ingest.lists.notation import parse_timecode_s
from tests import videos


@pytest.fixture(scope="module")
def five_seconds(tmp_path_factory):
    return videos.write(tmp_path_factory.mktemp("video") / "a.mp4", [videos.numbered(0)] * 125)


@pytest.fixture
def table(tmp_path, five_seconds):
    shutil.copy(five_seconds, tmp_path)
    return tmp_path / "list"


def found(table, kind=Clip, columns=()):
    return [entry for entry in entries(table, columns) if isinstance(entry, kind)]


def spans(table, columns=()):
    assert found(table, LeftOut, columns) == []
    return [(clip.t0_s, clip.t1_s) for clip in found(table, Clip, columns)]


def write(table, header, *rows):
    table.write_text(f"video,{header}\n" + "".join(f"a.mp4,{row}\n" for row in rows), "utf-8")
    return table


def offered(message):
    return [shlex.split(each)[0] for each in re.findall(r"--column ('[^']+'|[^\s;]+)", message)]


UNDERSTOOD = [
    ("start_frame,stop_frame,fps", "25,100,25"),
    ("first_frame,last_frame,fps", "25,99,25/1"),
    ("start_timestamp,stop_timestamp", "00:00:01.00,00:00:04.00"),
    ("Start Timecode,End Timecode", "00:00:01.000,00:00:04.000"),
    ("Start Frame,Start Timecode,Start Time (seconds),End Frame,End Time (seconds)", "26,0:01,1.000,100,4.000"),
    ("in,out", "1,4"),
    ("TC In,TC Out", "00:00:01:00,00:00:04:00"),
    ("Record In,Record Out,Source In,Source Out", "01:00:00:00,01:00:03:00,00:00:01:00,00:00:04:00"),
    ("offset,length", "1,3"),
    ("offset_ms,duration_ms", "1000,3000"),
    ("onset,offset", "1,4"),
    ("start,finish,duration", "1,4,5"),
    ("tStart,tEnd", "1s,4000 ms"),
    ("start_time_in_seconds,end_time_in_seconds", "1,4"),
    ("Begin Time - msec,End Time - msec", "1000,4000"),
    ("start_us,end_us", "1000000,4000000"),
    ("Startzeit,Endzeit", "0m1s,PT4S"),
    ("start_ns,end_ns", "1000000000,4000000000"),
    ("von,bis", "1,4"),
    ("Début,Fin", "1,4"),
    ("开始时间,结束时间", "1,4"),
    ("time", "0:01 – 0:04"),
    ("duration", "1-4"),
    ("segment", '"[1.0, 4.0]"'),
    ("range (ms)", "1000..4000"),
    ("timestamp", '"00:00:01,000 --> 00:00:04,000"'),
]
UNCLEAR = [
    ("alku,loppu", "1,4"),
    ("alku,loppu", "0:01,0:04"),
    ("alku (ms),loppu (ms)", "1000,4000"),
    ("alku,kuka,loppu", "1.0,anna,4.0"),
    ("alku,duration", "1,3"),
    ("start,loppu", "1,4"),
    ("t1,t2", "1,4"),
    ("t_min,t_max", "1,4"),
    ("face_from,face_to", "1,4"),
    ("frame_min,frame_max", "25,100"),
    ("start,end,alku,loppu", ",,1,4"),
    ("xmin,xmax", "1,4"),
    ("start,duration,loppu", "1,5.0,4"),
    ("s,e", "1,4"),
    ("speech_start,speech_end", "1,4"),
    ("face_start,face_end", "1,4"),
    ("face appears,face leaves", "0:01,0:04"),
    ("start_frame,num_frames,fps", "25,75,25"),
    ("best part", "0:01-0:04"),
    ("take", "0:01-0:04"),
    ("kohta", "1 to 4"),
    ("left_sec,right_sec", "1,4"),
    ("frame_no_1,frame_no_2", "25,100"),
    ("frame_idx", "25:100"),
]
LABELS = [
    ("score,quality", "1.5,4.2"),
    ("dover,musiq", "0.3,0.9"),
    ("dover,musiq", "8.9,71.3"),
    ("width,height,fps,frames,size", "480,854,25,125,3.1M"),
    ("score,duration", "1.5,5.0"),
    ("niqe,length", "1.5,0:05"),
    ("kesto", "00:00:05"),
    ("duration_ms,total_time", "5000,5.0"),
    ("clip_start,clip_end", "61,66"),
    ("gender,emotion", "1,4"),
    ("xmin,xmax,ymin,ymax", "10,60,20,45"),
    ("scene,shot", "1,3"),
    ("start_date,end_date,timestamp", "2024-01-02,20240105,1700000000"),
    ("date,time,created", "2024-01-02,14:32:10,2024-01-02 14:32:10"),
    ("age,format,code,shape", '19-30,9:16,1-2-3-4,"[480, 854]"'),
    ("offset,conf,duration", "2,7.1,5.0"),
    ("in,out,ending", "yes,no,happy"),
    ("processing_time,caption", "1.2,open 9:00-17:00"),
    ("frame_size,frame_no,sync_ms", "480:854,2,4"),
    ("words_per_second,views_per_second", "1,4"),
]


@pytest.mark.parametrize(("header", "row"), UNDERSTOOD)
def test_words_and_values_together_give_the_span(table, header, row):
    assert spans(write(table, header, row)) == [(1, 4)]


@pytest.mark.parametrize(("header", "row"), UNCLEAR)
def test_what_looks_like_a_time_stops_the_command_and_both_remedies_work(table, header, row):
    with pytest.raises(UserError, match="--column") as refused:
        found(write(table, header, row))
    as_times, as_labels = map(offered, str(refused.value).split("If not"))
    assert spans(table, as_times) == [(1, 4)]
    (clip,) = found(table, Clip, as_labels)
    assert {each.removesuffix("=label") for each in as_labels} <= json.loads(clip.labels).keys()


@pytest.mark.parametrize(
    "lines",
    [
        ("alku,loppu", "25,100"),
        ("in,out", "1000,4000"),
        ("start_ms,length", "1000,3"),
        ("start_min,start_sec,end_min,end_sec", "1,1,1,4"),
        ("start,end,start2,end2", "0,2,3,5"),
        ("start,end,range", ",,0:01-0:04"),
        ("when", "0:01 à 0:04"),
        ("alku,loppu", "00.00.01,00.00.04"),
        ("alku,loppu", "1 Sek.,4 Sek."),
        ("start,kesto", "3,1.5"),
        ("siirto,kesto", "2,1.5", "3,1.5"),
        ("siirto,kesto", "2.5,2"),
        ("start_sample,end_sample", "16000,64000"),
        ("center_s,width_s", "2,3"),
        ("start (mm.ss),end (mm.ss)", "0.01,0.04"),
        ("cue", *[""] * 500, "0:02"),
    ],
)
def test_other_signs_of_a_time_stop_the_command(table, lines):
    with pytest.raises(UserError, match="--column"):
        found(write(table, *lines))


@pytest.mark.parametrize(("header", "row"), LABELS)
def test_scores_dates_sizes_and_the_length_of_the_file_are_labels(table, header, row):
    (clip,) = found(write(table, header, row))
    assert (clip.t0_s, clip.t1_s, list(json.loads(clip.labels))) == (0, None, sorted(header.split(",")))


@pytest.mark.parametrize(
    "cell", ["0:01-0:02; 0:03-0:04", "1-2,3-4", "[['0:00:01', '0:00:02'], ['0:00:03', '0:00:04']]"]
)
def test_each_range_in_a_cell_is_a_clip(table, cell):
    assert spans(write(table, "timestamps", f'"{cell}"')) == [(1, 2), (3, 4)]


@pytest.mark.parametrize("lines", [("start,end,fps", "0,75,25", "50,125,25"), ("start,end", "0,75", "50,125")])
def test_whole_numbers_that_may_be_frames_stop_the_command_and_both_remedies_work(table, lines):
    with pytest.raises(UserError, match="for frames") as refused:
        found(write(table, *lines))
    options = offered(str(refused.value))
    assert spans(table, options[:2]) == [(0, 3), (2, 5)]
    assert len(found(table, Notice, options[:2])) == 1
    assert spans(table, options[-2:]) == [(0, 75), (50, 125)]


def test_a_later_row_shows_that_the_times_are_not_seconds(table):
    with pytest.raises(UserError, match="list:3 reaches 4000 s"):
        found(write(table, "start,end", "6,8", "1000,4000"))


@pytest.mark.parametrize(
    ("lines", "span", "num_notes"),
    [
        (("start,end,fps", "1,4,25"), (1, 4), 1),
        (("start,end", "0,10"), (0, 10), 1),  # Ten frames would be no clip.
        (("start,end", "61,66"), (61, 66), 2),  # The file was cut from there.
    ],
)
def test_whole_numbers_that_can_only_be_seconds_are_read(table, lines, span, num_notes):
    assert spans(write(table, *lines)) == [span]
    assert len(found(table, Notice)) == num_notes


@pytest.mark.parametrize("lines", [("start,end", "#N/A,#N/A"), ("start", "01:00:01:00")])
def test_a_row_whose_time_is_lost_is_left_out(table, lines):
    assert found(write(table, *lines)) == []
    assert found(table, LeftOut)[0].name.startswith("list:2 start")


@pytest.mark.parametrize(("other", "row"), [("in,out", ",,1,4"), ("range", ",,0:01-0:04"), ("duration", "1,,2")])
def test_a_row_with_its_time_in_another_column_is_left_out(table, other, row):
    assert [(clip.t0_s, clip.t1_s) for clip in found(write(table, f"start,end,{other}", "0,2", row))] == [(0, 2)]
    assert "use one column for all rows" in found(table, LeftOut)[0].reason


def test_weak_signs_of_a_span_get_a_warning_whose_remedy_works(table):
    _, warning = found(write(table, "alku,score,loppu", "1,0.5,4"), Notice)
    assert spans(table) == [(0, None)]
    assert spans(table, offered(warning.text)[:2]) == [(1, 4)]


def test_a_link_that_says_where_to_start_gets_a_warning(table):
    table.with_name("a.mp4").rename(table.with_name("abcdefghijk.mp4"))
    table.write_text("url\nhttps://youtu.be/abcdefghijk?t=3\n")
    assert "list:2" in found(table, Notice)[1].text
    table.write_text("url,start\nhttps://youtu.be/abcdefghijk?t=3,1\n")
    assert (spans(table), len(found(table, Notice))) == ([(1, None)], 1)


def test_spans_in_a_list_of_objects_stop_the_command(table):
    table.write_text(json.dumps({"video": "a.mp4", "videoLabels": [{"ranges": [{"start": 25, "end": 100}]}]}))
    with pytest.raises(UserError, match="--column"):
        found(table)
    table.write_text(json.dumps({"video": "a.mp4", "annotations": [{"segment": [1, 4], "label": "talks"}]}))
    with pytest.raises(UserError, match="--column annotations=span"):
        found(table)
    assert spans(table, ["annotations=span"]) == [(1, 4)]


def test_names_that_look_the_same_are_one_person(table):
    write(table, "start,person", "0,Zoë\u00a0Berg", "1,Zoë Berg", "2,Zoe\u0308  Be\u00adrg", "3,Zoe Berg")
    assert [clip.person_id for clip in found(table)] == [*["Zoë Berg"] * 3, "Zoe Berg"]


@pytest.mark.parametrize(
    ("nominal", "dropped", "fps"), [(30, 2, 29.97), (60, 4, 59.94), (30, 0, 29.97), (24, 0, 23.98)]
)
def test_timecodes_agree_with_counting_every_frame(nominal, dropped, fps):
    labels = [
        f"00:{minute:02}:{second:02}{';' if dropped else ':'}{frame:02}"
        for minute in range(12)
        for second in range(60)
        for frame in range(dropped if second == 0 and minute not in (0, 10) else 0, nominal)
    ]
    for index in range(0, len(labels), 97):
        assert parse_timecode_s(labels[index], fps) == pytest.approx(index * 1.001 / nominal)


def test_timecodes_count_from_that_of_the_first_frame(table):
    with av.open(str(table.with_name("a.mp4")), "w") as container:
        container.metadata["timecode"] = "10:00:59;28"
        stream = videos.add_video(container, "mpeg4", Fraction(30000, 1001), width=64, height=48)
        for frame in [*(av.VideoFrame.from_ndarray(videos.numbered(i)) for i in range(12)), None]:
            container.mux(stream.encode(frame))
    (span,) = spans(write(table, "in,out", "10:01:00;02,10:01:00;10"))
    assert span == pytest.approx((2 * 1.001 / 30, 10 * 1.001 / 30))


def test_a_workbook_is_read_as_it_is_shown(table):
    book = openpyxl.Workbook()
    book.active.append(["Read me"])
    sheet = book.create_sheet("clips")
    for row in (
        ["My clips"],
        ["video", "start", "end"],
        ["a.mp4", 1.5, 4],
        ["a.mp4", time(0, 0, 2, 500_000), timedelta(seconds=63)],
        ["a.mp4", 3, time(1, 30)],
        ["a.mp4", 1, "=B6+3"],
        ["a.mp4", "#N/A", 2],
    ):
        sheet.append(row)
    sheet["C5"].number_format = "h:mm"
    book.save(table)
    assert [(clip.t0_s, clip.t1_s) for clip in found(table)] == [(1.5, 4), (2.5, 63), (3, 90)]
    assert [entry.name for entry in found(table, LeftOut)] == ["list:6 end '=B6+3'", "list:7 start '#N/A'"]
    book.copy_worksheet(sheet)
    book.save(table)
    with pytest.raises(UserError, match="sheets 'clips' and 'clips Copy'"):
        found(table)


def test_nested_keys_are_columns(table):
    row = {"video": "a.mp4", "duration": {"start_sec": 1, "end_sec": 4.5}, "smile": {"a": 2, "b": 3}}
    for text in (json.dumps(row), json.dumps([row], indent=1), json.dumps({"version": 1, "data": [row]})):
        table.write_text(text)
        assert spans(table) == [(1, 4.5)]
    pq.write_table(pa.Table.from_pylist([row]), table)
    assert spans(table) == [(1, 4.5)]
    assert spans(table, ["smile.a=start", "smile.b=end"]) == [(2, 3)]


def touch(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()


def test_the_list_of_celebv_hq_finds_whole_and_cut_videos(table):
    touch(table.parent, "raw/-aaaaaaaaaa.mp4", "processed/-aaaaaaaaaa_0.mp4", "processed/bbbbbbbbbbb_0.mp4")
    emotion = {"sep_flag": True, "labels": [{"emotion": "sad", "start_sec": 0, "end_sec": 2}]}
    clips = {
        f"{name}_0": {"ytb_id": name, "duration": {"start_sec": 1.5, "end_sec": 4}, "attributes": {"emotion": emotion}}
        for name in ("-aaaaaaaaaa", "bbbbbbbbbbb", "ccccccccccc")
    }
    table.write_text(json.dumps({"meta_info": {"action_mapping": ["chew"]}, "clips": clips}))
    assert [(clip.source_key, clip.t0_s, clip.t1_s) for clip in found(table)] == [
        ("raw/-aaaaaaaaaa.mp4", 1.5, 4),
        ("processed/bbbbbbbbbbb_0.mp4", 0, None),
    ]
    assert [entry.name for entry in found(table, LeftOut)] == ["list:3 ytb_id 'ccccccccccc'"]


def test_the_list_of_talkvid_finds_whole_and_cut_videos(table):
    cut = "out/bbbbbbbbbbb/bbbbbbbbbbb_002_0.100_4.141.mp4"
    touch(table.parent, "A talk [aaaaaaaaaaa].webm", cut, "out/bbbbbbbbbbb/bbbbbbbbbbb_001_7.000_9.000.mp4")
    times = {
        "fps": 24.0,
        "start-time": 0.1,
        "start-frame": 0,
        "end-time": 4.1416,
        "end-frame": 97,
        "durations": "4.042s",
    }
    links = [f"https://www.youtube.com/watch?v={letter * 11}" for letter in "abc"]
    table.write_text(
        json.dumps([{**times, "info": {"Person ID": "7", "Video Link": link}} for link in links], indent=4)
    )
    assert [(clip.source_key, clip.t0_s, clip.t1_s, clip.person_id) for clip in found(table)] == [
        ("A talk [aaaaaaaaaaa].webm", 0.1, 4.1416, "7"),
        (cut, 0, None, "7"),
    ]
    assert len(found(table, LeftOut)) == 1


def test_the_command_takes_the_meaning_of_columns(table, run):
    table.write_text("Datei;start;a;b;wer\na.mp4;cold;25;100;anna\n")
    command = ("ingest", "table", "--table", table, "--out", table.with_name("m.parquet"))
    assert "--column HEADING=path" in run(*command)[2]
    assert "HEADING=MEANING" in run(*command, "--column=path=Datei")[2]
    assert "no column 'c'" in run(*command, "--column=datei=path", "--column=c=end")[2]
    meanings = ("datei=path", "a=start_frame", "b=end_frame", "wer=person")
    assert run(*command, *(f"--column={each}" for each in meanings))[0] == 0
    (row,) = pq.read_table(command[-1]).to_pylist()
    assert (row["t0_s"], row["t1_s"], row["person_id"], row["labels"]) == (1, 4, "anna", '{"start":"cold"}')


def test_a_workbook_that_unpacks_to_too_much_is_refused(table, monkeypatch):
    book = openpyxl.Workbook()
    for index in range(100):
        book.active.append([f"{index:030000}"])
    book.save(table)
    monkeypatch.setattr("faceloom.tables.workbooks.MAX_UNPACKED_MIB", 1)
    with pytest.raises(UserError, match="unpacks to 2 MiB"):
        found(table)
