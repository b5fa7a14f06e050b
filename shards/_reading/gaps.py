"""What takedowns have removed since a reader began. Each removed sample leaves a gap, so the others keep their numbers."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import TypeVar

from faceloom.shards.dataset import DatasetRecord, LayerFile, _TakedownEntry
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LayerRecord
from faceloom.storage._replacing import NEXT_FOLDER

GAP = "~"
"""With the hash of a removed sample after it, this stands for the sample's id."""
_T = TypeVar("_T")
_R = TypeVar("_R")
_Listing = TypeVar("_Listing", DatasetRecord, LayerRecord)


class TakenDown(Exception):
    """The sample is removed, or may show somebody who is."""


class TakedownGaps:
    """The effect of ``removals``, oldest first. The tars ``moving`` may still be in ``next/``. It never changes."""

    def __init__(self, removals: Sequence[_TakedownEntry] = (), moving: Iterable[LayerFile] = ()) -> None:
        self.removals = tuple(removals)
        self.moving = frozenset(moving)
        self._rewritten = [each for removal in removals for each in removal.rewritten]
        self._after = {each.tars[0]: each for each in self._rewritten if each.tars}
        self.parts = {each.part for each in self._rewritten}
        self.hashes = {hashed for each in self._rewritten for hashed in each.rows}
        """Of the samples that a reader skips."""
        self.hashes.update(*(removal.doubtful for removal in removals))

    @classmethod
    def find(cls, record: DatasetRecord, since: str, *, is_moving: bool = False) -> "TakedownGaps":
        """For a reader that began when the dataset had the checksum ``since``."""
        last = record.removals[-1].rewritten if is_moving and record.removals else ()
        return cls(list_removals(record, since), (each.tars[1] for each in last if each.tars))

    def is_removed(self, key: str) -> bool:
        """Whether the sample with this clip id, or this gap, is skipped."""
        return bool(self.hashes) and (key.startswith(GAP) or _TakedownEntry.hash_id(key) in self.hashes)

    def restore_record(self, record: _Listing, layer: str) -> _Listing:
        """The record of ``layer`` with the tars and fragments that it listed before the removals."""
        shards = {file.part: file for file in record.shards}
        ledger = dict(enumerate(record.ledger))
        for each in reversed(self._rewritten):
            if each.layer == layer and each.part in ledger:
                ledger[each.part] = each.ledger
                if each.tars and shards.get(each.part) == each.tars[1]:
                    shards[each.part] = each.tars[0]
        return record.model_copy(update={"shards": tuple(shards.values()), "ledger": tuple(ledger.values())})

    def locate(self, file: LayerFile) -> tuple[LayerFile, ...]:
        """Today's version of a tar, under each name that it may have; see :func:`read_first_available`."""
        while file in self._after:
            file = self._after[file].tars[1]
        if file not in self.moving:
            return (file,)
        return file.model_copy(update={"file": f"{NEXT_FOLDER}/{file.file}"}), file

    def restore_keys(self, file: LayerFile, keys: Iterable[str]) -> tuple[str, ...]:
        """The clip ids of the tar ``file``, with gaps, from the ``keys`` of today's version."""
        steps = []
        restored = list(keys)
        while file in self._after:
            steps.append(self._after[file])
            file = steps[-1].tars[1]
        for step in reversed(steps):
            for hashed in sorted(step.rows, key=step.rows.__getitem__):
                restored.insert(step.rows[hashed], GAP + hashed)
        return tuple(restored)


def list_removals(record: DatasetRecord, since: str) -> list[_TakedownEntry]:
    """The takedowns after the dataset had the checksum ``since``; none if it never had it."""
    later = set(record.continues[record.continues.index(since) :]) if since in record.continues else set()
    return [each for each in record.removals if each.base in later]


def find_matching_keys(keys: Sequence[str], ids: Iterable[str]) -> set[str]:
    """Those ``keys`` that are among the clip ``ids``, or are the gap of one."""
    wanted = set(ids)
    if wanted and any(key.startswith(GAP) for key in keys):
        wanted |= {GAP + _TakedownEntry.hash_id(clip) for clip in wanted}
    return wanted.intersection(keys)


def read_first_available(places: Sequence[_T], read: Callable[[_T], _R]) -> _R:
    """Read a file from the first of its ``places`` that has it. It leaves one only after it has reached the next."""
    for place in places[:-1]:
        with suppress(DamageError, PermissionError):  # S3 may answer "forbidden" for a missing file
            return read(place)
    return read(places[-1])
