"""Fragments of earlier releases are read in today's form."""

import pyarrow as pa
import pytest

from faceloom.exports.outcomes import SCHEMA, find_clips, open_fragments, store_fragment, with_drivers

ROWS = [
    ("exported", None, None, None),
    ("failed", "probe", "it broke", "probe"),
    ("left out", "set aside", "was dropped in review", "set aside"),
    ("left out", None, "was dropped in review", "dropped"),
    ("left out", None, "is a copy of a.mp4, which was dropped in review", "dropped"),
    ("left out", None, "is a copy of a.mp4", "unwanted"),
    ("left out", None, "has lost its reference image or voice, until the export is run again", "waiting"),
    ("left out", None, "is too short", "unfit"),
]
"""The outcome, stage and message as they were stored, and the stage that they stand for."""


@pytest.mark.parametrize("columns", [None, ["clip_id", "stage"], ["stage", "message", "voice_sample"]])
def test_a_state_that_is_only_in_the_message_is_read_as_the_stage(tmp_path, columns):
    rows = [
        {"clip_id": str(number), "source_key": "a.mp4", "outcome": outcome, "stage": stage, "message": message}
        for number, (outcome, stage, message, _) in enumerate(ROWS)
    ]
    (tmp_path / "outcomes").mkdir()
    store_fragment(tmp_path, 0, with_drivers(pa.Table.from_pylist(rows, SCHEMA), {"0": "driver.mp4"}))

    fragment = open_fragments(tmp_path, columns)(0)

    assert fragment["stage"].to_pylist() == [stage for *_, stage in ROWS]
    assert set(fragment.column_names) == set(SCHEMA.names).intersection(columns or SCHEMA.names)
    assert b"driver.mp4" in fragment.schema.metadata[b"drivers"]
    assert list(find_clips(tmp_path, stage="waiting")) == ["6"]
