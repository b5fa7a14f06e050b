"""Where a takedown could not look, so that what it removes may still be there, or may come back."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._takedown.contents import find_aliased_rows
from faceloom._takedown.rows import mask_equal, mask_kept, qualify_names
from faceloom.host._plural import pluralize
from faceloom.managing.relations import clip_of
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE, get_track_ids
from faceloom.shards._side_tables.receipts import KeptOut, key_of
from faceloom.shards._side_tables.sources import read_sources

_NAMED = 10
_UNFINISHED, _PHOTOS = (key_of("footage", name) for name in ("unfinished", "photos"))
_WITHOUT_FACES = ("duplicate", "audio_only", "no_face", "photo", TAKEN_DOWN_RULE)
"""If a clip with one of these rules has no lane, there is nobody to find in it."""
_LOOK = "look for them with `faceloom people`"


@dataclass(frozen=True)
class SearchGap:
    """A ``warning`` about some ``sources``. By its ``keys``, a receipt remembers it."""

    warning: str
    keys: frozenset[str] = frozenset()
    sources: tuple[str, ...] = ()


def find_search_gaps(root: Path, staying: pa.Table, people: pa.Table, *, finished: bool) -> Iterator[SearchGap]:
    """Where no face was compared with the person's. ``staying`` are rows of the ledger; ``people`` has all lanes."""
    if not finished:
        yield SearchGap(
            "the run is not finished, and nothing recognises the person in the footage that it has left; finish it first, or "
            "look for them afterwards with `faceloom people`",
            frozenset([_UNFINISHED]),
        )
    samples = staying.filter(mask_kept(staying))
    if len(unknown := samples.filter(pc.invert(pc.is_in(get_track_ids(samples), people["track"].combine_chunks())))):
        tracks = pluralize(len(get_track_ids(unknown).unique()), "track")
        warning = f"the person was not searched for in {tracks} without an embedding, in {{}}"
        yield _describe(f"{warning}; --source NAME --plan lists the tracks of a source", unknown, "track")
    if len(failed := staying.filter(mask_equal(staying["outcome"], "failed") & ~staying["replaced"].to_numpy())):
        remedy = "fix that and build with --retry-failed first, or add --source NAME"
        yield _describe(f"the person was not searched for in the failed clips of {{}}; {remedy}", failed, "source")
    rejected = staying.filter(mask_equal(staying["outcome"], "rejected") & ~staying["replaced"].to_numpy())
    is_seen = pc.or_(
        pc.is_in(clip_of(rejected), people["clip_id"]), pc.is_in(rejected["rule"], pa.array(_WITHOUT_FACES))
    )
    if len(unseen := rejected.filter(~is_seen.to_numpy() | mask_equal(rejected["rule"], "damaged"))):
        warning = "the person was not searched for in clips of {} that were rejected before any face was compared"
        yield _describe(warning, unseen, "source")
    for row in read_sources(root).filter(pc.field("unread_photos").is_valid()).to_pylist():
        photos = f"{pluralize(row['size'], 'photo')} in {row['unread_photos']}"
        yield SearchGap(
            f"the person was not searched for in {photos}; build with --stills N first", frozenset([_PHOTOS])
        )


def recall_search_gaps(staying: pa.Table, earlier: KeptOut) -> Iterator[SearchGap]:
    """The gaps with these ``earlier`` keys, unless their footage has gone since."""
    for kind in filter(earlier.knows, ("track", "source")):
        if len(rows := staying.filter(earlier.among(kind, _name_rows(staying, kind)))):
            yield _describe(f"{{}} could not be searched when the person was taken down; {_LOOK}", rows, kind)
    if keys := earlier.keys & {_UNFINISHED, _PHOTOS}:
        yield SearchGap(f"some footage or photos had not been read when the person was taken down; {_LOOK}", keys)


def find_alias_gaps(staying: pa.Table, now: KeptOut, ever: KeptOut) -> Iterator[SearchGap]:
    """The sources whose video loses a part ``now`` in another dataset, and nothing ``ever`` under its name here."""
    if now.knows("partial") and len(
        rows := find_aliased_rows(find_aliased_rows(staying.filter(mask_kept(staying)), now), ever)
    ):
        remedy = "name the person, track or source as this dataset knows it"
        yield _describe(f"a part of {{}} was taken down under another name; {remedy}", rows, "alias")


def _describe(warning: str, rows: pa.Table, kind: str) -> SearchGap:
    """``warning`` has a place for the sources of ``rows``."""
    sources = rows["source_key"].unique().to_pylist()
    more = f" and {pluralize(len(sources) - _NAMED, 'other source')}, which --json lists" if sources[_NAMED:] else ""
    keys = frozenset(key_of(kind, name) for name in _name_rows(rows, kind).unique().to_pylist())
    return SearchGap(warning.format(", ".join(sources[:_NAMED]) + more), keys, tuple(sources))


def _name_rows(rows: pa.Table, kind: str) -> pa.Array | pa.ChunkedArray:
    return get_track_ids(rows) if kind == "track" else qualify_names(rows, "source_key")
