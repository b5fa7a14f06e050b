"""The types that say where a clip's reference image and voice may come from, and where they did come from.

A *candidate* is a sample that may provide a reference, and an *origin* is the one that did. Origins are stored in the
clips' rows in ``outcomes/``.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, get_args

import pyarrow as pa

if TYPE_CHECKING:  # It is slow to import, and readers of an export do not need it.
    from faceloom.curation.pipeline.curated_source import CuratedSource

Kind = Literal["reference", "voice"]
"""The kind of a reference: ``reference`` is the image, and ``voice`` is the audio."""
REFERENCE_KINDS: tuple[Kind, ...] = get_args(Kind)
ReferenceProximity = Literal["another video", "another shot", "the same shot"]
"""Where a reference comes from, relative to its clip."""
_COLUMN_TYPES = {"sample": pa.string(), "source": pa.string(), "s": pa.float64(), "from": pa.string()}
"""The suffix and the type of each column that stores an origin."""
FIELDS = [
    pa.field(f"{kind}_{name}", column_type) for kind in REFERENCE_KINDS for name, column_type in _COLUMN_TYPES.items()
]
"""The columns of ``outcomes/`` that store the origins, such as ``reference_sample`` and ``voice_from``."""


@dataclass(frozen=True)
class ReferenceCandidate:
    """A sample that shows the same person as a clip, and may provide a reference for it.

    Attributes:
        sample: The sample's id.
        block: The block of the dataset that holds the sample.
        proximity: Where the sample is, relative to the clip.
    """

    sample: str
    block: int
    source: "CuratedSource"
    proximity: ReferenceProximity


@dataclass(frozen=True)
class ClipReferenceCandidates:
    """The candidates for one clip's reference image and voice, in the order in which they are tried."""

    images: tuple[ReferenceCandidate, ...] = ()
    voices: tuple[ReferenceCandidate, ...] = ()
    whole_windows: bool = False
    """Whether a sample's measurements also hold for the ``longer`` span in its ``meta.json``, so that a voice may use
    all of that span.
    """


@dataclass(frozen=True)
class ReferenceOrigin:
    """The place from which a reference image or a voice was taken.

    Attributes:
        sample: The sample's id.
        source: The ``source_key`` of the sample's video.
        time_s: The time of the image, or of the start of the voice, counted from the source's first frame.
        proximity: Where that is, relative to the clip.
    """

    sample: str
    source: str
    time_s: float
    proximity: ReferenceProximity


def origins_to_cells(origins: Mapping[Kind, ReferenceOrigin]) -> dict[str, object]:
    """Return the values of the :data:`FIELDS` for these origins, keyed by column."""
    return {
        f"{kind}_{name}": value
        for kind, origin in origins.items()
        for name, value in zip(
            _COLUMN_TYPES, (origin.sample, origin.source, round(origin.time_s, 6), origin.proximity), strict=True
        )
    }


def replace_origins(details: bytes, origins: Mapping[Kind, ReferenceOrigin]) -> bytes:
    """Return the content of a clip's JSON file, with its stored origins removed and these added.

    Raises:
        ValueError: If the content is not JSON.
    """
    origin_columns = {field.name for field in FIELDS}
    other_details = {name: value for name, value in json.loads(details).items() if name not in origin_columns}
    return json.dumps(other_details | origins_to_cells(origins), ensure_ascii=False).encode()


def has_origins(fragment: pa.Table) -> bool:
    """Return whether a table from ``outcomes/`` has the columns that store origins."""
    return FIELDS[0].name in fragment.column_names


def count_reference_origins(rows: pa.Table) -> Counter[tuple[Kind, ReferenceProximity]]:
    """Count these rows of ``outcomes/`` by the kind of reference and its proximity to the clip."""
    kinds = REFERENCE_KINDS if has_origins(rows) else ()
    return Counter((kind, proximity) for kind in kinds for proximity in rows[f"{kind}_from"].drop_null().to_pylist())


def describe_reference_origins(
    origin_counts: Counter[tuple[Kind, ReferenceProximity]], num_clips: int
) -> Iterator[str]:
    """Yield one summary line for each kind of reference that occurs.

    Args:
        origin_counts: The result of :func:`count_reference_origins`.
        num_clips: The total number of clips, including those without a reference.
    """
    for kind, name in zip(REFERENCE_KINDS, ("reference images", "voices"), strict=True):
        counts = {f"from {proximity}": origin_counts[kind, proximity] for proximity in get_args(ReferenceProximity)}
        if num_with_reference := sum(counts.values()):
            counts["clips have none" if num_clips - num_with_reference > 1 else "clip has none"] = (
                num_clips - num_with_reference
            )
            yield f"{name}: " + ", ".join(f"{count} {phrase}" for phrase, count in counts.items() if count)


def hash_to_index(clip_id: str, purpose: str, below: int) -> int:
    """Return a pseudo-random number from 0 to ``below - 1`` that depends only on the arguments, and so is the same in
    every run.
    """
    return int.from_bytes(hashlib.blake2b(f"{clip_id}:{purpose}".encode(), digest_size=8).digest()) % below
