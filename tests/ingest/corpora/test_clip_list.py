"""A list of one's own clips becomes the clips that it means, and every row that does not is named with line and column."""

import json
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.curation.manifest.entries import LeftOut, Notice
from faceloom.errors import UserError
from faceloom.ingest.corpora.video_list import entries
from tests.conftest import Run


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name in ("a.mp4", "b.mp4", "sub/c d.mp4"):
        (tmp_path / "set" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "set" / name).touch()
    return tmp_path / "set"


def listed(folder: Path, text: str, name: str = "mine.csv") -> tuple[list[Clip], list[tuple[str, str]], str]:
    """Clips, what was left out, and the note on the columns."""
    (folder / name).write_text(text, "utf-8")
    found = list(entries(folder / name))
    (note,) = (entry.text for entry in found if isinstance(entry, Notice))
    left_out = [(entry.name, entry.reason) for entry in found if isinstance(entry, LeftOut)]
    return [entry for entry in found if isinstance(entry, Clip)], left_out, note


def spans(folder: Path, text: str) -> list[tuple[float, float | None]]:
    clips, left_out, _ = listed(folder, text)
    assert left_out == []
    return [(clip.t0_s, clip.t1_s) for clip in clips]


def test_a_row_is_a_clip_with_its_span_person_licence_and_labels(folder: Path) -> None:
    clips, left_out, note = listed(
        folder,
        "Video,start_s,end_s,person,license,caption,age\n"
        f"sub/c d.mp4,1.5,9,anna,CC0,says ‘hi’,007\n{folder}/a.mp4,,,,,,\n",
    )
    assert clips == [
        Clip(
            "mine",
            "sub/c d.mp4",
            f"{folder}/sub/c d.mp4",
            1.5,
            9.0,
            "anna",
            "CC0",
            labels='{"age":"007","caption":"says ‘hi’"}',
        ),
        Clip("mine", "a.mp4", f"{folder}/a.mp4"),
    ]
    assert left_out == []
    assert note == (
        "mine.csv: path from 'Video', start from 'start_s' (seconds or hh:mm:ss), end from 'end_s' (seconds or hh:mm:ss), "
        "person from 'person', licence from 'license'; labels: caption, age"
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("path,start,end\na.mp4,0:01:02.5,1:30\n", (62.5, 90)),
        ("path;start;end\na.mp4;1,25;2,5\n", (1.25, 2.5)),
        ("path;start;end\na.mp4;1.250;2.500\n", (1.25, 2.5)),
        ("path,start_ms,end_ms\na.mp4,1500,2500\n", (1.5, 2.5)),
        ("path,start_frame,end_frame,fps\na.mp4,50,100,25\n", (2, 4)),
        ("path,start,duration\na.mp4,2,3\n", (2, 5)),
        ("path,end\na.mp4,3\n", (0, 3)),
        ("path,start,start_frame,end\na.mp4,2,50,5\n", (2, 5)),  # frames are a label, so no rate is needed
        ("path,duration\na.mp4,60\n", (0, None)),  # of the file
    ],
)
def test_times_are_read_in_the_unit_that_the_heading_says(
    folder: Path, text: str, expected: tuple[float, float]
) -> None:
    assert spans(folder, text) == [expected]


