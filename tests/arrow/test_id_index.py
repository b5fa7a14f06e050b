"""The index of ids gives what Arrow's own look-up gives."""

import pyarrow as pa
import pyarrow.compute as pc
from hypothesis import given
from hypothesis import strategies as st

from faceloom.arrow.id_index import IdIndex

IDS = st.lists(st.text("ab她", max_size=3)).map(lambda ids: pa.chunked_array([ids[:2], ids[2:]], pa.string()))


@given(IDS, IDS)
def test_it_finds_the_first_position_of_each_id(known, asked):
    assert IdIndex(known).find(asked).to_pylist() == pc.index_in(asked, known).to_pylist()
