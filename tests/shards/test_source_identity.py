"""A source is its dataset, its key and its bytes; a name is printed with its dataset only where that is needed."""

import pyarrow as pa
import pytest

from faceloom.shards.format.source_identity import (
    format_sources,
    identify_sources,
    list_possible_keys,
    match_source_name,
)


def make_rows(*sources):
    return pa.Table.from_pylist(
        [dict(zip(("dataset", "source_key", "file_checksum"), source, strict=False)) for source in sources]
    )


@pytest.mark.parametrize(
    ("other", "is_same"),
    [
        (("videos", "1.mp4", "9:aa"), True),
        (("videos", "1.mp4", "9:aa+5:cc"), True),
        (("videos", "1.mp4", None), True),
        (("videos", "1.mp4", "9:bb"), False),
        (("videos", "2.mp4", "9:aa"), False),
        (("talks", "1.mp4", "9:aa"), False),
    ],
)
def test_equal_names_are_one_source_unless_their_videos_differ(other, is_same):
    first, second = identify_sources(make_rows(other, ("videos", "1.mp4", "9:aa"))).to_pylist()
    assert (first == second) == is_same


def test_a_ledger_without_checksums_identifies_sources_by_name():
    first, same, other = identify_sources(make_rows(("a", "1.mp4"), ("a", "1.mp4"), ("a", "2.mp4"))).to_pylist()
    assert first == same != other


def test_only_a_key_that_two_datasets_have_is_printed_with_its_dataset():
    rows = make_rows(("jan", "1.mp4"), ("jan", "2.mp4"), ("jan", "2.mp4"), ("feb", "1.mp4"))
    assert format_sources(rows).to_pylist() == ["jan/1.mp4", "2.mp4", "2.mp4", "feb/1.mp4"]
    assert format_sources(rows.slice(0, 2), among=rows).to_pylist() == ["jan/1.mp4", "2.mp4"]
    assert format_sources(rows.slice(0, 0), among=rows).to_pylist() == []


def test_each_printed_name_finds_its_own_source_again():
    rows = make_rows(("jan", "x/1.mp4"), ("2027/feb", "x/1.mp4"), ("jan", "2.mp4"), ("jan", "jan/2.mp4"))
    for index, name in enumerate(format_sources(rows).to_pylist()):
        assert rows["source_key"][index].as_py() in list_possible_keys([name])
        assert match_source_name(rows, name).to_pylist() == [other == index for other in range(len(rows))]
