"""Where a clip's reference image and voice may come from, and the columns of ``outcomes/`` that say where they are from."""

import hashlib
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, get_args

import pyarrow as pa

if TYPE_CHECKING:  # it is slow to import, and readers of an export do not need it
    from faceloom.curation._pipeline.judged import CuratedSource

Kind = Literal["reference", "voice"]
REFERENCE_KINDS: tuple[Kind, ...] = get_args(Kind)
ReferenceProximity = Literal["another video", "another shot", "the same shot"]
_TYPES = {"sample": pa.string(), "source": pa.string(), "s": pa.float64(), "from": pa.string()}
FIELDS = [pa.field(f"{kind}_{name}", of_type) for kind in REFERENCE_KINDS for name, of_type in _TYPES.items()]


@dataclass(frozen=True)
class ReferenceCandidate:
    """A sample of ``part`` that shows a clip's person."""

    sample: str
    part: int
    source: "CuratedSource"
    place: ReferenceProximity


@dataclass(frozen=True)
class ClipReferenceCandidates:
    """Those of one clip, in the order in which they are tried."""

    images: tuple[ReferenceCandidate, ...] = ()
    voices: tuple[ReferenceCandidate, ...] = ()
    whole_windows: bool = False
    """Whether the measures of a sample hold for all of the ``longer`` span in its ``meta.json``."""


@dataclass(frozen=True)
class ReferenceOrigin:
    """The sample that an image or a voice is from, and its time, counted from the first frame of the source."""

    sample: str
    source: str
    time_s: float
    place: ReferenceProximity


def origins_to_cells(origins: Mapping[Kind, ReferenceOrigin]) -> dict[str, object]:
    """The :data:`FIELDS` of a clip's row."""
    return {
        f"{kind}_{name}": value
        for kind, each in origins.items()
        for name, value in zip(_TYPES, (each.sample, each.source, round(each.time_s, 6), each.place), strict=True)
    }


def replace_origins(details: bytes, origins: Mapping[Kind, ReferenceOrigin]) -> bytes:
    """A clip's JSON file with these ``origins`` alone. Raises ``ValueError`` if it is no JSON."""
    names = {each.name for each in FIELDS}
    known = {name: value for name, value in json.loads(details).items() if name not in names}
    return json.dumps(known | origins_to_cells(origins), ensure_ascii=False).encode()


def has_origins(fragment: pa.Table) -> bool:
    """Whether a fragment of ``outcomes/`` has the :data:`FIELDS`."""
    return FIELDS[0].name in fragment.column_names


def count_reference_origins(rows: pa.Table) -> Counter[tuple[Kind, ReferenceProximity]]:
    """How many of these rows have an image or a voice from each place."""
    kinds = REFERENCE_KINDS if has_origins(rows) else ()
    return Counter((kind, place) for kind in kinds for place in rows[f"{kind}_from"].drop_null().to_pylist())


def describe_reference_origins(places: Counter[tuple[Kind, ReferenceProximity]], clips: int) -> Iterator[str]:
    """What :func:`count_reference_origins` has counted in so many ``clips``, in words."""
    for kind, name in zip(REFERENCE_KINDS, ("reference images", "voices"), strict=True):
        counts = {f"from {place}": places[kind, place] for place in get_args(ReferenceProximity)}
        if some := sum(counts.values()):
            counts["clips have none" if clips - some > 1 else "clip has none"] = clips - some
            yield f"{name}: " + ", ".join(f"{count} {words}" for words, count in counts.items() if count)


def hash_to_index(clip_id: str, purpose: str, below: int) -> int:
    """A number from 0 to ``below - 1`` that looks random, but is the same in every run."""
    return int.from_bytes(hashlib.blake2b(f"{clip_id}:{purpose}".encode(), digest_size=8).digest()) % below
