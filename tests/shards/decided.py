"""Makes decisions about a dataset as a review does."""

from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.left_out import read_dropped
from faceloom.shards.decisions.places import choose_anchor_spans, get_face_span, read_sample_spans
from faceloom.shards.side_tables.people import read_people


def decide(root, action, source, t0_s=None, *, sample=None, text=None):
    """About the first sample of ``source`` that begins at ``t0_s`` and is that ``sample``, as far as they are given."""
    rows = (row for row in read_sample_spans(root).to_pylist() if row["source_key"] == source)
    row = next(row for row in rows if t0_s in (None, row["t0_s"]) and sample in (None, row["clip_id"]))
    return saved(
        root, ReviewDecision(action=action, of="clip", places=(get_face_span(row, row["clip_id"]),), text=text)
    )


def decide_person(root, action, person, text=None):
    people = read_people(root)
    face_tracks = people.filter([each == person for each in people["person"].to_pylist()])
    return saved(root, ReviewDecision(action=action, of="person", places=choose_anchor_spans(face_tracks), text=text))


def undo(root, decision):
    return saved(root, ReviewDecision(action="undo", undoes=decision.id))


def saved(root, decision):
    append_decisions(root, [decision])
    return decision


def dropped(root):
    return set(read_dropped(root)["clip_id"].to_pylist())


def dropped_times(root):
    """The source and start of each dropped sample."""
    ids = dropped(root)
    return sorted(
        (row["source_key"], row["t0_s"]) for row in read_sample_spans(root).to_pylist() if row["clip_id"] in ids
    )
