"""Which files belong together, and what is said when none do."""

from pathlib import Path

import pytest

from faceloom.errors import UserError
from faceloom.evaluation.pairs import Pair, from_folders, from_table


@pytest.fixture
def folders(tmp_path: Path) -> tuple[Path, Path, Path]:
    made = tmp_path / "results", tmp_path / "references", tmp_path / "driving"
    for folder in made:
        folder.mkdir()
    for name in ("results/a.mp4", "results/b.mov", "results/notes.txt", "references/a.JPG", "driving/a.webm"):
        (tmp_path / name).touch()
    return made


def test_files_are_matched_by_name_and_what_is_missing_is_left_out(folders: tuple[Path, Path, Path]):
    results, references, driving = folders
    assert from_folders(*folders, None) == [
        Pair("a", results / "a.mp4", references / "a.JPG", driving / "a.webm", None),
        Pair("b", results / "b.mov", None, None, None),
    ]


def test_folders_of_other_names_are_refused(folders: tuple[Path, Path, Path], tmp_path: Path):
    results, references, driving = folders
    with pytest.raises(UserError, match=r"--results: .*references contains no video"):
        from_folders(references, references, driving, None)
    (references / "a.JPG").rename(references / "c.jpg")
    (driving / "a.webm").unlink()
    with pytest.raises(UserError, match="the same name"):
        from_folders(results, references, driving, None)
    with pytest.raises(UserError, match="--driving: cannot list"):
        from_folders(results, references, tmp_path / "nowhere", None)
    (results / "a.mov").touch()
    with pytest.raises(UserError, match=r"a\.mov and a\.mp4 have the same name"):
        from_folders(results, references, driving, None)


def test_a_table_says_what_belongs_together(tmp_path: Path):
    table = tmp_path / "pairs.csv"
    table.write_text("\ufeffname,result,reference,driving,truth\none,r/1.mp4,p.png,/d.mp4,\ntwo,r/2.mp4,,d.mp4,t.mp4\n")
    assert from_table(table) == [
        Pair("one", tmp_path / "r/1.mp4", tmp_path / "p.png", Path("/d.mp4"), None),
        Pair("two", tmp_path / "r/2.mp4", None, tmp_path / "d.mp4", tmp_path / "t.mp4"),
    ]


def test_spaces_other_names_of_columns_and_the_home_folder_are_read_as_meant(tmp_path: Path, monkeypatch):
    monkeypatch.setenv("HOME", "/home/ann")
    table = tmp_path / "pairs.csv"
    table.write_text("name;result;portrait;driving;ground_truth;notes\na; r/a.mp4;~/a.png;;t.mp4;nice\n")
    notes: list[str] = []
    assert from_table(table, notes.append) == [
        Pair("a", tmp_path / "r/a.mp4", Path("/home/ann/a.png"), None, tmp_path / "t.mp4")
    ]
    assert notes == [f"{table}: ignored columns: notes"]


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("name,result\na,a.mp4\n", "no header with name, result, reference, driving .*'name,result'"),
        ("name,result,reference,driving\n", "has no row"),
        ("name,result,reference,driving\na,,x.png,y.mp4\n", "line 2, column result is empty"),
        (
            "name,result,reference,driving\na,1.mp4,,\na,2.mp4,,\n",
            "line 3, column name: 'a' is also the name of an earlier row",
        ),
        ("name,result,reference,driving\na,a.mp4,a, b.png,d.mp4\n", "line 2: the row has 5 cells.*put quotes around"),
        ("name,result,reference,driving,trth\na,a.mp4,b.png,d.mp4,t.mp4\n", "column 'trth' .*looks like 'truth'"),
    ],
)
def test_a_table_that_says_too_little_is_refused(tmp_path: Path, text: str, complaint: str):
    table = tmp_path / "pairs.csv"
    table.write_text(text)
    with pytest.raises(UserError, match=complaint):
        from_table(table)
    with pytest.raises(UserError, match=r"cannot read .*none.csv: No such file or directory; pass another table"):
        from_table(tmp_path / "none.csv")
    table.write_bytes(b"\xff\xfe")
    with pytest.raises(UserError, match="no header with name"):
        from_table(table)


def test_inputs_without_a_result_count_and_one_file_serves_all(folders: tuple[Path, Path, Path]):
    results, references, driving = folders
    portrait, video = references / "c.png", driving / "c.mp4"
    for path in (portrait, video, driving / "spare.mp4"):
        path.touch()
    assert from_folders(*folders, None)[2:] == [Pair("c", results / "c.mp4", portrait, video, None)]
    assert [pair.name for pair in from_folders(results / "a.mp4", references, driving, None)] == ["a"]
    assert [pair.driving for pair in from_folders(results, references, video, None)] == [video] * 3
    assert from_folders(results / "b.mov", portrait, video, video) == [
        Pair("b", results / "b.mov", portrait, video, video)
    ]
