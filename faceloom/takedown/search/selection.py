"""Choose the ledger rows that a takedown removes, and compute the keys that keep them out of later runs.

:class:`TakedownSelection` starts from what the user has named, and then widens the selection to the same files, tracks
and people under other names. :func:`key_of` lists the kinds of keys.

In the ledger, ``person_id`` is the name that the user's list gives to a video's person, and ``may_show`` names somebody
who may be in the video. ``duplicate_of`` is the key of another source with the same bytes.

Footage that is removed only for its licence is treated differently throughout, because it may return under another
licence.

The reasons for removing a row are ``taken down`` (by an earlier takedown), ``source``, ``person``, ``licence`` and
``track`` (named in the request), ``may show the person``, ``recognised`` (by the face), ``same person`` (in the group
of a named sample or video), ``copy`` and ``replaced``. The reason decides which keys the row gives.

A row is *requested* if it is the footage that the user has asked to remove, and not merely a copy or an earlier version
of it. Only the copies of requested rows are searched for.
"""

from collections.abc import Collection, Sequence
from functools import partial

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.flags import to_numpy_mask
from faceloom.duplicates.groups import get_entry_ids
from faceloom.errors import UserError
from faceloom.ingest.joins.resolve import resolve_exact_video_name
from faceloom.people.ids import is_person_id
from faceloom.shards.format.source_identity import format_sources, match_source_name
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.receipts import Receipt, TakedownKeys, file_key, hash_person_name, key_of
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack
from faceloom.takedown.findings import Request
from faceloom.takedown.migrations import add_stored_checksums, list_requested_keys
from faceloom.takedown.rows import (
    join_columns,
    mask_among,
    mask_equal,
    mask_kept,
    mask_same_id,
    qualify_names,
)
from faceloom.takedown.search.contents import find_same_content, list_content_keys
from faceloom.takedown.search.identity import find_same_tracks, find_taken_down, list_track_keys
from faceloom.takedown.search.namesakes import look_up_relations
from faceloom.takedown.search.source_names import PATH_COLUMNS, SourceNameResolver
from faceloom.takedown.search.videos import VideoIdentities
from faceloom.takedown.survey import TakedownSurvey

_RECOGNISED = "recognised"
"""The reason for removing a row that belongs to a face track of the requested person."""
_REPLACED = "replaced"
"""The reason for removing a replaced row of a source that loses something else."""
_WHOLE_ENTRY_REASONS = ("source", "person", "may show the person", "same person")
"""The reasons for which an entry is requested with everybody in it."""
_TRACK_REASONS = ("track", _RECOGNISED)
"""The reasons for which a single track is requested."""


