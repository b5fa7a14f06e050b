"""The search for stills reads only its own clips of a block's analysis."""

import hashlib
from unittest.mock import Mock

import numpy as np
import pyarrow as pa
import pytest

from faceloom.curation.analysis.store import stored_rows
from faceloom.shards.side_tables.analysis import AnalysisError, read_record, table_path, write_analysis
from faceloom.storage.location import location

CLIPS = {
    f"{at:016x}": {"census": pa.table({"clip_id": [f"{at:016x}"], "data": [np.random.default_rng(at).bytes(50_000)]})}
    for at in range(40)
}
FIRST, *_, LAST = CLIPS


def read(root, *clips):
    return stored_rows.read_video_analyses(
        root, 0, read_record(root, 0, hashlib.sha256().hexdigest()), ["census"], clips
    )


@pytest.mark.parametrize("remote", [False, True])
def test_the_bytes_of_other_clips_are_not_read(tmp_path, s3, monkeypatch, remote):
    write_analysis(tmp_path, 0, CLIPS.values(), b"")
    root = location(s3.put_folder(tmp_path, "dataset")) if remote else tmp_path
    monkeypatch.setattr(stored_rows, "_TAIL_BYTES", 1000)  # less than the footer
    monkeypatch.setattr(stored_rows, "read_table", None)
    monkeypatch.setattr(stored_rows, "read_range", ranges := Mock(wraps=stored_rows.read_range))
    assert read(root, FIRST, LAST, "gone") == {FIRST: CLIPS[FIRST], LAST: CLIPS[LAST], "gone": {}}
    assert sum(call.args[2] for call in ranges.call_args_list) < 120_000


@pytest.mark.parametrize(("at", "clips"), [(4, [FIRST]), (-8, [FIRST]), (9000, [*CLIPS][:5])])
def test_damage_is_named(tmp_path, at, clips):
    write_analysis(tmp_path, 0, CLIPS.values(), b"")
    data = bytearray((path := table_path(tmp_path, "census", 0)).read_bytes())
    data[at : at + 4] = b"\xff" * 4
    path.write_bytes(data)
    with pytest.raises(AnalysisError, match="sha256 differs"):
        read(tmp_path, *clips)
