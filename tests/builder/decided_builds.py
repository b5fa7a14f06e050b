"""Make a build of two people, and drop samples from a build."""

import pyarrow as pa

from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, append_decisions
from faceloom.shards.side_tables.analysis import write_analysis
from tests.shards.casts import Role, cast, scene


def drop(dataset, clip, **times):
    place = FaceSpan(dataset=clip.dataset, source=clip.source_key, sample=clip.clip_id, **times)
    append_decisions(dataset, [ReviewDecision(action="drop", of="clip", places=(place,))])


def build(root, *names, start_s=0):
    """Anna and Bo side by side in each video. Videos whose names end alike have the same bytes."""
    roles = Role("anna", start_s, samples=3), Role("bo", start_s, lane=1)
    scenes = [scene(name, *roles) for name in names]
    cast(root, *scenes)
    for block, (name, (rows, _)) in enumerate(zip(names, scenes, strict=True)):
        blocks = pa.table({"clip_id": [rows[0].clip.clip_id], "source": [name[-1]]})
        write_analysis(root, block, [{"parts": blocks}], ledger_path(root, block).read_bytes())
    return root
