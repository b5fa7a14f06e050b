"""Finds what an earlier build has stored of a clip: its analysis, and its samples."""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation._analyse.tables import PARTS
from faceloom.curation._reused import ClipReuse
from faceloom.curation.additions import _clip_ids_to_uint64
from faceloom.curation.ledger import manifest_rows, read_fragments
from faceloom.curation.manifest.clips import _IDENTITY_COLUMNS, Clip, _make_id
from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import ReviewDecision
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._side_tables.analysis import AnalysisError, BlockAnalysis, ClipTables, list_analysed_parts
from faceloom.shards.dataset import DatasetRecord, index_path, ledger_path, tar_path
from faceloom.shards.index import DamageError, LayerIndex, read_field, read_index
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts

_MADE_BY = {
    "video.mp4": (),
    "meta.json": (),
    "landmarks.u16.npy": (),
    "flow.npy": ("flow",),
    "flow_pairs.npy": ("flow",),
    "face.jpg": ("face",),
    "reference.jpg": ("face",),
    "face_tokens.npy": ("face", "face_tokens"),
}
"""The fields that a later cut can use, and the fingerprints that must be the same for that."""


@dataclass(frozen=True, eq=False)
class ReusableAnalysis:
    """The dataset at ``root``, whose clips with the ascending ``ids[N]`` have their analysis in the blocks ``parts[N]``."""

    root: str
    ids: NDArray[np.uint64]
    parts: NDArray[np.int32]
    fingerprints: Mapping[str, str]
    indexes: Mapping[int, str]
    """The sha256 of each block's index, if the dataset is complete."""
    revised: Mapping[str, str]
    """The latest id of each clip that was decided again, by its id without a revision."""
    alike: frozenset[str] = frozenset()
    """The groups of fields that the new build makes in the same way."""
    cuts: Mapping[str, Sequence[ReviewDecision]] = field(default_factory=dict)
    """What reviewers have cut of a clip, by its id without a revision."""
    others: tuple["ReusableAnalysis", ...] = ()
    """Further builds, for the clips that this one lacks."""

    @classmethod
    def from_datasets(cls, dataset: Path, *others: Path) -> "ReusableAnalysis":
        """Reads the ids in its ledger. Raises :class:`UserError` if a fragment cannot be read."""
        parts = sorted(set(list_analysed_parts(dataset)).intersection(list_committed_parts(dataset)))
        record = DatasetRecord.load(dataset)
        by_part = []
        revised = {}
        columns = ["clip_id", "of_clip", *(_IDENTITY_COLUMNS if record.revisions else ())]
        for rows in map(manifest_rows, read_fragments([ledger_path(dataset, part) for part in parts], columns)):
            by_part.append(_clip_ids_to_uint64(rows["clip_id"].to_pylist()))
            if "revision" not in rows.column_names:
                continue
            for row in rows.filter(pc.is_valid(rows["revision"])).to_pylist():
                revised[_make_id(**{name: row[name] for name in _IDENTITY_COLUMNS if name != "revision"})] = row[
                    "clip_id"
                ]
        ids = np.concatenate([np.empty(0, np.uint64), *by_part])
        order = np.argsort(ids)
        numbers = np.repeat(np.array(parts, np.int32), [*map(len, by_part)])
        indexes = {file.part: file.index_sha256 for file in record.shards if file.layer == BASE_LAYER}
        return cls(
            str(dataset.absolute()),
            ids[order],
            numbers[order],
            dict(record.fingerprints),
            indexes,
            revised,
            others=tuple(map(cls.from_datasets, others)),
        )

    @classmethod
    def from_cuts(cls, cuts: Mapping[str, Sequence[ReviewDecision]]) -> "ReusableAnalysis":
        """For a run that makes these ``cuts``, and reuses no analysis."""
        return cls("", np.empty(0, np.uint64), np.empty(0, np.int32), {}, {}, {}, cuts=cuts)

    def for_build(self, fingerprints: Mapping[str, str]) -> "ReusableAnalysis":
        """As a new build with these ``fingerprints`` may use it."""
        alike = frozenset(group for group, _ in fingerprints.items() & self.fingerprints.items())
        return replace(self, alike=alike, others=tuple(each.for_build(fingerprints) for each in self.others))

    def choose_build(self, clip: Clip) -> "ReusableAnalysis":
        """The first build that has analysed ``clip``, or else this one."""
        return next(
            (each for each in (self, *self.others) if each.part_of(each.get_latest_clip_id(clip)) is not None), self
        )

    def get_latest_clip_id(self, clip: Clip) -> str:
        """The id under which ``clip`` was decided last, if it was."""
        first = replace(clip, revision=None).clip_id
        return self.revised.get(first, first)

    def part_of(self, clip_id: str) -> int | None:
        """The block that has the clip; None if none with an analysis has."""
        wanted = _clip_ids_to_uint64([clip_id])[0]
        at = int(np.searchsorted(self.ids, wanted))
        return int(self.parts[at]) if at < len(self.ids) and self.ids[at] == wanted else None

    def find(self, clip: Clip, source: str) -> tuple[ClipTables, ClipReuse]:
        """The analysis of a clip whose file has the identity ``source``. Without one, the second result may say why."""
        part = self.part_of(clip_id := self.get_latest_clip_id(clip))
        try:
            tables = {} if part is None else _block(self, part).read_clip_tables(clip_id)
        except AnalysisError as error:
            return {}, ClipReuse(damage=str(error))
        if PARTS.name in tables and set(tables[PARTS.name]["source"].to_pylist()) != {source}:
            return {}, ClipReuse(changed=True)
        renamed = {
            name: rows.set_column(0, "clip_id", pa.repeat(clip.clip_id, len(rows))) for name, rows in tables.items()
        }
        return renamed, ClipReuse()

    def read_reusable_fields(self, clip_id: str, storage: StorageConfig, sample: str) -> dict[str, bytes]:
        """The fields of a ``sample`` of that clip which the new build can use. What cannot be read is left out."""
        part = self.part_of(clip_id)
        fields = {}
        with attempts(storage):
            if part is None or (index := _index(self, part)) is None:
                return {}
            tar = tar_path(location(self.root), part)
            for name in (name for name, groups in _MADE_BY.items() if self.alike.issuperset(groups)):
                with suppress(KeyError, DamageError, OSError, UserError):
                    fields[name] = read_field(tar, index.entry(sample, name))
        return fields


@lru_cache(maxsize=1)
def _index(earlier: ReusableAnalysis, part: int) -> LayerIndex | None:
    """None if it is damaged, or is that of another dataset, to which the fingerprints do not apply."""
    path = index_path(location(earlier.root), part)
    try:
        listed = earlier.indexes.get(part) in (None, hashlib.sha256(read_bytes(path)).hexdigest())
        return read_index(path) if listed else None
    except (DamageError, OSError, UserError):
        return None


@lru_cache(maxsize=1)
def _block(earlier: ReusableAnalysis, part: int) -> BlockAnalysis:
    """A worker's next clip is often of the same block."""
    return BlockAnalysis(location(earlier.root), part)
