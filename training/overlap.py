"""Whether held-out data shows people whom the model is trained on."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host._plural import counted
from faceloom.shards._format.signatures import gathered
from faceloom.shards._matching.copies import find_links
from faceloom.shards._matching.people import alike
from faceloom.shards.relations import MIN_SIMILARITY, codes_of, kept_clips


def overlap_note(data: Sequence[Path], held_out: Path) -> str | None:
    """A note if the kept clips of ``held_out`` share people, sources or footage with the datasets ``data``; else None."""
    roots = [held_out, *data]
    ledgers = [kept_clips(root) for root in roots]
    held, training = ledgers[0], pa.concat_tables(ledgers[1:])
    known = (pc.is_in(pc.unique(held[name]).drop_null(), pc.unique(training[name])) for name in ("person", "source"))
    people, sources = (pc.sum(each).as_py() or 0 for each in known)
    with gathered(roots, [ledger["clip_id"].combine_chunks() for ledger in ledgers]) as (signatures, order):
        ours = order < len(held)
        source = codes_of(pa.concat_tables(ledgers)["source"])[order]
        copies = {link.a if ours[link.a] else link.b for link in find_links(signatures, source, ours)}
        faces = sum(
            np.count_nonzero(alike(persons[ours[clips]], persons[~ours[clips]], MIN_SIMILARITY))
            for clips, persons in signatures.persons.values()
        )
    counts = (
        (people, "person", "people"),
        (sources, "source", "sources"),
        (len(copies), "copied clip", "copied clips"),
        (faces, "clip of a similar face", "clips of similar faces"),
    )
    shared = [counted(int(count), one, several) for count, one, several in counts if count]
    if not shared:
        return None
    listed = " and ".join([*filter(None, [", ".join(shared[:-1])]), shared[-1]])
    return (
        f"note: {held_out} shares {listed} with the training data, so its losses and videos do not tell how the model does "
        "on new faces; split the data with `faceloom shards repack --hold-out-people`"
    )
