"""Store an analysis and read it back, and collect the results that must not change by that."""

from faceloom.shards.dataset import ledger_path
from faceloom.shards.side_tables.analysis import BlockAnalysis, write_analysis


def stored(pipeline, clip, root):
    """The analysis of ``pipeline`` after its way through the files."""
    ledger_path(root, 0).parent.mkdir(parents=True)
    ledger_path(root, 0).write_bytes(b"a fragment")
    write_analysis(root, 0, [pipeline.get_analysis_tables()], b"a fragment")
    return BlockAnalysis(root, 0).read_clip_tables(clip.clip_id)


def told(selection):
    """All that reaches the ledger, the signatures and the samples."""
    chosen = [
        (
            *(
                each.clip,
                each.track,
                each.window.start,
                each.window.stop,
                each.window.crop,
                each.window.neighbour_heads,
            ),
            *(each.window.statistics, each.window.texts, each.window.record.points.tobytes()),
            each.signature and (each.signature.faces.tobytes(), each.signature.motion.tobytes()),
        )
        for each in selection.chosen
    ]
    return selection.statistics, selection.rejected, selection.stretches, chosen
