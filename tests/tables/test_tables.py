"""One small table in the many ways in which people, editors, spreadsheets and programs save it."""

import codecs
import json
import os
import re
import threading
import unicodedata
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.errors import UserError
from faceloom.tables import tables
from faceloom.tables.cell_values import file_path, seconds
from faceloom.tables.tables import Table

COLUMNS = {"path": ("video_file",), "start": ("start_s",), "person": ()}
HEADER = ["path", "start", "person"]
ROWS = [["Zoë one.mp4", "1.5", "anna"], ["b, two; 3.mp4", "12", "bea"]]
MEANT = [("Zoë one.mp4", 1.5, "anna"), ("b, two; 3.mp4", 12.0, "bea")]

Grid = list[list[str]]


def read(path: Path) -> list[tuple[str, float, str]]:
    (path.parent / "Zoë one.mp4").touch()
    table = Table(path, COLUMNS, ["path"], "--table")
    time_of = partial(seconds, comma_is_decimal=table.comma_is_decimal)
    return [
        (
            row.read("path", lambda text: file_path(text, path.parent).relative_to(path.parent).as_posix()),
            row.read("start", time_of),
            row.text("person"),
        )
        for row in table
    ]


# Every spelling has a name, and gives the rows as they are meant, or an error that matches the text.

