"""Annotation tables of datasets, after somebody has opened and saved them in a spreadsheet or an editor."""

from pathlib import Path

import pytest

from faceloom.curation.manifest.entries import LeftOut
from faceloom.errors import UserError
from faceloom.ingest.corpora.annotations import NOT_UTF8, RAGGED, csv_rows, text_lines

TABLE = 'Video_Name,label,Extra\n7,1,"a, b"\n8,2,é\n'
ROWS = [{"video_name": "7", "label": "1", "Extra": "a, b"}, {"video_name": "8", "label": "2", "Extra": "é"}]


@pytest.mark.parametrize(
    "data",
    [
        TABLE.encode(),
        TABLE.encode("utf-8-sig"),
        TABLE.encode("utf-16"),
        TABLE.replace("\n", "\r\n").encode(),
        TABLE.replace("\n", "\r").encode(),
        TABLE.replace("a, b", "a; b").replace('"', "").replace(",", "\t").replace("a; b", "a, b").encode("utf-16"),
        b"Labels of 2020\n\n" + TABLE.encode(),
        b"sep=,\n" + TABLE.encode(),
        TABLE.replace("Video_Name", "VIDEO NAME").encode(),
    ],
)
def test_a_table_that_was_saved_again_has_the_same_rows(tmp_path: Path, data: bytes) -> None:
    (tmp_path / "t.csv").write_bytes(data)
    found = list(csv_rows(tmp_path / "t.csv", "t.csv", ["video_name", "label"]))
    assert [row[1] for row in found if not isinstance(row, LeftOut)] == ROWS
    assert len(found) == 2


def test_a_row_that_cannot_be_told_from_its_neighbours_is_left_out_by_its_line(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_bytes(b"id,label\n1,a\n2\n3,\xe9\n4,b,c\n\n5,d\n")
    assert list(csv_rows(tmp_path / "t.csv", "t.csv", ["id"])) == [
        (2, {"id": "1", "label": "a"}),
        LeftOut("t.csv:3", RAGGED),
        LeftOut("t.csv:4", NOT_UTF8),
        LeftOut("t.csv:5", RAGGED),
        (7, {"id": "5", "label": "d"}),
    ]
    with pytest.raises(UserError, match=r"has no column url \(its header: 'id,label'\)"):
        list(csv_rows(tmp_path / "t.csv", "t.csv", ["id", "url"]))


def test_lines_are_those_of_the_text_in_any_encoding_that_it_names(tmp_path: Path) -> None:
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        (tmp_path / "t.txt").write_bytes("a é\r\n\r\n b\r\n".encode(encoding))
        assert list(text_lines(tmp_path / "t.txt", "t.txt")) == [(1, "a é"), (3, "b")]
