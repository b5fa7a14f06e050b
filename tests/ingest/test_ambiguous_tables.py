"""A table that can be read in two ways is refused by every command, and the clear table that resembles it is read."""

import pyarrow.parquet as pq
import pytest

from faceloom.animation.batch.pairs import read_pairs
from faceloom.captioning.user_table import read_caption_table
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.shards.side_tables.captions import read_captions
from faceloom.tables.tables import Table
from tests.curation.ledgers import write_whole_dataset
from tests.ingest.sidecar_projects import Published

SPLIT, JOINED = "a line break has split", "a quote joins"
VIDEOS = {f"{name}.mp4": name for name in "abc"}
AMBIGUOUS = {
    "last column": ("id,video,caption\n1,a.mp4,A man.\n2,b.mp4,She sits while\nthe rain falls\n3,c.mp4,x", 4, SPLIT),
    "middle column": ("video,caption,mood\na.mp4,She sits\nin a car,calm\n", 3, SPLIT),
    "first column": ("caption,video\nShe sits\nin a car,a.mp4\n", 2, SPLIT),
    "carriage return": ("video,caption\na.mp4,She sits\rin a car\nb.mp4,x\n", 3, SPLIT),
    "paragraphs": ("video\tcaption\na.mp4\tShe sits.\n\nShe smiles.\n", 4, SPLIT),
    "a rule": ("video,caption\na.mp4,She sits.\n---\nShe smiles.\n", 4, SPLIT),
    "one word": ("video,caption\na.mp4,She sits\nsmiling\n", 3, SPLIT),
    "a comma in the rest": ("video,caption\na.mp4,She sits\nin a car, smiling\n", 3, SPLIT),
    "a comma after an id": ("video,caption\ndQw4w9WgXcQ,She sits\nin a car, smiling\n", 3, SPLIT),
    "a link": ("video,caption\na.mp4,She sits\nhttps://example.org/talk\n", 3, SPLIT),
    "Chinese": ("video,caption\na.mp4,一个男人\n在说话\n", 3, SPLIT),
    "quotes and tabs": (
        'video\tcaption\na.mp4\t"We are here, she says\nb.mp4\tA man.\nc.mp4\tand we stay"\n',
        2,
        JOINED,
    ),
    "quotes and stems": ('video\tcaption\na\t"We are here\nmy talk\tand we stay"\n', 2, JOINED),
    "quotes and commas": ('video,caption,n\na.mp4,"We are here,1\nb.mp4,and we stay",2\n', 2, JOINED),
    "Windows": ("video,caption\na.mp4,Η κοπέλα μιλάει\n".encode("cp1253"), 2, "save it as UTF-8"),
}


@pytest.fixture
def folder(tmp_path):
    """A folder with three videos, and with a dataset of them beside it."""
    (folder := tmp_path / "set").mkdir()
    for name, content in VIDEOS.items():
        (folder / name).write_text(content)
    write_whole_dataset(
        tmp_path / "dataset", [[Decision(Clip("set", name, str(folder / name)), Kept()) for name in VIDEOS]]
    )
    return folder


def save(path, text):
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return path


@pytest.mark.parametrize(("text", "line", "cause"), AMBIGUOUS.values(), ids=AMBIGUOUS)
def test_every_command_names_the_line_and_the_cause_and_stores_nothing(folder, run, text, line, cause):
    table, dataset = save(folder / "metadata.csv", text), folder.parent / "dataset"
    for command in (
        ("ingest", "table", "--table", table, "--out", folder / "m.parquet"),
        ("captions", dataset, "--table", table),
        ("measure", dataset, "--table", table, "--skip-unknown"),
    ):
        code, _, message = run(*command)
        assert code == 2
        assert f"line {line}" in (message := " ".join(message.split()))
        assert cause in message
    assert not (folder / "m.parquet").exists()
    assert not read_captions(dataset, 0)

    project = Published(folder.parent, folder)
    with pytest.raises(UserError, match=f"metadata.csv cannot be used: line {line}"):
        project.read({})
    with pytest.raises(UserError, match=cause):
        project.read({}, "metadata.csv")


def test_a_test_list_in_a_code_page_is_refused_with_its_line(folder, run):
    names = save(folder / "test.txt", "a.mp4\ncafé.mp4\n".encode("cp1252"))
    code, _, message = run("measure", folder.parent / "dataset", "--table", names, "--skip-unknown")
    assert code == 2
    assert "line 2: it is not Unicode text, or it is damaged; save it as UTF-8" in " ".join(message.split())


def test_a_batch_of_pairs_gets_the_same_message(tmp_path):
    with pytest.raises(UserError, match=f"line 3: .*{SPLIT}"):
        read_pairs(save(tmp_path / "t.csv", "portrait,driving,remarks\na.png,t.mp4,looks\nvery nice\n"), 0)


