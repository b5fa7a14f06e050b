from pathlib import Path

import pytest

from faceloom.animation.batch.pairs import read_pairs, refuse_absent
from faceloom.errors import UserError


def table(tmp_path: Path, text: str) -> Path:
    path = tmp_path / "pairs.csv"
    path.write_bytes(text.encode())
    return path


def test_paths_are_those_below_the_tables_folder_and_names_are_made_of_both(tmp_path):
    rows = read_pairs(table(tmp_path, "portrait,driving\nfaces/ann.png,talk.mp4\n/abs/bob smith.jpg,talk.mp4\n"), 5)
    assert [(row.name, row.portrait, row.driving, row.seed) for row in rows] == [
        ("ann_talk", tmp_path / "faces/ann.png", tmp_path / "talk.mp4", 5),
        ("bob-smith_talk", Path("/abs/bob smith.jpg"), tmp_path / "talk.mp4", 5),
    ]
    assert rows[0].pair(Path("/out")).out == Path("/out/ann_talk.mp4")


def test_name_and_seed_may_be_given_row_by_row_in_any_order_of_columns(tmp_path):
    text = '\ufeffseed, driving ,name,portrait\r\n7,t.mp4,first,"a, b.png"\r\n,t.mp4,second,c.png\r\n'
    rows = read_pairs(table(tmp_path, text), 0)
    assert [(row.name, row.seed, row.portrait.name) for row in rows] == [
        ("first", 7, "a, b.png"),
        ("second", 0, "c.png"),
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no header with portrait, driving"),
        ("portrait,driving\n", "has no pairs"),
        ("portrait,video\na,b\n", "has no header with portrait, driving .*'portrait,video'.* optionally name, seed"),
        ("portrait,driving,naem\na,b,c\n", "column 'naem' is not recognised, but looks like 'name'"),
        ("portrait,driving\na.png\n", "line 2: the row has 1 cells, and the header has 2"),
        (
            "portrait,driving,name,seed\na, b.png,t.mp4\n",
            "line 2: the row has 3 cells, and the header has 4; put quotes",
        ),
        ("portrait,driving,\na.png,t, u.mp4\n", "line 2: the row has 3 cells, and the header has 2; put quotes"),
        ("portrait,driving\na, b.png,t.mp4\n", "line 2: the row has 3 cells, and the header has 2; put quotes around"),
        ("portrait,driving\n,t.mp4\n", "line 2, column portrait is empty"),
        ("portrait,driving\nC:\\a.png,t.mp4\n", "line 2, column portrait: .* is a Windows path"),
        ("portrait,driving\na.png,s3://b/t.mp4\n", "line 2, column driving: .* is a URL; download"),
        ("portrait,driving,name\na,b,../x\n", "line 2, column name: '../x' cannot be used as a file name"),
        ("portrait,driving,name\na,b,.x\n", "line 2, column name: '.x' cannot be used as a file name"),
        ("portrait,driving,name\na,b,x\nc,d,X\n", "line 3, column name: 'X' is already used in line 2"),
        (
            "portrait,driving\na.png,t.mp4\na.png,t.mp4\n",
            "line 3: the same pair with the same seed is already in line 2",
        ),
        ("portrait,driving,seed\na,b,-1\n", "line 2, column seed: '-1' is not a whole number"),
        ("portrait,driving,seed\na,b,1.23457E+11\n", "line 2, column seed: .* rounded by a spreadsheet"),
        ("portrait,driving,seed\na,b,9223372036854775808\n", "line 2, column seed: .* from 0 to 9223372036854775807"),
        ('portrait,driving\n"a,b\n', "line 2: a quote is not closed"),
    ],
)
def test_what_is_wrong_with_a_table_is_told_with_its_line(tmp_path, text, message):
    with pytest.raises(UserError, match=message):
        read_pairs(table(tmp_path, text), 0)


def test_a_table_that_is_not_there_is_named(tmp_path):
    with pytest.raises(UserError, match=r"absent.csv: No such file.*--batch"):
        read_pairs(tmp_path / "absent.csv", 0)


def names(tmp_path: Path, *rows: str) -> list[str]:
    return [row.name for row in read_pairs(table(tmp_path, "\n".join(["portrait,driving,seed,name", *rows])), 0)]


def test_names_that_were_distinct_in_ascii_stay_as_they_were(tmp_path):
    assert names(tmp_path, "Zoë.jpg,talk (1).mp4,,", "b.jpg,talk.mp4,7.0,") == ["Zo-_talk-1-", "b_talk"]


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        (["张伟.jpg,talk.mp4,,", "李娜.jpg,talk.mp4,,"], ["张伟_talk", "李娜_talk"]),
        (["Müller.jpg,talk.mp4,,", "Möller.jpg,talk.mp4,,"], ["Müller_talk", "Möller_talk"]),
        (["हिन्दी.jpg,t.mp4,,", "हन्द.jpg,t.mp4,,"], ["हिन्दी_t", "हन्द_t"]),
        (["p/anna/front.jpg,t.mp4,,", "p/bea/front.jpg,t.mp4,,"], ["anna-front_t", "bea-front_t"]),
        (["a.jpg,t.mp4,1,", "a.jpg,t.mp4,2,"], ["a_t_seed1", "a_t_seed2"]),
        (["A.png,t.mp4,,", "a.jpg,t.mp4,,"], ["A-png_t", "a-jpg_t"]),
        (["a.jpg,x/t.mp4,,", "a.jpg,y/t.mp4,,"], ["a_x-t", "a_y-t"]),
        (["a b.jpg,t.mp4,,", "a+b.jpg,t.mp4,,"], ["a-b-jpg_t", "a-b-jpg_t-2"]),
        (["a.jpg,t.mp4,,", "b.jpg,t.mp4,,a_t"], ["a_t-2", "a_t"]),
        (["a.jpg,t.mp4,,张伟 1"], ["张伟 1"]),
    ],
)
def test_names_that_would_be_equal_are_told_apart(tmp_path, rows, expected):
    assert names(tmp_path, *rows) == expected


def test_a_long_name_is_shortened_and_stays_its_own(tmp_path):
    found = names(tmp_path, f"{'伟' * 80}甲.jpg,t.mp4,,", f"{'伟' * 80}乙.jpg,t.mp4,,")
    assert len(set(found)) == 2
    assert all(len(name.encode()) <= 200 and name.startswith("伟" * 60) for name in found)


def test_columns_that_are_not_used_are_told(tmp_path):
    notes = []
    read_pairs(table(tmp_path, ",portrait,driving,remarks\n0,a.jpg,t.mp4,nice\n"), 0, notes.append)
    assert notes == [f"{tmp_path}/pairs.csv: these columns are ignored: remarks"]


def test_a_table_of_which_no_pair_exists_is_refused(tmp_path):
    path = table(tmp_path, "portrait,driving\na.png,t.mp4\nb.png,t.mp4\n")
    rows = read_pairs(path, 0)
    (tmp_path / "a.png").touch()
    with pytest.raises(UserError, match=r"every pair has a missing file, such as .*/t\.mp4"):
        refuse_absent(rows, path)
    (tmp_path / "t.mp4").touch()
    refuse_absent(rows, path)
