"""Made-up clips with stretches, as a worker records them when it tries every second."""

from dataclasses import replace

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Kept, Rejected

FACES = {None: None, 0: (0.1, 0.2, 0.3, 0.6), 1: (0.6, 0.2, 0.8, 0.6), 2: (0.4, 0.2, 0.5, 0.4)}


def show(clip, *told):
    """The rows of ``clip``, given as face track, start, end, and "kept" or a rule."""
    stretches, rows = [], []
    for face_track, t0_s, t1_s, what in told:
        when, face = (face_track, float(t0_s), float(t1_s)), FACES[face_track]
        if what == "kept":
            own = replace(clip, t0_s=when[1], t1_s=when[2], box=face) if rows else clip
            of_clip = clip.clip_id if rows else None
            rows.append(Decision(own, Kept(), of_clip=of_clip, window=len(rows), lane=face_track))
            stretches.append(Stretch(*when, "kept", sample=own.clip_id, face=face))
        elif what in ("leftover", "limit", "taken_down"):
            stretches.append(Stretch(*when, "unused", what, face=face))
        else:
            stretches.append(Stretch(*when, "rejected", what, 61.0, 45.0, face=face))
    rows = rows or [Decision(clip, Rejected(told[0][3], 61.0, 45.0))]
    return [replace(rows[0], stretches=stretches), *rows[1:]]
