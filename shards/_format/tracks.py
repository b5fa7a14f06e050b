"""Keeps the ledger true when some samples of a clip go and others stay."""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

TAKEN_DOWN_RULE, TO_RECOMPUTE_RULE = "taken_down", "to_recompute"
"""Why a stretch that once had a sample is ``unused``."""

Stretches = list[dict[str, Any]]
Span = Mapping[str, Any]
"""A stretch or a whole lane: it has ``lane``, ``t0_s`` and ``t1_s``."""


def get_track_ids(rows: pa.Table) -> pa.Array:
    """For each row of a ledger, the id that it shares with the rows of the same face: its track's, or else its clip's."""
    names = [name for name in ("track", "of_clip", "clip_id") if name in rows.column_names]
    return pc.coalesce(*(rows[name].cast(pa.string()) for name in names)).combine_chunks()


def is_span_covered(span: Span, others: Iterable[Span]) -> bool:
    """Whether one of ``others`` has the lane and the middle of ``span``. All are of one clip."""
    middle_s = (span["t0_s"] + span["t1_s"]) / 2
    return any(each["lane"] == span["lane"] and each["t0_s"] <= middle_s < each["t1_s"] for each in others)


def prepare_track_removal(
    fragment: pa.Table, gone: pa.Array, lanes: Mapping[str, Iterable[Span]]
) -> tuple[pa.Table, dict[str, str]]:
    """A fragment of the ledger, prepared for losing the rows ``gone`` and, by the id of their clip, further ``lanes``.

    Their stretches keep only their time. If a clip's own row goes, the first that stays takes its place; the second result
    has the id of each such heir, by that of its clip.
    """
    if "stretches" not in fragment.column_names:
        return fragment, {}
    lost = set(gone.to_pylist())
    ids, of_clip, stretches = (fragment[name].to_pylist() for name in ("clip_id", "of_clip", "stretches"))
    own = {clip: at for at, clip in enumerate(ids) if stretches[at] is not None}
    for clip, at in own.items():
        stretches[at] = list(_blanked(stretches[at], lost, lanes.get(clip, ())))
    heirs: dict[str, str] = {}
    for at, clip in enumerate(of_clip):
        if clip in lost and clip in own and ids[at] not in lost:
            if clip in heirs:
                of_clip[at] = heirs[clip]
            else:
                heirs[clip], of_clip[at], stretches[at] = ids[at], None, stretches[own[clip]]
    windows = [0 if clip is None else at for clip, at in zip(of_clip, fragment["window"].to_pylist(), strict=True)]
    for name, values in (("of_clip", of_clip), ("window", windows), ("stretches", stretches)):
        fragment = _with(fragment, name, values)
    return fragment, heirs


def _blanked(stretches: Stretches, lost: set[str], lanes: Iterable[Span]) -> Iterator[dict[str, Any]]:
    # The stretches of a track follow one another, with one lane and one face.
    for _, run in itertools.groupby(stretches, lambda each: (each["lane"], each["face"])):
        track = list(run)
        concerned = any(each["sample"] in lost for each in track)
        for each in track:
            if each["sample"] in lost or (each["sample"] is None and (concerned or is_span_covered(each, lanes))):
                when = {name: each[name] for name in ("lane", "t0_s", "t1_s")}
                yield dict.fromkeys(each) | when | {"outcome": "unused", "rule": TAKEN_DOWN_RULE}
            else:
                yield each


def update_stretch_outcomes(ledger: pa.Table) -> pa.Table:
    """A ledger that was decided again, with the new outcome of each sample in its stretch."""
    if "stretches" not in ledger.column_names or ledger["stretches"].null_count == len(ledger):
        return ledger
    rows = ledger.select(["clip_id", "outcome", "rule", "value", "threshold"])
    rows = rows.filter(
        pc.and_(pc.is_valid(ledger["track"]), pc.is_in(rows["outcome"], pa.array(["rejected", "unknown"])))
    )
    unused = {"outcome": "unused", "rule": TO_RECOMPUTE_RULE, "value": None, "threshold": None}
    now: Mapping[str, dict[str, Any]] = {
        row.pop("clip_id"): row if row["outcome"] == "rejected" else unused for row in rows.to_pylist()
    }
    return _mapped(ledger, lambda stretches: [each | now.get(each["sample"], {}) for each in stretches])


def clear_stretches(rows: pa.Table) -> pa.Table:
    """Rows that are taken out of their ledger. Their stretches would name samples that do not come along."""
    return _with(rows, "stretches", [None] * len(rows)) if "stretches" in rows.column_names else rows


def _mapped(ledger: pa.Table, change: Callable[[Stretches], Stretches]) -> pa.Table:
    field = ledger.schema.field("stretches")
    chunks = [
        pa.array([each and change(each) for each in chunk.to_pylist()], field.type)
        for chunk in ledger[field.name].chunks
    ]
    return ledger.set_column(ledger.schema.get_field_index(field.name), field, pa.chunked_array(chunks, field.type))


def _with(table: pa.Table, name: str, values: list[Any]) -> pa.Table:
    field = table.schema.field(name)
    return table.set_column(table.schema.get_field_index(name), field, pa.array(values, field.type))
