"""Reading a measure block by block."""

from unittest.mock import patch

import pyarrow as pa

from faceloom.shards.contents.measure_rows import read_measure_rows
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.measures import MeasureColumn, MeasureRecord, write_blocks
from tests.curation.ledgers import decided, write_whole_dataset


def test_the_records_are_loaded_once_and_again_when_they_change(tmp_path):
    rows = [decided(number) for number in range(3)]
    base, ids = write_whole_dataset(tmp_path, [[row] for row in rows]), [row.clip.clip_id for row in rows]
    record = MeasureRecord(name="mine", columns=(MeasureColumn(name="score", kind="number"),), base=base.checksum)
    assert read_measure_rows(tmp_path, 0, "mine", ["score"]) == []
    for scores in ([1.0, 2.0, 3.0], [1.0, 2.0, 4.0]):
        write_blocks(
            tmp_path, base, record, pa.table({"clip_id": ids, "score": scores}), [pa.array([each]) for each in ids]
        )
        with patch.object(DatasetRecord, "load", wraps=DatasetRecord.load) as load:
            assert [read_measure_rows(tmp_path, block, "mine", ["score"])[0]["score"] for block in range(3)] == scores
        assert load.call_count == 1