@pytest.mark.parametrize(
    ("row", "where", "reason"),
    [
        (
            "gone.mp4,1,2,x",
            "mine.csv:3 path 'gone.mp4'",
            "does not exist; paths are relative to the folder of the list",
        ),
        ("a.mp4,1,nine,x", "mine.csv:3 end 'nine'", "is not a number"),
        ("a.mp4,5,2,x", "mine.csv:3 end '2'", "is not after the start of the segment (5 s)"),
        ("a.mp4,-1,2,x", "mine.csv:3 start '-1'", "is before the beginning of the video"),
        (",1,2,x", "mine.csv:3 path", "is empty; enter the video's path"),
        ("a.mp4,1,#REF!,x", "mine.csv:3 end '#REF!'", "is a spreadsheet error; fix the formula"),
        ("b.mp4,0,1,y", "mine.csv:3 b.mp4", "a row with the same file and time span as an earlier one"),
    ],
)
def test_a_row_that_cannot_be_read_is_left_out_by_line_and_column(
    folder: Path, row: str, where: str, reason: str
) -> None:
    clips, left_out, _ = listed(folder, f"path,start,end,person\nb.mp4,0,1,x\n{row}\na.mp4,7,8,x\n")
    assert [(clip.source_key, clip.t0_s) for clip in clips] == [("b.mp4", 0), ("a.mp4", 7)]
    assert left_out == [(where, reason)]


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("path,start_frame\na.mp4,3\n", "column 'start_frame' contains frame numbers; add a column fps"),
        ("path,note,note\na.mp4,3,4\n", "several columns have the same heading"),
        ("file,video\na.mp4,a.mp4\n", "'file' and 'video' could both be path"),
        ("path;start;end\na.mp4;1.500;1.532,5\n", "line 2 has a decimal comma, .* in line 2 could be"),
        ("path;start\na.mp4;1.500\na.mp4;2,5\n", "line 3 has a decimal comma, .* in line 2 could be"),
        ("path,strat\na.mp4,3\n", "'strat' .* looks like 'start'"),
    ],
)
def test_columns_that_are_not_clear_are_refused(folder: Path, text: str, told: str) -> None:
    with pytest.raises(UserError, match=told):
        listed(folder, text)


def test_json_lines_and_parquet_keep_the_types_of_labels(folder: Path) -> None:
    rows = [{"file_name": "a.mp4", "person": 7, "box": [1, 2], "ok": True, "said": " hi "}, {"file_name": "b.mp4"}]
    clips, _, _ = listed(folder, "".join(f"{json.dumps(row)}\n" for row in rows), "mine.jsonl")
    assert [clip.person_id for clip in clips] == ["7", None]
    assert [clip.labels for clip in clips] == ['{"box":[1,2],"ok":true,"said":"hi"}', None]
    pq.write_table(
        pa.table({"path": ["a.mp4", "b.mp4"], "person": [7.0, None], "box": [[1, 2], None]}), folder / "m.parquet"
    )
    found = [entry for entry in entries(folder / "m.parquet") if isinstance(entry, Clip)]
    assert [(clip.person_id, clip.labels) for clip in found] == [("7", '{"box":[1,2]}'), (None, None)]


def test_a_manifest_that_was_saved_as_csv_gives_the_same_clips(folder: Path) -> None:
    clips = [
        Clip("set", "k", f"{folder}/a.mp4", 1.0, 2.0, "p", "CC0", None, True, '{"emotion":"sad"}'),
        Clip("set", "l", f"{folder}/b.mp4"),
    ]
    write_manifest(clips, folder / "m.parquet")
    rows = pq.read_table(folder / "m.parquet").drop_columns(["clip_id", "duplicate_of"]).to_pandas()
    found, left_out, _ = listed(folder, rows.to_csv())
    assert (found, left_out) == (clips, [])


def test_the_command_makes_a_manifest_of_a_list(folder: Path, run: Run) -> None:
    (folder / "mine.csv").write_text("video,start,end,person\na.mp4,1,9,anna\na.mp4,12,20,bea\ngone.mp4,1,2,x\n")
    code, out, err = run("ingest", "table", "--table", folder / "mine.csv", "--out", folder / "m.parquet")
    assert code == 0
    assert out.splitlines() == [
        f"{folder}/m.parquet: 2 videos, 0 of them identical to an earlier one",
        f"next: faceloom build {folder}/m.parquet --out m-build",
    ]
    assert "note: mine.csv: path from 'video', start from 'start'" in err
    assert "skipped: mine.csv:4 video 'gone.mp4': does not exist; paths are relative" in err
    (clips,) = open_manifest(folder / "m.parquet").blocks(8)
    assert [(clip.t0_s, clip.t1_s, clip.person_id) for clip in clips] == [(1, 9, "anna"), (12, 20, "bea")]
    (folder / "mine.csv").write_text("video\ngone.mp4\n")
    code, _, err = run("ingest", "table", "--table", folder / "mine.csv", "--out", folder / "m.parquet")
    assert code == 2
    assert "no video in" in err
    assert "gone.mp4" in err