BYTES: dict[str, tuple[Callable[[str], bytes], str]] = {
    "UTF-8": (str.encode, ""),
    "with a mark": (lambda text: text.encode("utf-8-sig"), ""),
    "UTF-16": (lambda text: text.encode("utf-16"), ""),
    "UTF-16, big end first": (lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"), ""),
    "UTF-16 without a mark": (lambda text: text.encode("utf-16-le"), ""),
    "UTF-16 without a mark, big end first": (lambda text: text.encode("utf-16-be"), ""),
    "UTF-32": (lambda text: text.encode("utf-32"), ""),
    "Windows code page": (lambda text: text.encode("cp1252"), r"line 2.*UTF-8"),
    "Mac code page": (lambda text: text.encode("mac-roman"), r"line 2.*UTF-8"),
    "DOS code page": (lambda text: text.encode("cp850"), r"line 2.*UTF-8"),
    "Windows line ends": (lambda text: text.replace("\n", "\r\n").encode(), ""),
    "two kinds of line end": (lambda text: text.replace("\n", "\r\n", 1).encode(), ""),
    "no last line end": (lambda text: text.rstrip("\n").encode(), ""),
    "blank lines at the end": (lambda text: f"{text}\n\n \n".encode(), ""),
    "blank lines above": (lambda text: f"\n\n{text}".encode(), ""),
    "blank lines between": (lambda text: text.replace("\n", "\n\n").encode(), ""),
    "cut off in UTF-16": (lambda text: text.encode("utf-16")[:-1], "damaged or truncated"),
    "empty": (lambda _text: b"", "no header with path"),
}

HEADINGS: dict[str, tuple[list[str], str]] = {
    "capitals": (["PATH", "START", "PERSON"], ""),
    "title case": (["Path", "Start", "Person"], ""),
    "spaces": ([" path", "start ", " person "], ""),
    "another name": (["Video File", "start", "person"], ""),
    "another name in one word": (["videoFile", "start", "person"], ""),
    "a unit": (["path", "start (s)", "person"], ""),
    "a unit after an underscore": (["path", "Start_S", "person"], ""),
    "full width": (["ｐａｔｈ", "start", "person"], ""),
    "a name for comments": (["#path", "start", "person"], ""),
    "letters swapped": (["path", "strat", "person"], "column 'strat' .* looks like 'start'"),
    "a letter missing": (["path", "start", "peson"], "column 'peson' .* looks like 'person'"),
    "a name twice": (["path", "start", "Path"], "'path' and 'Path' could both be path"),
    "no path": (["where", "start", "person"], r"no header with path .*where"),
}

VALUES: dict[str, tuple[int, str, str]] = {
    "spaces around": (0, "  Zoë one.mp4 ", ""),
    "a no-break space after": (0, "Zoë one.mp4\u00a0", ""),
    "an invisible mark before": (0, "\u202aZoë one.mp4", ""),
    "accents apart": (0, unicodedata.normalize("NFD", "Zoë one.mp4"), ""),
    "this folder": (0, "./Zoë one.mp4", ""),
    "this folder in Windows": (0, ".\\Zoë one.mp4", ""),
    "a drive": (0, "C:\\Zoë one.mp4", "line 2, column path: .* is a Windows path"),
    "a share": (0, "\\\\nas\\Zoë one.mp4", "line 2, column path: .* is a Windows path"),
    "an unknown protocol": (0, "gopher://Zoë one.mp4", "line 2, column path: .* no file system is known"),
    "an error": (0, "#REF!", "line 2, column path: .* spreadsheet error"),
    "a control character": (0, "Zoë\x07 one.mp4", "line 2, column path: .* control character"),
    "a zero more": (1, "1.50", ""),
    "an exponent": (1, "1.5E+00", ""),
    "full width": (1, "１.５", ""),
    "a unit": (1, "1.5 s", ""),
    "a clock": (1, "0:01.5", ""),
    "a clock with hours": (1, "00:00:01.500", ""),
    "a clock of subtitles": (1, "00:00:01,500", ""),
    "a duration of pandas": (1, "0 days 00:00:01.500000", ""),
    "a decimal comma": (1, "1,5", ""),
    "frames in a clock": (1, "00:00:01:12", "line 2, column start: .* write seconds, mm:ss or hh:mm:ss"),
    "too many minutes": (1, "0:75:00", "line 2, column start: .* 60 or more"),
    "a word": (1, "about 1.5", "line 2, column start: .* is not a number"),
    "infinity": (1, "inf", "line 2, column start: .* is not a number"),
    "below zero": (1, "-1.5", "line 2, column start: .* before the beginning"),
}


def with_value(column: int, text: str) -> Grid:
    return [HEADER, [text if i == column else cell for i, cell in enumerate(ROWS[0])], ROWS[1]]


def delimited(grid: Grid, separator: str) -> str:
    def cell(text: str) -> str:
        return '"' + text.replace('"', '""') + '"' if any(c in text for c in f'{separator}"\n') else text

    return "".join(separator.join(map(cell, row)) + "\n" for row in grid)


def own_to_delimited(s: str) -> dict[str, tuple[str, str]]:
    """What only text with separators can have."""
    plain = delimited([HEADER, *ROWS], s)
    first = plain.split("\n")[1]
    indexed = [["0", *ROWS[0]], ["1", *ROWS[1]]]
    return {
        "old Mac line ends": (plain.replace("\n", "\r"), ""),
        "quotes everywhere": ("".join(s.join(f'"{cell}"' for cell in row) + "\n" for row in [HEADER, *ROWS]), ""),
        "a space after each separator": (
            f"path{s} start{s} person\n" + first.replace(s, f"{s} ") + "\n" + plain.split("\n")[2],
            "",
        ),
        "columns in another order": (delimited([row[::-1] for row in [HEADER, *ROWS]], s), ""),
        "an index": (delimited([["", *HEADER], *indexed], s), ""),
        "an index that was saved twice": (delimited([["Unnamed: 0", *HEADER], *indexed], s), ""),
        "another column": (delimited([[*HEADER, "notes"], *([*row, "nice"] for row in ROWS)], s), ""),
        "an empty column": (delimited([[*HEADER, ""], *([*row, ""] for row in ROWS)], s), ""),
        "separators after the rows": (delimited([HEADER, *([*row, "", ""] for row in ROWS)], s), ""),
        "rows of separators": (f"{plain}{s}{s}\n{s}{s}\n", ""),
        "a title": (f"My clips\n\n{plain}", ""),
        "a title in a grid": (f"My clips{s}{s}\n{s}{s}\n{plain}", ""),
        "details of an export": (f"# Exported: 2021-10-18\n# Rows: 2\n{plain}", ""),
        "a line for Excel": (f"sep={s}\n{plain}", ""),
        "groups above the header": (f"Source{s}Details{s}\n{plain}", ""),
        "a row of units": (f"path{s}start{s}person\n{s}(s){s}\n{first}", "line 2, column start: .* is not a number"),
        "no header": (first, "no header with path"),
        "a quote that is not closed": (plain + f'"c.mp4{s}1{s}cem\n', "line 4: a quote is not closed"),
        "a separator without quotes": (
            plain + f"c{s}4.mp4{s}1{s}cem\n",
            "line 4: the row has 4 cells.*put quotes around",
        ),
        "a line break in a cell": (plain + f'"c\n.mp4"{s}1{s}cem\n', "line 4, column path: .* line break"),
    }


def json_lines(grid: Grid) -> str:
    return "".join(json.dumps(dict(zip(grid[0], row, strict=True)), ensure_ascii=False) + "\n" for row in grid[1:])


PLAIN = json_lines([HEADER, *ROWS])
OWN_TO_JSON: dict[str, tuple[str, str]] = {
    "numbers": (PLAIN.replace('"1.5"', "1.5").replace('"12"', "12"), ""),
    "numbers with a point": (PLAIN.replace('"1.5"', "1.50").replace('"12"', "12.0"), ""),
    "escapes": (PLAIN.replace("ë", "\\u00eb"), ""),
    "no spaces": (PLAIN.replace('": "', '":"'), ""),
    "spaces before": (PLAIN.replace("{", "  { "), ""),
    "keys in another order": (json_lines([HEADER[::-1], *(row[::-1] for row in ROWS)]), ""),
    "keys in another order in each line": (
        json_lines([HEADER, ROWS[0]]) + json_lines([HEADER[::-1], ROWS[1][::-1]]),
        "",
    ),
    "another key": (PLAIN.replace("{", '{"notes": [1, {"a": null}], ', 1), ""),
    "an array": (json.dumps([dict(zip(HEADER, row, strict=True)) for row in ROWS]), ""),
    "an array in an object": (
        json.dumps({"rows": [dict(zip(HEADER, row, strict=True)) for row in ROWS]}, indent=1),
        "",
    ),
    "an array that is cut off": (f"[{PLAIN}", "line 2: not valid JSON"),
    "a comma after each line": (PLAIN.replace("}\n", "},\n"), "line 1: not a JSON object"),
    "cut off": (PLAIN[:-9], "line 2: not a JSON object"),
    "a list as a path": (PLAIN.replace('"Zoë one.mp4"', '["Zoë one.mp4"]'), "line 1, column path: .* is not text"),
    "half a character": (PLAIN.replace("ë", "\\ud800"), "line 1, column path: .* control character"),
}


def spellings(kind: str) -> Iterator[tuple[str, bytes, str]]:
    """Name, file and expected error ("" for none)."""
    is_json = kind == "JSON Lines"
    write = json_lines if is_json else partial(delimited, separator=kind)

    def place(error: str) -> str:
        return error.replace("line 2", "line 1") if is_json else error  # JSON Lines has no header

    for name, (encode, error) in BYTES.items():
        yield name, encode(write([HEADER, *ROWS])), place(error)
    for name, (headings, error) in HEADINGS.items():
        yield f"heading: {name}", write([headings, *ROWS]).encode(), place(error)
    for name, (column, text, error) in VALUES.items():
        yield f"value: {name}", write(with_value(column, text)).encode(), place(error)
    for name, (text, error) in (OWN_TO_JSON if is_json else own_to_delimited(kind)).items():
        yield name, text.encode(), error


@pytest.mark.parametrize("kind", [",", ";", "\t", "|", "JSON Lines"])
def test_every_spelling_of_a_table_is_read_as_meant_or_its_fault_is_named(tmp_path: Path, kind: str) -> None:
    wrong, count = [], 0
    for name, data, error in spellings(kind):
        path = tmp_path / "table.txt"
        path.write_bytes(data)
        count += 1
        try:
            found: object = read(path)
        except UserError as refused:
            found = str(refused)
        if found != MEANT if not error else not (isinstance(found, str) and re.search(error, found)):
            wrong.append((name, found))
    assert wrong == []
    assert count >= 50


def test_rows_of_parquet_are_those_that_were_saved(tmp_path: Path) -> None:
    columns = {
        "path": [row[0] for row in ROWS],
        "Start": [1.5, 12],
        "person": ["anna", "bea"],
        "__index_level_0__": [3, 4],
    }
    pq.write_table(pa.table(columns), tmp_path / "clips")
    assert read(tmp_path / "clips") == MEANT
    pq.write_table(pa.table({"where": ["a"]}), tmp_path / "clips")
    with pytest.raises(UserError, match=r"no header with path .*where"):
        read(tmp_path / "clips")


def test_a_pipe_is_read_once(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    text = delimited([HEADER, *ROWS], ",")
    writer = threading.Thread(target=(tmp_path / "pipe").write_text, args=(text, "utf-8"))
    writer.start()
    assert read(tmp_path / "pipe") == MEANT
    writer.join()


@pytest.mark.parametrize("text", ["", "nan", "NaN", "<NA>", "None", "null", "n/a", "#N/A"])
def test_a_cell_without_a_value_is_empty(tmp_path: Path, text: str) -> None:
    (tmp_path / "t.csv").write_text(f"path,start,person\na.mp4,{text},{text}\n")
    assert read(tmp_path / "t.csv") == [("a.mp4", None, "")]


def test_columns_that_the_command_does_not_know_keep_their_headings(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text(",Path,My Notes,level_0\n0,a.mp4,nice,0\n")
    table = Table(tmp_path / "t.csv", COLUMNS, ["path"], "--table")
    assert (table.heading_by_column, table.other_headings) == ({"path": "Path"}, ("My Notes",))
    assert [row.cells for row in table] == [{"path": "a.mp4", "My Notes": "nice"}]


def test_a_number_that_can_mean_two_things_is_refused_where_a_comma_separates_thousands(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text('path,start\na.mp4,"1,500"\n')
    with pytest.raises(UserError, match=r"line 2, column start: '1,500' is ambiguous.*thousands"):
        read(tmp_path / "t.csv")
    (tmp_path / "t.csv").write_text("path;start\na.mp4;1,500\n")
    assert read(tmp_path / "t.csv")[0][1] == 1.5


def test_other_files_are_told_from_tables(tmp_path: Path) -> None:
    for data, told in [
        (b"PK\3\4rest", "workbook.*save the sheet as"),
        (b"\xff\xd8\xff\xe0JFIF", "not UTF-8 text"),
    ]:
        (tmp_path / "t").write_bytes(data)
        with pytest.raises(UserError, match=told):
            read(tmp_path / "t")
    with pytest.raises(UserError, match=r"cannot read .*absent: No such file.*with --table"):
        Table(tmp_path / "absent", COLUMNS, ["path"], "--table")


def test_a_table_that_is_held_in_memory_has_a_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "t.csv"
    path.write_text("path\na\nb\nc\n")
    monkeypatch.setattr(tables, "MAX_ROWS", 2)
    with pytest.raises(UserError, match="more than 2 rows"):
        Table(path, COLUMNS, ["path"], "--table", in_memory=True)
    assert len(list(Table(path, COLUMNS, ["path"], "--table"))) == 3
    os.truncate(path, (tables.MAX_MIB + 1) << 20)
    with pytest.raises(UserError, match=r"65 MiB, .* 64 MiB"):
        Table(path, COLUMNS, ["path"], "--table", in_memory=True)


def test_a_secret_in_a_cell_is_not_told(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("path\ns3://key:hunter2@bucket/a.mp4\n")
    with pytest.raises(UserError, match=r"line 2, column path: .* a password") as refused:
        read(tmp_path / "t.csv")
    assert "hunter2" not in str(refused.value)
