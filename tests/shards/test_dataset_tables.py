"""The readers of side tables tell an absent table from a lost or a damaged one."""

import pytest

from faceloom.errors import UserError
from faceloom.shards.decisions.stills import read_stills
from faceloom.shards.format.inventory import Inventory, LostFile, write_inventory
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.worse_copies import read_copies


@pytest.mark.parametrize(
    ("read", "file", "remedy"),
    [
        (read_copies, "copies.parquet", "run: faceloom copies"),
        (read_people, "people.parquet", "run: faceloom people"),
        (read_stills, "stills.parquet", "run `build` again with the same --stills"),
    ],
)
def test_an_absent_table_is_empty_and_a_lost_or_damaged_one_names_its_remedy(tmp_path, read, file, remedy):
    assert len(read(tmp_path)) == 0

    write_inventory(tmp_path, Inventory(frozenset([file])))
    with pytest.raises(LostFile, match=f"{file} is missing; .*{remedy}"):
        read(tmp_path)

    (tmp_path / file).write_bytes(b"not Parquet")
    with pytest.raises(UserError, match=f"{file} cannot be read .*; delete it, and {remedy}"):
        read(tmp_path)
