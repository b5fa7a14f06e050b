"""Durations are shown in a unit that suits them."""

import pytest

from faceloom.host.messages.numbers import format_duration, format_footage


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.4, "0 s"),
        (59.6, "1 min"),
        (400, "6.7 min"),
        (725, "12 min"),
        (3590, "1 h"),
        (12_000, "3.3 h"),
        (187_200, "52 h"),
        (4_444_444, "1,200 h"),
    ],
)
def test_an_estimate_has_two_digits(seconds, text):
    assert format_duration(seconds) == text


def test_parts_of_a_total_share_its_unit_unless_they_would_vanish():
    assert [format_footage(900, total_s) for total_s in (100, 1000, 20_000)] == ["900.0 s", "15.0 min", "0.25 h"]
    assert format_footage(4, 20_000) == "4.0 s"


def test_footage_without_a_total_gets_its_own_unit():
    assert [format_footage(seconds) for seconds in (100, 900, 4_444_444)] == ["100.0 s", "15.0 min", "1,234.57 h"]
    assert format_footage(900, 0) == "900.0 s"
