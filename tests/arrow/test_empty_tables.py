import pytest

from faceloom.arrow.empty_tables import make_empty_table
from faceloom.shards.decisions import stills
from faceloom.shards.side_tables import captions, people, sides, worse_copies


@pytest.mark.parametrize("module", [captions, people, sides, stills, worse_copies])
def test_the_table_is_the_one_that_pyarrow_makes(module):
    schema = module.SCHEMA.with_metadata({"base": "1"})
    table = make_empty_table(schema)
    table.validate(full=True)
    assert table.equals(schema.empty_table(), check_metadata=True)
    assert [column.num_chunks for column in table.columns] == [1] * len(schema)
