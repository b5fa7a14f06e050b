"""Track what takedowns have removed since a reader began, so that the other samples keep their numbers.

A takedown rewrites the affected tars. The dataset's record keeps the old and new version of each tar, and the hashed
ids and positions of the removed samples. From these, a reader reconstructs the dataset as it was when the run began.

A takedown prepares its files in the folder ``next/``, and then moves them into place. Until it has finished, a tar may
be in either location.

Each takedown in the record has these fields:

- ``base`` is the dataset's checksum before the takedown, which changed it.
- ``rewritten`` has an entry for each rewritten layer of a block. Its ``tars`` are the old and the new tar, or empty if
  the tar lost no sample. Its ``rows`` map the hashed id of each removed sample to its position in the old tar. Its
  ``ledger`` is the former sha256 of the block's ledger fragment.
- ``doubtful`` has the hashed ids of samples that stay in the tars, but may show the removed person.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from faceloom.shards.dataset import DatasetRecord, LayerFile, TakedownEntry
from faceloom.shards.index import DamageError
from faceloom.shards.layers import LayerRecord
from faceloom.storage.atomic_replace import NEXT_FOLDER

GAP = "~"
"""The prefix of a gap's key. The key is this prefix plus the hash of the removed sample's id, and stands in for that id."""


class TakenDown(Exception):
    """The requested sample was removed by a takedown, or may show a person who was."""


class TakedownGaps:
    """An immutable summary of the takedowns that a reader must allow for.

    Args:
        removals: The takedowns, oldest first.
        moving: The new tars that may still be in ``next/``.
    """

    def __init__(self, removals: Sequence[TakedownEntry] = (), moving: Iterable[LayerFile] = ()) -> None:
        self.removals = tuple(removals)
        self.moving = frozenset(moving)
        self._rewritten = [rewrite for removal in removals for rewrite in removal.rewritten]
        self._rewrite_by_old_tar = {rewrite.tars[0]: rewrite for rewrite in self._rewritten if rewrite.tars}
        self.blocks = {rewrite.part for rewrite in self._rewritten}
        """The numbers of the blocks that were rewritten."""
        self.hashes = {hashed for rewrite in self._rewritten for hashed in rewrite.rows}
        """The hashed ids of the samples to skip: the removed ones, and those that may show a removed person."""
        self.hashes.update(*(removal.doubtful for removal in removals))

    @classmethod
    def find(cls, record: DatasetRecord, since: str, *, is_moving: bool = False) -> "TakedownGaps":
        """Return the gaps for a reader that began when the dataset had the checksum ``since``.

        Args:
            is_moving: Whether the latest takedown is still moving its files into place.
        """
        moving_rewrites = record.removals[-1].rewritten if is_moving and record.removals else ()
        return cls(list_removals(record, since), (rewrite.tars[1] for rewrite in moving_rewrites if rewrite.tars))

    def is_removed(self, key: str) -> bool:
        """Return whether a reader must skip the sample with ``key``, which is a sample id or the key of a gap."""
        return bool(self.hashes) and (key.startswith(GAP) or TakedownEntry.hash_id(key) in self.hashes)

    def restore_record[ListingT: (DatasetRecord, LayerRecord)](self, record: ListingT, layer: str) -> ListingT:
        """Return the record of ``layer`` with the tars and ledger checksums that it listed before the takedowns."""
        shards = {file.part: file for file in record.shards}
        ledger = dict(enumerate(record.ledger))

        # Undo the rewrites, the latest first. Those of blocks that `record` does not list are ignored.
        for rewrite in reversed(self._rewritten):
            if rewrite.layer == layer and rewrite.part in ledger:
                ledger[rewrite.part] = rewrite.ledger
                if rewrite.tars and shards.get(rewrite.part) == rewrite.tars[1]:
                    shards[rewrite.part] = rewrite.tars[0]
        return record.model_copy(update={"shards": tuple(shards.values()), "ledger": tuple(ledger.values())})

    def locate(self, file: LayerFile) -> tuple[LayerFile, ...]:
        """Return the current version of the tar ``file``, once for each path that it may have.

        The path in ``next/`` comes first if the tar may still be there. Pass the result to :func:`read_first_available`.
        """
        # A tar may have been rewritten several times.
        while file in self._rewrite_by_old_tar:
            file = self._rewrite_by_old_tar[file].tars[1]
        if file not in self.moving:
            return (file,)
        return file.model_copy(update={"file": f"{NEXT_FOLDER}/{file.file}"}), file

    def restore_keys(self, file: LayerFile, keys: Iterable[str]) -> tuple[str, ...]:
        """Return the sample ids of the earlier tar ``file``, with the key of a gap in place of each removed sample.

        Args:
            keys: The sample ids in the current version of the tar.
        """
        rewrites = []
        restored_keys = list(keys)
        while file in self._rewrite_by_old_tar:
            rewrites.append(self._rewrite_by_old_tar[file])
            file = rewrites[-1].tars[1]

        # Undo the rewrites, the latest first. Positions refer to the old tar, so they must be inserted in ascending
        # order.
        for rewrite in reversed(rewrites):
            for id_hash in sorted(rewrite.rows, key=rewrite.rows.__getitem__):
                restored_keys.insert(rewrite.rows[id_hash], GAP + id_hash)
        return tuple(restored_keys)


def list_removals(record: DatasetRecord, since: str) -> list[TakedownEntry]:
    """Return the takedowns since the dataset had the checksum ``since``. The list is empty if it never had that checksum."""
    # `continues` lists the dataset's earlier checksums, oldest first.
    later_checksums = set(record.continues[record.continues.index(since) :]) if since in record.continues else set()
    return [removal for removal in record.removals if removal.base in later_checksums]


def find_matching_keys(keys: Sequence[str], ids: Iterable[str]) -> set[str]:
    """Return those of ``keys`` that are among ``ids``, or are the gap that one of these samples has left."""
    target_keys = set(ids)
    if target_keys and any(key.startswith(GAP) for key in keys):
        target_keys |= {GAP + TakedownEntry.hash_id(sample_id) for sample_id in target_keys}
    return target_keys.intersection(keys)


def read_first_available[T, R](places: Sequence[T], read: Callable[[T], R]) -> R:
    """Return ``read(place)`` for the first of ``places`` that has the file. An error for the last place is raised.

    List the places in the order in which the file moves. It leaves one only after it has reached the next, so it cannot
    be missed.
    """
    for place in places[:-1]:
        with suppress(DamageError, PermissionError):  # S3 may report a missing file as forbidden.
            return read(place)
    return read(places[-1])
