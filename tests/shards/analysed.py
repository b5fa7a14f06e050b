"""Gives a synthetic dataset a stored analysis."""

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards.side_tables.analysis import write_analysis


def tables_of(clip_id):
    points = np.random.default_rng(list(clip_id.encode())).random((2, 30), np.float32).tolist()
    census = pa.table({"clip_id": [clip_id] * 2, "points": pa.array(points, pa.list_(pa.float32()))})
    return {"census": census.replace_schema_metadata({"revision": "1"}), "tracks": pa.table({"clip_id": [clip_id]})}


def add_analysis(root):
    """Two tables with rows for each clip of the manifest."""
    for block, path in enumerate(sorted((root / "ledger").glob("part-*"))):
        clips = [row["clip_id"] for row in pq.read_table(path).to_pylist() if row["of_clip"] is None]
        write_analysis(root, block, map(tables_of, clips), path.read_bytes())
    return root


def analysed_clips(root):
    """The clips in any table, whether a record lists it or not."""
    paths = (root / "analysis").glob("*/*.parquet")
    return {clip for path in paths for clip in pq.read_table(path)["clip_id"].to_pylist()}