class TakedownSelection:
    """The ledger rows that are chosen for removal so far, each with its reason.

    The ``add_`` methods extend the selection. A row keeps the first reason that it gets, so their order matters.

    Args:
        ledger: The rows of all datasets, as ``read_ledger`` returns them.
        taken_before: The keys of earlier takedowns. The rows that match them are chosen from the start, with the reason
            ``taken down``.
        videos: Tells apart the videos that have the same name in different datasets.
        earlier_receipts: The receipts that hold these keys, and say which of the rows were requested.

    Attributes:
        reasons: The reason for removing each row, or an empty string if the row stays.
        is_requested: A mask of the requested rows, except those that are requested only for their licence.
        is_requested_whole: A mask of those of them whose entries are requested with everybody in them.
    """

    def __init__(
        self, ledger: pa.Table, taken_before: TakedownKeys, videos: VideoIdentities, earlier_receipts: Sequence[Receipt]
    ) -> None:
        self._ledger = ledger
        self._videos = videos
        self._video_ids = videos.add_video_numbers(qualify_names(ledger, "source_key"), ledger)
        """Identifies each row's video. Unlike the name of its source, it differs between namesakes."""
        self._before = taken_before
        """The keys of earlier takedowns."""
        self._dataset_indices = ledger["root"].to_numpy()
        self.reasons = np.full(len(ledger), "", dtype=object)
        self._was_taken_down = find_taken_down(ledger, taken_before)
        for index, spared_keys in enumerate(videos.spared_keys):
            if not spared_keys.isdisjoint(taken_before.keys):
                in_dataset = self._dataset_indices == index
                own_keys = TakedownKeys(taken_before.keys - spared_keys)
                self._was_taken_down[in_dataset] = find_taken_down(ledger.filter(in_dataset), own_keys)
        self.reasons[self._was_taken_down] = "taken down"
        self.is_requested = np.zeros(len(ledger), bool)
        self.is_requested_whole = np.zeros(len(ledger), bool)
        if self._was_taken_down.any():
            removed_rows = ledger.filter(self._was_taken_down)
            requested_keys = TakedownKeys(
                frozenset(key for receipt in earlier_receipts for key in list_requested_keys(receipt, removed_rows))
            )
            entry_keys = TakedownKeys(frozenset(key for key in requested_keys.keys if not key.startswith("track:")))
            self.is_requested[self._was_taken_down] = find_taken_down(removed_rows, requested_keys)
            self.is_requested_whole[self._was_taken_down] = entry_keys.rows(removed_rows)
        self._loses_face_track = np.zeros(len(ledger), bool)
        """Marks the own row of each entry that loses a face track, whether or not the row itself is removed."""
        self._source_names = SourceNameResolver(ledger)

    def find_listed_tracks(self, persons: Sequence[str]) -> pa.Array:
        """Return the track id of each row whose ``person_id`` from the user's list is one of ``persons``.

        A name may be written with or without its ``DATASET/`` prefix. The ids are passed through
        :meth:`VideoIdentities.add_video_numbers`, so that they differ between namesakes.
        """
        names = pa.array(persons, pa.string())
        columns = self._ledger["person_id"], qualify_names(self._ledger, "person_id")
        rows = self._ledger.filter(pc.or_(*(pc.is_in(column, names) for column in columns)))
        return self._videos.add_video_numbers(pa.chunked_array([get_track_ids(rows)]), rows).combine_chunks()

    def add_named(self, request: Request, known_persons: Collection[str]) -> list[str]:
        """Choose the rows of the sources, persons and licences that ``request`` names.

        A source includes the files with the same bytes. A person includes the entries that the user's list says may
        show them.

        Args:
            known_persons: The persons that are known from elsewhere, and so are not missing even if no row names them.

        Returns:
            A phrase such as ``the source 'a.mp4'`` for each name that matches no row.

        Raises:
            UserError: If the name of a source is ambiguous.
        """
        missing = []
        for kind, names, columns in (
            ("source", request.sources, ("source_key", *PATH_COLUMNS)),
            ("person", request.persons, ("person_id",)),
            ("licence", request.licences, ("licence",)),
        ):
            for name in names:
                is_match = np.zeros(len(self._ledger), bool)
                for column in columns:
                    is_match |= mask_equal(self._ledger[column], name)
                if kind != "licence":
                    is_match |= mask_equal(qualify_names(self._ledger, columns[0]), name)
                if kind == "source":
                    is_match = self._source_names.resolve(name, is_match)
                    if not is_match.any() and (source := resolve_exact_video_name(name, self._ledger)):
                        is_named = mask_equal(qualify_names(self._ledger, "source_key"), source)
                        is_match = self._source_names.resolve(source, is_named)
                    is_match = self._videos.drop_namesakes(is_match)
                    is_match |= self._expand_to_same_bytes(is_match)
                    is_match |= find_same_content(self._ledger, is_match)
                self._choose_rows(is_match, kind)
                if kind == "person":
                    may_show = mask_equal(self._ledger["may_show"], name) | mask_equal(
                        qualify_names(self._ledger, "may_show"), name
                    )
                    self._choose_rows(may_show, "may show the person")
                    is_match |= may_show
                if not is_match.any() and not (kind == "person" and name in known_persons):
                    missing.append(f"the {kind} {name!r}")
        return missing

    def add_tracks(self, samples: Sequence[str], root: int | None = None) -> list[str]:
        """Choose the whole track of each sample, or its entry if it has no track, in all datasets.

        Args:
            samples: Ids of samples or tracks.
            root: The index of the dataset in which the ids are looked up, since one id may mean different tracks in
                different datasets. The default is the first dataset that has the id, or dataset 0 if an earlier
                takedown has removed a track with this id.

        Returns:
            A phrase for each id that no dataset has.
        """
        missing = []
        for sample_id in samples:
            is_named = mask_equal(self._ledger["clip_id"], sample_id) | mask_equal(self._ledger["track"], sample_id)
            if not is_named.any():
                missing.append(f"the sample {sample_id!r}")
                continue
            # If an earlier takedown has removed this track, its receipt says what the id meant. Do not fall back to a
            # later dataset then, where the id may be somebody else.
            default_root = (
                0 if key_of("track", sample_id) in self._before.keys else self._dataset_indices[is_named].min()
            )
            self._choose_rows(
                find_same_tracks(
                    self._ledger, is_named & (self._dataset_indices == (default_root if root is None else root))
                ),
                "track",
            )
        return missing

    def add_face_tracks(self, root: int, rows: Collection[str], face_tracks: Sequence[StoredFaceTrack]) -> None:
        """Choose the rows in which the requested people were recognised, and record which entries lose a face track.

        Args:
            root: The index of the dataset in which they were recognised. The same tracks are chosen in the other
                datasets too.
            rows: The ids of the tracks and entries to choose.
            face_tracks: The face tracks to remove, including those without a ledger row.
        """
        if not rows and not face_tracks:
            return
        clip_ids = self._ledger["clip_id"]
        wanted_ids = pa.array(rows, pa.string())
        is_named = pc.or_(pc.is_in(clip_ids, wanted_ids), pc.is_in(get_track_ids(self._ledger), wanted_ids)).to_numpy()
        self._choose_rows(find_same_tracks(self._ledger, is_named & (self._dataset_indices == root)), _RECOGNISED)
        has_face_track = pc.is_in(
            clip_ids, pa.array([face_track.clip_id for face_track in face_tracks], pa.string())
        ).to_numpy()
        self._loses_face_track |= has_face_track & mask_same_id(
            self._video_ids, has_face_track & (self._dataset_indices == root)
        )

    def list_tracks(self, root: int, why: str) -> pa.Array:
        """Return the track id of each row that is chosen for the reason ``why`` in the dataset with the index ``root``."""
        return get_track_ids(self._ledger.filter((self.reasons == why) & (self._dataset_indices == root)))

    def add_found_tracks(self, root: int, tracks: pa.ChunkedArray, why: str) -> None:
        """Choose ``tracks`` of the dataset with the index ``root`` for the reason ``why``, and the same tracks in the
        others.
        """
        is_named = np.asarray(pc.is_in(get_track_ids(self._ledger), tracks), bool) & (self._dataset_indices == root)
        self._choose_rows(find_same_tracks(self._ledger, is_named), why)

    def add_people(self, clips: Sequence[str], relations: Sequence[pa.Table]) -> list[str]:
        """Choose some samples or videos, and all rows that ``faceloom copies`` has put into the ``person_group`` of one.

        Args:
            clips: Sample ids, or sources as ``KEY`` or ``DATASET/KEY``.
            relations: The contents of the datasets' ``relations.parquet``.

        Returns:
            A phrase for each name that belongs to no group.

        Raises:
            UserError: If several corpora have a source with one of these keys, and they may show different people.
        """
        missing = []
        groups = look_up_relations(self._ledger, relations)["person_group"]
        for name in clips:
            is_named = mask_equal(self._ledger["clip_id"], name) | to_numpy_mask(match_source_name(self._ledger, name))
            named_groups = groups.filter(pa.array(is_named)).drop_null().unique()
            choices = format_sources(self._ledger.filter(is_named)).unique().to_pylist()
            if len(named_groups) > 1 and len(choices) > 1:
                raise UserError(
                    f"--same-person-as {name} matches several videos; pass one or more of {', '.join(choices)}"
                )
            is_match = is_named | pc.is_in(groups, named_groups).to_numpy(zero_copy_only=False)
            # Take whole files, because a track or a segment of a long video has no group unless it has a sample.
            self._choose_rows(self._expand_to_same_bytes(is_match), "same person")
            if not len(named_groups):
                missing.append(f"a sample of the video {name!r}")
        return missing

    def add_relabelled(self, derived: Collection[int]) -> None:
        """Choose in derived datasets the entries that are chosen elsewhere for their person or licence.

        A derived dataset may have been made before such a label was corrected, so its own labels are not enough.
        Nothing happens if the first dataset is itself a derived one.

        Args:
            derived: The indices of the derived datasets, which are the repacks and those that the user did not name.
        """
        is_derived = np.isin(self._dataset_indices, list(derived))
        if not is_derived.any() or 0 in derived:
            return
        entry_names = _make_entry_names(self._ledger)
        for why in ("person", "may show the person", "licence"):
            self._choose_rows(mask_same_id(entry_names, (self.reasons == why) & ~is_derived) & is_derived, why)

        # Also choose the entries that an earlier takedown removed for their licence, unless they have since returned to
        # an original dataset with another licence.
        has_returned = mask_same_id(entry_names, ~is_derived)
        self._choose_rows(self._before.among("unlicensed", entry_names) & ~has_returned, "licence")

    def add_duplicates(self) -> None:
        """Choose the files that have the same bytes as a source of which nothing stays.

        A row that names a person is spared, as that may be somebody else.
        """
        is_unnamed = pc.is_null(
            pc.coalesce(qualify_names(self._ledger, "person_id"), self._ledger["may_show"])
        ).to_numpy()
        self._choose_rows(find_same_content(self._ledger, self._mask_removed_files()) & is_unnamed, "copy")
        self._choose_rows(self._expand_to_same_bytes(self._mask_removed_sources()) & is_unnamed, "copy")

    def add_marked_duplicates(self) -> None:
        """Choose the rows that curation has skipped as a duplicate of a source of which nothing stays."""
        is_duplicate = pc.is_valid(qualify_names(self._ledger, "duplicate_of")).to_numpy()
        self._choose_rows(self._expand_to_same_bytes(self._mask_removed_sources()) & is_duplicate, "copy")

    def add_unsampled_copies(self, root: int, entries: Collection[str], whole_entries: Collection[str]) -> None:
        """Record that some entries of the dataset with the index ``root`` have a copy among their unsampled tracks.

        Their sources then give no new samples.

        Args:
            entries: The ids of the entries.
            whole_entries: Those in which every tracked face is a copy. They are chosen, unless a dataset has a sample of
                them that stays.
        """
        if not entries:
            return
        has_copy, is_whole = (
            mask_among(self._ledger["clip_id"], pa.array(ids, pa.string())) & (self._dataset_indices == root)
            for ids in (entries, whole_entries)
        )
        self._loses_face_track |= has_copy
        has_sample = mask_same_id(_make_entry_names(self._ledger), mask_kept(self._ledger) & (self.reasons == ""))
        self._choose_rows(is_whole & ~has_sample, "copy")

    def add_replaced(self) -> None:
        """Choose the replaced rows of the sources that lose anything, because they may show the same face under other
        ids.
        """
        source_loses_something = mask_same_id(self._video_ids, self._mask_affected() & (self.reasons != "licence"))
        self._choose_rows(source_loses_something & self._ledger["replaced"].to_numpy(), _REPLACED)
        # Replaced rows keep their old licence when it is corrected, so the request's licence may not have matched them.
        source_is_unlicensed = mask_same_id(self._video_ids, self.reasons == "licence")
        self._choose_rows(source_is_unlicensed & self._ledger["replaced"].to_numpy(), "licence")

    def collect_keys(self, request: Request) -> frozenset[str]:
        """Return the receipt keys by which the requested names and the chosen entries are recognised if they come again.

        The keys for the content of videos come from :meth:`collect_content_keys`.
        """
        sources = qualify_names(self._ledger, "source_key")
        keys = self._list_name_keys(request) | {key_of("licence", name) for name in request.licences}
        keys.update(map(hash_person_name, self._list_names_to_bar(request.persons)))

        # Bar a source as a whole if nothing of it stays. Of any other source, bar only the removed entries and tracks.
        is_barred = (self.reasons != "") & (self.reasons != "licence") & (self.reasons != _REPLACED)
        in_removed_source = self._mask_removed_sources()
        in_affected_file = self._expand_to_same_bytes(self._mask_affected())

        # Remember the affected files by their paths. A ``lost`` key marks a source that loses some footage, but not
        # all.
        paths = {
            path
            for name in PATH_COLUMNS
            for path in self._ledger[name].filter(in_affected_file).unique().drop_null().to_pylist()
        }
        keys |= {*map(file_key, paths), *(key_of("archive", path) for path in self._source_names.archives)}
        keys |= {
            key_of("lost", name) for name in sources.filter(in_affected_file & ~in_removed_source).unique().to_pylist()
        }
        keys |= {key_of("source", name) for name in sources.filter(pa.array(in_removed_source)).unique().to_pylist()}

        # Bar single tracks with track keys. A ``clip`` key would also bar the entry's other tracks, which name it as
        # their `of_clip`.
        is_single_track = self._mask_single_tracks()
        keys.update(list_track_keys(self._ledger, is_single_track & ~(in_removed_source & self._was_taken_down)))

        # An ``unlicensed`` key bars nothing by itself. :meth:`add_relabelled` finds the entry by it in derived
        # datasets.
        unlicensed_entries = _make_entry_names(
            self._ledger.filter((self.reasons == "licence") & mask_kept(self._ledger))
        )
        keys |= {key_of("unlicensed", clip_id) for clip_id in unlicensed_entries.unique().to_pylist()}

        # Close the sources that lose single tracks or face tracks. Nothing is left to compare faces with, so a later
        # build could not tell whether a new sample of the source shows it.
        in_closed_source = self._find_closed_rows() | self._expand_to_same_bytes(
            (self.reasons == _RECOGNISED) | (self._loses_face_track & np.isin(self.reasons, ("", "copy")))
        )
        # Close the source of a removed row of a revision, because another build of the footage has other ids for it.
        in_closed_source |= is_barred & ~in_removed_source & self._ledger["revision"].is_valid().to_numpy()
        keys |= {key_of("closed", name) for name in sources.filter(pa.array(in_closed_source)).unique().to_pylist()}
        clip_ids = (
            self._ledger["clip_id"].filter(pa.array(is_barred & ~in_removed_source & ~is_single_track)).to_pylist()
        )
        return frozenset(keys | {key_of("clip", clip_id) for clip_id in clip_ids})

    def collect_requested_keys(self, request: Request) -> frozenset[str]:
        """Return keys that tell the requested rows from the other removed ones, when the takedown is repeated."""
        is_other = ~self.is_requested_whole & ~self._ledger["replaced"].to_numpy()
        in_whole_video = self.is_requested_whole & ~mask_same_id(self._video_ids, is_other)
        videos = self._ledger.filter(in_whole_video)
        names_by_kind = {
            "source": qualify_names(videos, "source_key"),
            "content": videos["file_checksum"],
            "clip": self._ledger["clip_id"].filter(self.is_requested_whole & ~in_whole_video),
        }
        return frozenset(self._list_name_keys(request)).union(
            (key_of(kind, name) for kind, names in names_by_kind.items() for name in names.drop_null().to_pylist()),
            list_track_keys(self._ledger, self.is_requested & ~self.is_requested_whole),
        )

    def collect_content_keys(self, surveys: Sequence[TakedownSurvey]) -> set[str]:
        """Return the receipt keys by which the affected videos are recognised from their bytes, under any name.

        Rows that are removed for their licence, now or by an earlier takedown, give no keys, because their footage may
        come back with another licence.

        Args:
            surveys: One per dataset, for :func:`add_stored_checksums`.
        """
        ledger = self._ledger
        is_affected = self._mask_affected() & (self.reasons != "licence")
        is_affected[is_affected.copy()] = ~self._before.among(
            "licence", ledger["licence"].filter(is_affected).fill_null("")
        )
        for dataset_index, survey in enumerate(surveys):
            blocks = ledger["part"].filter(is_affected & (self._dataset_indices == dataset_index)).unique().to_pylist()
            ledger = add_stored_checksums(ledger, dataset_index, survey, survey.unchanged.intersection(blocks))
        return set(
            list_content_keys(
                ledger, is_affected, is_affected & self._mask_removed_sources(), self._mask_removed_files()
            )
        )

    def collect_keys_without_checksums(self) -> frozenset[str]:
        """Return all keys that match an affected video by its name or ids alone, for the videos without a checksum.

        The takedown need not have all these keys, so the caller intersects them with its own.
        """
        return self._videos.list_keys_without_checksums(self._mask_affected() & (self.reasons != "licence"))

    def spare_namesakes(self, root: int, keys: frozenset[str]) -> tuple[frozenset[str], list[str]]:
        """Return those of ``keys`` that would hit another video in the dataset with the index ``root``, and the names
        of these videos.
        """
        return self._videos.spare_keys(root, keys, self._before.keys, self._mask_affected(), self.reasons == "")

    def list_other_tracks(self) -> pa.Table:
        """Return a table of the ``root`` and ``track`` of each track whose samples stay in a file that loses a single
        track.
        """
        is_remaining = self._find_closed_rows() & (self.reasons == "") & mask_kept(self._ledger)
        rows = pa.table({"root": self._ledger["root"], "track": get_track_ids(self._ledger)}).filter(
            pa.array(is_remaining)
        )
        return rows.group_by(rows.column_names).aggregate([])

    def get_named_source_rows(self) -> pa.Table:
        """Return the rows that are chosen for their source, and all rows of the files that lose a single track."""
        return self._ledger.filter(pa.array((self.reasons == "source") | self._find_closed_rows()))

    def get_remaining_rows(self, root: int) -> pa.Table:
        """Return the rows that stay in the dataset with the index ``root``."""
        in_dataset = self._dataset_indices == root
        return self._ledger.filter(in_dataset).filter(self.reasons[in_dataset] == "")

    def get_neighbouring_samples(self) -> pa.Table:
        """Return the rows of the samples that stay in files which lose something for a reason other than a licence."""
        in_affected_file = self._expand_to_same_bytes(self._mask_affected() & (self.reasons != "licence"))
        return self._ledger.filter(pa.array(in_affected_file & (self.reasons == "") & mask_kept(self._ledger)))

    def get_affected_source_rows(self, keys: frozenset[str]) -> pa.Table:
        """Return all rows of the files that lose anything now or have lost something before, and of files with the same
        bytes.

        Args:
            keys: Receipt keys. Their ``file`` and ``closed`` keys identify the files that have lost something before.
        """
        is_affected = self._mask_affected()
        for column, make_key in (
            (self._ledger["path"], file_key),
            (qualify_names(self._ledger, "source_key"), partial(key_of, "closed")),
        ):
            names = [name for name in column.unique().drop_null().to_pylist() if make_key(name) in keys]
            is_affected |= pc.is_in(column, pa.array(names, pa.string())).to_numpy()
        return self._ledger.filter(pa.array(self._expand_to_same_bytes(is_affected)))

    def _list_name_keys(self, request: Request) -> set[str]:
        """Return the keys of the requested sources and persons, as they were written and with each corpus's prefix."""
        corpora = self._ledger["dataset"].unique().drop_null().to_pylist()
        return {
            key_of(kind, name_variant)
            for kind, names in (("source", request.sources), ("person", request.persons))
            for name in names
            for name_variant in (name, *(f"{corpus}/{name}" for corpus in corpora))
        }

    def _list_names_to_bar(self, persons: Sequence[str]) -> set[str]:
        """Return the names of the requested persons that are to be kept out of every list of videos.

        A name of the form ``DATASET/NAME`` means that list alone, and is left out, as is a name that was taken down
        before. If a person is requested by id, the names of their removed samples are included, unless a remaining
        sample has them too.
        """
        ledger = self._ledger
        names = {
            name
            for name in persons
            if not is_person_id(name) and not mask_equal(qualify_names(ledger, "person_id"), name).any()
        }
        if any(map(is_person_id, persons)):
            removed_names, remaining_names = (
                ledger["person_id"].filter(mask & mask_kept(ledger))
                for mask in (self.reasons == _RECOGNISED, self.reasons == "")
            )
            names |= {*filter(None, removed_names.unique().to_pylist())} - {*remaining_names.unique().to_pylist()}
        return {name for name in names if key_of("person", name) not in self._before.keys}

    def _mask_affected(self) -> npt.NDArray[np.bool_]:
        """Return a mask of the rows that are chosen, or whose entry loses a face track."""
        return np.asarray((self.reasons != "") | self._loses_face_track, bool)

    def _mask_single_tracks(self) -> npt.NDArray[np.bool_]:
        """Return a mask of the rows that are removed for their track, and not for their whole entry.

        Tracks that match an earlier takedown count as such, because any wider keys for them exist already.
        """
        has_track = pc.is_valid(self._ledger["track"]).to_numpy()
        return np.asarray(
            has_track & (self._was_taken_down | np.isin(self.reasons, ("track", "copy", _RECOGNISED))), bool
        )

    def _find_closed_rows(self) -> npt.NDArray[np.bool_]:
        """Return a mask of the rows of the files that lose a single track, because it was named or is a copy.

        Nobody knows which other tracks of these files show the same face.
        """
        return self._expand_to_same_bytes(
            (self.reasons == "track") | (self._mask_single_tracks() & (self.reasons == "copy"))
        )

    def _mask_removed_sources(self) -> npt.NDArray[np.bool_]:
        """Return a mask of the chosen rows of sources that keep no current row, except the rows chosen for their licence."""
        source_stays = mask_same_id(self._video_ids, (self.reasons == "") & ~self._ledger["replaced"].to_numpy())
        return np.asarray((self.reasons != "") & (self.reasons != "licence") & ~source_stays, bool)

    def _mask_removed_files(self) -> npt.NDArray[np.bool_]:
        """Return a mask of those rows of entirely removed sources that stand for the whole file.

        A list may use only a time span of a file. So the source must have been named, or its rows must reach both the
        start and the end of the file.
        """
        in_removed_source = self._mask_removed_sources()

        # ``t0_s`` and ``t1_s`` bound an entry within its file. A null ``t1_s`` means that it runs to the end.
        end_masks = self._ledger["t0_s"].to_numpy() == 0, self._ledger["t1_s"].is_null().to_numpy()
        is_covered = np.all(
            [mask_same_id(self._video_ids, in_removed_source & reaches_end) for reaches_end in end_masks], axis=0
        )
        return np.asarray(in_removed_source & (is_covered | (self.reasons == "source")), bool)

    def _choose_rows(self, rows: npt.NDArray[np.bool_], why: str) -> None:
        """Choose the rows in the mask ``rows`` for the reason ``why``. Rows that are already chosen keep their reason."""
        self.reasons[rows & (self.reasons == "")] = why
        if why in _WHOLE_ENTRY_REASONS:
            self.is_requested_whole |= rows
        if why in _WHOLE_ENTRY_REASONS + _TRACK_REASONS:
            self.is_requested |= rows

    def _expand_to_same_bytes(self, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """Expand a mask to all rows of the same sources, and of the files that ``duplicate_of`` says have the same bytes."""
        ledger = self._ledger
        is_duplicate = qualify_names(ledger, "duplicate_of").is_valid()
        originals = with_columns(
            ledger, source_key=pc.if_else(is_duplicate, ledger["duplicate_of"], ledger["source_key"])
        )
        original_sources = self._videos.add_video_numbers(qualify_names(originals, "source_key"), originals)
        return np.asarray(pc.is_in(original_sources, original_sources.filter(pa.array(rows)).unique()).to_numpy(), bool)


def _make_entry_names(rows: pa.Table) -> pa.ChunkedArray:
    """Return a string for each row that identifies its entry across datasets, made of the entry's id and its file's
    checksum.
    """
    return join_columns(pa.table({"clip": get_entry_ids(rows), "file": rows["file_checksum"]}), "clip", "file")