@pytest.mark.parametrize(
    ("text", "rows"),
    [
        ("video,caption\na.mp4,A man\nb.mp4\n", [["a.mp4", "A man"], ["b.mp4"]]),
        ("video,caption\n001,A man\n2\n", [["001", "A man"], ["2"]]),
        ("video,caption\nabcdefghijk,A man\nkjihgfedcba\n", [["abcdefghijk", "A man"], ["kjihgfedcba"]]),
        ("video,caption\nanna,A man\nmy talk,\n", [["anna", "A man"], ["my talk", ""]]),
        ("video,caption\na.mp4,A man\nmy talk,A boy\n", [["a.mp4", "A man"], ["my talk", "A boy"]]),
        ("video,caption\na.mp4,A man\nb.mp4, A boy\n", [["a.mp4", "A man"], ["b.mp4", "A boy"]]),
        ('video,caption\na.mp4,A man\n"Berg, Anna",x\n', [["a.mp4", "A man"], ["Berg, Anna", "x"]]),
        ("video,caption\na.mp4,A man\n```\n", [["a.mp4", "A man"], ["```"]]),
        ("video,start\na.mp4,5\nmy talk\n", [["a.mp4", "5"], ["my talk"]]),
        ('video,caption\na.mp4,"A man, old,\nsits, smiling"\n', [["a.mp4", "A man, old,\nsits, smiling"]]),
        ('video,caption\nabcdefghijk,"He\nconfidently, talks"\n', [["abcdefghijk", "He\nconfidently, talks"]]),
        ('caption,video\n"A man, old\nsits",a.mp4\n', [["A man, old\nsits", "a.mp4"]]),
        ('caption\tvideo\n"A man\nsits"\ta.mp4\n', [["A man\nsits", "a.mp4"]]),
        ('video\tcaption\tn\na.mp4\t"A man\nsits"\t1\n', [["a.mp4", "A man\nsits", "1"]]),
        ('video\tcaption\na.mp4\t"A man:\n\tsits"\n', [["a.mp4", "A man:\n\tsits"]]),
        ('video\tcaption\na.mp4\t"""We are"\nb.mp4\t"here"""\n', [["a.mp4", '"We are'], ["b.mp4", 'here"']]),
    ],
)
def test_short_rows_and_quoted_line_breaks_are_read(tmp_path, text, rows):
    table = Table(save(tmp_path / "t.csv", text), {"video": ()}, ["video"], "--table")
    assert [list(row.cells.values()) for row in table] == rows


@pytest.mark.parametrize(
    "times",
    [
        "start,end,fps\na.mp4,125,250,25",
        "span,fps\na.mp4,125-250,30000/1001",
        "start,end,fps,length_frames\na.mp4,125,250,25,125",
    ],
)
def test_whole_numbers_beside_a_frame_rate_are_refused_by_every_command(folder, run, times):
    table, dataset = (
        save(folder / "t.csv", f"video,{times}".replace("\n", ",caption\n") + ",x"),
        folder.parent / "dataset",
    )
    for command in (
        ("ingest", "table", "--table", table, "--out", folder / "m.parquet"),
        ("captions", dataset, "--table", table),
        ("measure", dataset, "--table", table, "--skip-unknown"),
    ):
        code, _, message = run(*command)
        assert code == 2
        assert "may be frames or seconds" in (message := " ".join(message.split()))
        assert "_frame" in message


@pytest.mark.parametrize(
    ("headings", "cells", "span"),
    [
        ("start_frame,end_frame", "125,250", (5, 10)),
        ("start_s,end_s", "125,250", (125, 250)),
        ("t0_s,t1_s", "125,250", (125, 250)),
        ("start,end", "125,130", (125, 130)),
        ("start,end", "125,250.5", (125, 250.5)),
        ("start,end", "125s,250s", (125, 250)),
        ("start,end,start_frame,end_frame", "125,250,3125,6250", (125, 250)),
    ],
)
def test_clear_times_beside_a_frame_rate_are_read(folder, run, headings, cells, span):
    table = save(folder / "t.csv", f"video,{headings},fps,caption\na.mp4,{cells},25,x\n")
    assert run("ingest", "table", "--table", table, "--out", folder / "m.parquet")[0] == 0
    (row,) = pq.read_table(folder / "m.parquet").to_pylist()
    assert (row["t0_s"], row["t1_s"]) == span
    assert read_caption_table(table).entries[0].context.span_s == span


def test_the_published_list_of_voxceleb_counts_frames_and_draws_boxes_at_its_own_size(folder, run):
    header = "video_id,start,end,bbox,fps,width,height,partition,person_id,caption"
    table = save(folder / "t.csv", f"{header}\na.mp4,50,125,320-90-640-360,25,1280,720,train,id1,x\n")
    assert run("ingest", "table", "--table", table, "--out", folder / "m.parquet")[0] == 0
    (row,) = pq.read_table(folder / "m.parquet").to_pylist()
    assert (row["t0_s"], row["t1_s"], row["box"]) == (2, 5, [0.25, 0.125, 0.5, 0.5])
    assert read_caption_table(table).entries[0].context.span_s == (2, 5)
