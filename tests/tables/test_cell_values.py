"""Numbers, times and paths as people and spreadsheets write them."""

from pathlib import Path

import pytest

from faceloom.tables.cell_values import file_path, local_file, number, seconds, whole
from faceloom.text.cells import guarded, unguarded


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("12", 12),
        ("-1.5", -1.5),
        (".5", 0.5),
        ("1e3", 1000),
        ("1,234.5", 1234.5),
        ("1.234,5", 1234.5),
        ("1,234,567", 1234567),
        ("9,25", 9.25),
        ("0,250", 0.25),
        ("12.375", 12.375),
        ("1.234.567", 1234567),
    ],
)
def test_a_number_that_leaves_no_doubt_is_the_same_wherever_it_stands(text: str, value: float) -> None:
    assert number(text, comma_is_decimal=False) == number(text, comma_is_decimal=True) == value


def test_one_comma_before_three_digits_is_read_only_where_it_is_the_decimal_sign() -> None:
    assert number("1,500", comma_is_decimal=True) == 1.5
    with pytest.raises(ValueError, match="decimal comma or a thousands separator"):
        number("1,500", comma_is_decimal=False)


@pytest.mark.parametrize("text", ["", "nine", "1 2", "1..2", "1,2,3", "0x10", "1e999", "nan", "1_000", "٣x"])
def test_what_is_no_number_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a number"):
        number(text, comma_is_decimal=True)


@pytest.mark.parametrize(
    ("text", "value"),
    [("7", 7), ("007", 7), ("7.0", 7), ("7,00", 7), ("+7", 7), ("1.2E+01", 12), ("1.20e2", 120), ("7e0", 7), ("９", 9)],
)
def test_a_whole_number_may_have_been_saved_as_a_fraction(text: str, value: int) -> None:
    assert whole(text) == value


@pytest.mark.parametrize("text", ["7.5", "-1", "1.000", "1,000", "x", "1.23457E+11", "1E+05", "1.25e1"])
def test_a_whole_number_that_may_have_lost_digits_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"not a whole number|rounded by a spreadsheet"):
        whole(text)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("90", 90),
        ("1:30", 90),
        ("90:00", 5400),
        ("1:00:01.25", 3601.25),
        ("2 s", 2),
        ("2.5 sec", 2.5),
        ("1 days 00:00:01", 86401),
    ],
)
def test_a_time_may_be_a_number_or_a_clock(text: str, value: float) -> None:
    assert seconds(text, comma_is_decimal=False) == value


def test_a_path_is_that_of_the_file_that_exists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("sub/a b.mp4", "back\\slash.mp4", "~odd.mp4", "home/h.mp4"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    written = {
        "sub/a b.mp4": "sub/a b.mp4",
        "sub\\a b.mp4": "sub/a b.mp4",
        "back\\slash.mp4": "back\\slash.mp4",
        "~odd.mp4": "~odd.mp4",
        "~/h.mp4": "home/h.mp4",
        f"file://{tmp_path}/sub/a b.mp4": "sub/a b.mp4",
        f"file://{tmp_path}/sub/a%20b.mp4": "sub/a b.mp4",
        f"{tmp_path}/sub/a b.mp4": "sub/a b.mp4",
        "absent\\x.mp4": "absent/x.mp4",
    }
    assert {text: file_path(text, tmp_path) for text in written} == {
        text: tmp_path / path for text, path in written.items()
    }


def test_a_url_is_a_path_only_where_remote_files_can_be_read(tmp_path: Path) -> None:
    assert str(file_path("s3://bucket/a.mp4", tmp_path)) == "s3://bucket/a.mp4"
    with pytest.raises(ValueError, match="is a URL; download"):
        local_file("s3://bucket/a.mp4", tmp_path)


@pytest.mark.parametrize("text", ["=1+2", "-3", "@x", "+49", "\tx", "'=1", "''-x", "'quoted'", "plain", "", "a=b"])
def test_a_guarded_text_is_no_formula_and_comes_back(text: str) -> None:
    assert unguarded(guarded(text)) == text
    assert guarded(text)[:1] not in {"=", "+", "-", "@", "\t"}
    assert (guarded(text) == text) == (text in {"'quoted'", "plain", "", "a=b"})
