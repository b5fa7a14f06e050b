"""Tell apart the videos that share a name, so that a name alone never removes a file whose checksum differs.

Most keys of a receipt stand for a source's name, or for an id that is made from it. But the builds of ``jan/videos``
and ``feb/videos`` may both have a source ``videos/01.mp4``. Such namesakes differ only in their checksums. A key that
would hit a namesake is *spared*: it is ignored for that dataset, and is disabled in the dataset's receipt.

A dataset's *original* is the one from which its samples were copied, as by a repack.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.arrow.nulls import null_where
from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.lineage.originals import list_original_states, list_state_ids
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import make_face_track_keys, read_people
from faceloom.shards.side_tables.receipts import SPARED, Receipt, TakedownKeys, file_key, key_of
from faceloom.shards.side_tables.sources import hash_sources, read_sources
from faceloom.takedown.rows import join_columns, mask_same_id, qualify_names
from faceloom.takedown.survey import TakedownSurvey

_SOURCE_KINDS = ("source", "closed", "lost")
"""The kinds of keys that stand for the name of a source."""


class VideoIdentities:
    """Says which sources of several datasets are the same video, and which keys each dataset must ignore.

    Sources of one name are the same video if they have a checksum in common, or if one was copied from the other. A
    source without a checksum counts as the first video of its name.

    Args:
        receipts: The receipts of each dataset.
        named: The indices of the datasets that the user has named.
        is_repeat: Whether the request is empty, so that only receipts say what to remove.

    Attributes:
        originals: For each dataset, the indices of its originals.
        spared_keys: For each dataset, the keys of earlier takedowns that do not mean its videos.

    Raises:
        UserError: If the request is empty, and a dataset's own receipts bar one of its videos by its name alone.
    """

    def __init__(
        self,
        surveys: Sequence[TakedownSurvey],
        ledger: pa.Table,
        receipts: Sequence[Sequence[Receipt]],
        named: Collection[int],
        *,
        is_repeat: bool,
    ) -> None:
        self._roots = [survey.root for survey in surveys]
        self._ledger = ledger
        self._named = list(named)
        self._dataset_indices = ledger["root"].to_numpy()
        self._names = qualify_names(ledger, "source_key")
        # Failed downloads of different videos may hold the same error page, so their checksums say nothing.
        self._checksums = null_where(pc.equal(ledger["outcome"], "failed"), ledger["file_checksum"])
        self._own_keys = [TakedownKeys.of(dataset_receipts).keys for dataset_receipts in receipts]
        states = [list_state_ids(survey.record) for survey in surveys]
        self.originals = [
            [
                index
                for index, state_ids in enumerate(states)
                if state_ids.intersection(list_original_states(survey.record.config))
            ]
            for survey in surveys
        ]
        self._number_by_source = dict(self._number_videos()) if len(surveys) > 1 else {}
        """For each dataset's index and name that stands for several videos, which of these videos it is."""
        self._ids = self.add_video_numbers(self._names, ledger)
        earlier = [TakedownKeys.of([receipt]) for index in self._named for receipt in receipts[index]]
        self.spared_keys = [self._find_spared_keys(index, earlier, is_repeat) for index in range(len(surveys))]

    def add_video_numbers(self, values: pa.ChunkedArray, rows: pa.Table, root: int | None = None) -> pa.ChunkedArray:
        """Return ``values`` with a suffix that differs between the rows of namesakes. Nulls stay null.

        The suffix is a NUL character, followed by the video's number if the row's source name stands for several
        videos. If there are no namesakes at all, the values are returned unchanged.

        Args:
            rows: The rows to which the values belong, with ``dataset`` and ``source_key``.
            root: The index of their dataset, unless they have the column ``root``.
        """
        if not self._number_by_source:
            return values
        indices = rows["root"] if root is None else pa.repeat(root, len(rows))
        sources = join_columns(pa.table({"root": indices, "name": qualify_names(rows, "source_key")}), "root", "name")
        known = pa.array([f"{index}\0{name}" for index, name in self._number_by_source], pa.string())
        numbers = pa.array([str(number) for number in self._number_by_source.values()], pa.string())
        return pc.binary_join_element_wise(values, pc.take(numbers, pc.index_in(sources, known)).fill_null(""), "\0")

    def drop_namesakes(self, rows: Flags) -> Flags:
        """Return the mask ``rows``, which a requested name matches, without the videos that the user cannot mean.

        The name means the video that a named dataset has, or has lost in an earlier takedown.
        """
        in_named = rows & np.isin(self._dataset_indices, self._named)
        is_namesake = mask_same_id(self._names, in_named) & ~mask_same_id(self._ids, in_named)
        barred_keys = frozenset().union(*(self._own_keys[index] for index in self._named))
        for index, spared_keys in enumerate(self.spared_keys):
            in_dataset = rows & (self._dataset_indices == index)
            is_namesake[in_dataset] |= TakedownKeys(spared_keys & barred_keys).among(
                "source", self._names.filter(in_dataset)
            )
        return rows & ~is_namesake

    def spare_keys(
        self, root: int, keys: frozenset[str], earlier_keys: frozenset[str], is_affected: Flags, stays: Flags
    ) -> tuple[frozenset[str], list[str]]:
        """Return those of a takedown's ``keys`` that must be disabled in one dataset, and the namesakes that need this.

        Args:
            root: The dataset's index.
            earlier_keys: The keys that the takedown repeats.
            is_affected: A mask of the ledger rows that lose something now.
            stays: A mask of the rows that stay.
        """
        spared_earlier = self.spared_keys[root] & keys
        if not self._number_by_source and not spared_earlier:
            return frozenset(), []
        in_dataset = stays & (self._dataset_indices == root)
        # A name is contested if it stands for several videos. Examine the rows that stay here although a video of their
        # contested name loses something, and the rows that an already spared key would match.
        is_contested = to_numpy_mask(
            pc.is_in(self._names, pa.array([name for _, name in self._number_by_source], pa.string()))
        )
        is_untouched = ~mask_same_id(self._ids, is_affected)
        has_affected_rival = is_contested & mask_same_id(self._names, is_affected)
        rows = in_dataset & (has_affected_rival | self._mask_named_by(spared_earlier, in_dataset))
        candidates = (keys - earlier_keys | spared_earlier) - self._own_keys[root]
        spared = set[str]()
        names = []
        for name, name_keys, is_whole in self._iter_name_keys(root, rows, is_untouched):
            # ``is_whole`` says that the video loses nothing, so every candidate that matches it is spared. If it loses
            # something itself, only the ``source`` and ``clip`` keys are spared, which would bar the rows that stay.
            if hits := {key for key in name_keys & candidates if is_whole or key.startswith(("source:", "clip:"))}:
                spared |= hits
                names += [name] * is_whole
        return frozenset(spared), names

    def list_keys_without_checksums(self, rows: Flags) -> frozenset[str]:
        """Return the keys that stand for the names of those videos in the mask ``rows`` that have no checksum."""
        if not rows.any():
            return frozenset()
        rows = rows & ~mask_same_id(self._ids, to_numpy_mask(self._checksums.is_valid()))
        return frozenset(
            key
            for index in np.unique(self._dataset_indices[rows]).tolist()
            for _, name_keys, _ in self._iter_name_keys(index, rows & (self._dataset_indices == index), rows)
            for key in name_keys
        )

    def _number_videos(self) -> Iterator[tuple[tuple[int, str], int]]:
        """Yield the dataset's index and the name of each source whose name stands for several videos, with a number
        that is the same for the same video.
        """
        table = pa.table({"root": self._ledger["root"], "name": self._names, "checksum": self._checksums})
        table = table.group_by(table.column_names).aggregate([])
        counts = table.group_by("name").aggregate([("checksum", "count_distinct")])
        names = counts["name"].filter(pc.greater(counts["checksum_count_distinct"], 1))
        checksums_by_name = defaultdict[str, dict[int, set[str]]](dict)
        for row in table.filter(pc.is_in(table["name"], names.drop_null())).to_pylist():
            checksums_by_name[row["name"]].setdefault(row["root"], set()).update(filter(None, [row["checksum"]]))

        for name, checksums in checksums_by_name.items():
            # A video's number is the lowest index of the datasets that have it.
            first = min(index for index, dataset_checksums in checksums.items() if dataset_checksums)
            numbers = {index: index if dataset_checksums else first for index, dataset_checksums in checksums.items()}
            for index, dataset_checksums in checksums.items():
                for other, other_checksums in checksums.items():
                    if dataset_checksums & other_checksums or other in self.originals[index]:
                        low, high = sorted((numbers[index], numbers[other]))
                        numbers = {key: low if number == high else number for key, number in numbers.items()}
            if len(set(numbers.values())) > 1:
                yield from (((index, name), number) for index, number in numbers.items())

    def _find_spared_keys(self, root: int, earlier: Sequence[TakedownKeys], is_repeat: bool) -> frozenset[str]:
        """Return the keys of earlier takedowns that name a video of one dataset, but were meant for another video.

        Args:
            root: The dataset's index.
            earlier: The keys of each receipt of the named datasets.
        """
        own_keys = self._own_keys[root]
        # What an original has lost under a name, its repacks lose too. They may predate a change of the file.
        inherited_keys = frozenset().union(*(self._own_keys[index] for index in self.originals[root]))
        # Start with the keys that the dataset's receipts have only in disabled form. Track keys are left out, because
        # ``identity.py`` tells tracks with the same id apart by their traits.
        spared = {key.removeprefix(SPARED) for key in own_keys if key.startswith(SPARED)} - own_keys - inherited_keys
        spared = {key for key in spared if not key.startswith("track:")}

        all_earlier = TakedownKeys.join(earlier)
        keys = all_earlier.keys - inherited_keys - (frozenset() if is_repeat else own_keys)
        if not keys:
            return frozenset(spared)
        rows = self._mask_named_by(keys, self._dataset_indices == root)
        has_checksum = mask_same_id(self._ids, rows) & to_numpy_mask(self._checksums.is_valid())
        checksums_by_name = defaultdict[str, set[str]](set)
        columns = (column.filter(has_checksum).to_pylist() for column in (self._names, self._checksums))
        for name, checksum in zip(*columns, strict=True):
            checksums_by_name[name].add(checksum)
        recorded_checksums = self._read_recorded_checksums(rows) if all_earlier.keys_without_checksums else {}

        for name, name_keys, _ in self._iter_name_keys(root, rows, rows):
            if not (checksums := checksums_by_name.get(name)):
                continue
            # A key means this video if its receipt has the video's checksum. A key whose receipt knew no checksum for
            # it also does, unless ``sources.parquet`` shows that another file was taken down under this name.
            content_keys = {key_of(kind, checksum) for kind in ("content", "partial") for checksum in checksums}
            meant_keys = set[str]()
            for receipt in earlier:
                if not content_keys.isdisjoint(receipt.keys):
                    meant_keys |= name_keys & receipt.keys
                elif name not in recorded_checksums or checksums & recorded_checksums[name]:
                    meant_keys |= name_keys & receipt.keys_without_checksums
            other_keys = name_keys & keys - meant_keys
            if any(key.startswith(("source:", "clip:")) for key in other_keys & own_keys):
                raise _make_barred_error(self._roots[root], name)
            spared |= other_keys - own_keys
        return frozenset(spared)

    def _read_recorded_checksums(self, rows: Flags) -> dict[str, set[str]]:
        """Return, for the names in the mask ``rows``, the checksums that were taken down from the named datasets.

        They come from ``sources.parquet``, which has them for some takedowns whose receipts do not.
        """
        hashes = hash_sources(self._ledger.filter(rows)).tolist()
        name_by_hash = dict(zip(hashes, self._names.filter(rows).to_pylist(), strict=True))
        checksums = defaultdict[str, set[str]](set)
        for index in self._named if name_by_hash else ():
            for row in read_sources(self._roots[index]).filter(pc.field("taken_down") != "").to_pylist():
                if name := name_by_hash.get(row["source"]):
                    checksums[name].update(checksum.partition("+")[0] for checksum in row["taken_down"].split())
        return checksums

    def _mask_named_by(self, keys: frozenset[str], rows: Flags) -> Flags:
        """Narrow the mask ``rows`` down to the sources whose name, or one of whose entries, has one of the ``keys``."""
        taken_down = TakedownKeys(keys)
        names = self._names.filter(rows).unique().drop_null()
        names = names.filter(np.logical_or.reduce([taken_down.among(kind, names) for kind in _SOURCE_KINDS]))
        is_named = rows & to_numpy_mask(pc.is_in(self._names, names))
        is_named[rows] |= taken_down.among("clip", self._ledger["clip_id"].filter(rows))
        return rows & mask_same_id(self._names, is_named)

    def _iter_name_keys(self, root: int, rows: Flags, flags: Flags) -> Iterator[tuple[str, set[str], bool]]:
        """Yield each source in the mask ``rows`` of the dataset with the index ``root``.

        Yields:
            The source's name, all keys that would hit its rows or face tracks whatever the file contains, and its value
            in the mask ``flags``.
        """
        if not rows.any():
            return
        table = self._ledger.filter(rows)
        keys_by_name = defaultdict[str, set[str]](set)
        flag_by_name = dict(zip(self._names.filter(rows).to_pylist(), flags[rows].tolist(), strict=True))
        columns = self._names.filter(rows), table["clip_id"], table["of_clip"], get_track_ids(table), table["path"]
        for name, row_id, of_clip, track, path in zip(*(column.to_pylist() for column in columns), strict=True):
            keys_by_name[name].update(
                (key_of(kind, name) for kind in _SOURCE_KINDS),
                (key_of("clip", clip_id) for clip_id in (row_id, of_clip) if clip_id),
                (key_of(kind, track) for kind in ("track", "beside")),
                [file_key(path)] if path else [],
            )
        face_tracks = read_people(self._roots[root], ["dataset", "source_key", "t0_s", "face"])
        face_tracks = face_tracks.filter(
            pc.is_in(qualify_names(face_tracks, "source_key"), pa.array(list(keys_by_name), pa.string()))
        )
        for name, face_track in zip(
            qualify_names(face_tracks, "source_key").to_pylist(), make_face_track_keys(face_tracks), strict=True
        ):
            keys_by_name[name].update(key_of(kind, face_track.as_py()) for kind in ("lane", "doubtful"))
        yield from ((name, keys, flag_by_name[name]) for name, keys in keys_by_name.items())


def _make_barred_error(root: Path, name: str) -> UserError:
    """Create the error for a dataset whose own receipts bar a name under which it has another video."""
    return UserError(
        f"{name} in {root} is not the file that was taken down under this name, but a receipt there bars the name; if "
        "you have copied that receipt from another dataset, delete it and pass both datasets instead; to remove this "
        f"file too, run: {format_command('takedown', root, '--source', name)}"
    )
