"""Chooses the rows that a takedown removes, and the keys that keep them out."""

import os
import re
from collections.abc import Collection, Sequence
from functools import cached_property, partial
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom._takedown.contents import find_same_content, list_content_keys
from faceloom._takedown.findings import Request
from faceloom._takedown.identity import find_same_tracks, find_taken_down, find_track_id_collisions, list_track_keys
from faceloom._takedown.lanes import StoredLane
from faceloom._takedown.rows import (
    add_stored_checksums,
    join_columns,
    mask_equal,
    mask_kept,
    mask_same_id,
    qualify_names,
)
from faceloom._takedown.survey import TakedownSurvey
from faceloom.errors import UserError
from faceloom.managing._people.ids import is_person_id
from faceloom.managing.relations import SCHEMA as RELATIONS
from faceloom.managing.relations import clip_of
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.receipts import KeptOut, _hash_person_name, file_key, key_of
from faceloom.shards._side_tables.relations import related
from faceloom.storage._archives.names import split_member_path

_RECOGNISED = "recognised"
_REPLACED = "replaced"
_PATHS = ("path", "path_now")
_FIRST = re.compile(r"~1(?=(\.[^./]*)?$)")
"""``talks/a~1.mp4`` is the source ``talks/a.mp4``, and no path. The next file of that name has the key ``a~2.mp4``."""


class TakedownSelection:
    """Which rows of a ledger are chosen, and why; the reason is empty for the others."""

    def __init__(self, ledger: pa.Table, taken_before: KeptOut) -> None:
        self._ledger = ledger
        self._before = taken_before
        self._roots = ledger["root"].to_numpy()
        self.why = np.full(len(ledger), "", dtype=object)
        self._taken_before = find_taken_down(ledger, taken_before)
        self.why[self._taken_before] = "taken down"
        self._with_lanes = np.zeros(len(ledger), bool)
        """The own rows of clips that lose a lane."""
        self._archives: set[str] = set()

    def find_listed_tracks(self, persons: Sequence[str]) -> pa.Array:
        """The tracks that have one of these names in the user's list."""
        names = pa.array(persons, pa.string())
        columns = self._ledger["person_id"], qualify_names(self._ledger, "person_id")
        return get_track_ids(self._ledger.filter(pc.or_(*(pc.is_in(column, names) for column in columns))))

    def add_named(self, request: Request, known: Collection[str]) -> list[str]:
        """Choose what the request names. Returns the names that nothing has, unless they are of ``known`` people."""
        missing = []
        for kind, names, columns in (
            ("source", request.sources, ("source_key", *_PATHS)),
            ("person", request.persons, ("person_id",)),
            ("licence", request.licences, ("licence",)),
        ):
            for name in names:
                rows = np.zeros(len(self._ledger), bool)
                for column in columns:
                    rows |= mask_equal(self._ledger[column], name)
                if kind != "licence":
                    rows |= mask_equal(qualify_names(self._ledger, columns[0]), name)
                if kind == "source":
                    rows = self._find_source(name, rows)
                    rows |= self._same_bytes(rows)
                    rows |= find_same_content(self._ledger, rows)
                self._add(rows, kind)
                if kind == "person":
                    maybe = mask_equal(self._ledger["may_show"], name) | mask_equal(
                        qualify_names(self._ledger, "may_show"), name
                    )
                    self._add(maybe, "may show the person")
                    rows |= maybe
                if not rows.any() and not (kind == "person" and name in known):
                    missing.append(f"the {kind} {name!r}")
        return missing

    def add_tracks(self, samples: Sequence[str], root: int | None = None) -> list[str]:
        """Choose the tracks of ``samples``, or their clips if they have none. Returns those samples that nothing has.

        An id means what it does in the dataset ``root``, by default in the first one that has it.
        """
        missing = []
        for name in samples:
            named = mask_equal(self._ledger["clip_id"], name) | mask_equal(self._ledger["track"], name)
            if not named.any():
                missing.append(f"the sample {name!r}")
                continue
            # If it has gone from there, the receipt says what it meant.
            first = 0 if key_of("track", name) in self._before.keys else self._roots[named].min()
            self._add(
                find_same_tracks(self._ledger, named & (self._roots == (first if root is None else root))), "track"
            )
        return missing

    def add_lanes(self, root: int, rows: Collection[str], lanes: Sequence[StoredLane]) -> None:
        """Choose the tracks and clips with the ids ``rows`` in ``root``, and note the clips that lose one of ``lanes``."""
        if not rows and not lanes:
            return
        ids = self._ledger["clip_id"]
        names = pa.array(rows, pa.string())
        named = pc.or_(pc.is_in(ids, names), pc.is_in(get_track_ids(self._ledger), names)).to_numpy()
        self._add(find_same_tracks(self._ledger, named & (self._roots == root)), _RECOGNISED)
        self._with_lanes |= pc.is_in(ids, pa.array([lane.clip_id for lane in lanes], pa.string())).to_numpy()

    def list_tracks(self, root: int, why: str) -> pa.Array:
        """The tracks of the dataset ``root`` that are chosen for this reason."""
        return get_track_ids(self._ledger.filter((self.why == why) & (self._roots == root)))

    def add_found_tracks(self, root: int, tracks: pa.ChunkedArray, why: str) -> None:
        """Choose the ``tracks`` of the dataset ``root``."""
        named = np.asarray(pc.is_in(get_track_ids(self._ledger), tracks), bool) & (self._roots == root)
        self._add(find_same_tracks(self._ledger, named), why)

    def add_people(self, clips: Sequence[str], relations: Sequence[pa.Table]) -> list[str]:
        """Choose all clips that may show the people of ``clips``. Returns those clips that nothing has."""
        missing = []
        groups = self._of_relations("person_group", relations)
        for name in clips:
            named = mask_equal(self._ledger["clip_id"], name) | mask_equal(self._ledger["source_key"], name)
            of_people = groups.filter(pa.array(named)).drop_null().unique()
            rows = named | pc.is_in(groups, of_people).to_numpy(zero_copy_only=False)
            self._add(self._same_bytes(rows), "same person")  # a track or piece without a sample has no group
            if not len(of_people):
                missing.append(f"a sample of the clip {name!r}")
        return missing

    def add_relabelled(self, derived: Collection[int]) -> None:
        """Choose the same clips in the ``derived`` datasets, which may have been made before a label was corrected."""
        is_derived = np.isin(self._roots, list(derived))
        if not is_derived.any() or 0 in derived:
            return
        clips = _name_clips(self._ledger)
        for why in ("person", "may show the person", "licence"):
            self._add(mask_same_id(clips, (self.why == why) & ~is_derived) & is_derived, why)
        has_returned = mask_same_id(clips, ~is_derived)  # with another licence
        self._add(self._before.among("unlicensed", clips) & ~has_returned, "licence")

    def add_duplicates(self) -> None:
        """Choose files with the same bytes as a source of which nothing stays, except originals that name another person."""
        unnamed = pc.is_null(pc.coalesce(qualify_names(self._ledger, "person_id"), self._ledger["may_show"])).to_numpy()
        duplicate = pc.is_valid(qualify_names(self._ledger, "duplicate_of")).to_numpy()
        self._add(find_same_content(self._ledger, self._of_whole_files()) & unnamed, "copy")
        self._add(self._same_bytes(self._of_whole_sources()) & (unnamed | duplicate), "copy")

    def add_copies(self, relations: Sequence[pa.Table]) -> None:
        """Choose the copies of what is chosen, unless it is chosen for its licence alone."""
        best = pc.coalesce(self._of_relations("copy_of", relations), get_track_ids(self._ledger))
        chosen = (self.why != "") & (self.why != "licence")
        self._add(mask_same_id(best, chosen) & ~find_track_id_collisions(self._ledger, chosen), "copy")

    def add_same_footage(self, root: int, copies: pa.Table) -> None:
        """Like :meth:`add_copies`, for the ``copies`` that the build of the dataset ``root`` has found."""
        if len(copies):
            footage = copies["footage"].take(pc.index_in(get_track_ids(self._ledger), copies["track"].combine_chunks()))
            known = footage.is_valid().to_numpy() & (self._roots == root)
            found = known & mask_same_id(footage, known & (self.why != "") & (self.why != "licence"))
            self._add(find_same_tracks(self._ledger, found), "copy")

    def add_replaced(self) -> None:
        """Choose the replaced rows of sources that lose anything. They may show the same face under other ids."""
        losing = mask_same_id(qualify_names(self._ledger, "source_key"), self._losing() & (self.why != "licence"))
        self._add(losing & self._ledger["replaced"].to_numpy(), _REPLACED)
        # A corrected licence is only in the rows that count.
        unlicensed = mask_same_id(qualify_names(self._ledger, "source_key"), self.why == "licence")
        self._add(unlicensed & self._ledger["replaced"].to_numpy(), "licence")

    def collect_keys(self, request: Request) -> frozenset[str]:
        """By what the chosen clips are recognised if they come again."""
        sources = qualify_names(self._ledger, "source_key")
        found = {key_of("licence", name) for name in request.licences}
        datasets = self._ledger["dataset"].unique().drop_null().to_pylist()
        for kind, names in (("source", request.sources), ("person", request.persons)):
            for name in names:
                found |= {key_of(kind, qualified) for qualified in (name, *(f"{each}/{name}" for each in datasets))}
        found.update(map(_hash_person_name, self._list_names(request.persons)))
        # Of a source that stays in part, only these clips are recognised.
        gone = (self.why != "") & (self.why != "licence") & (self.why != _REPLACED)
        whole = self._of_whole_sources()
        losing = self._same_bytes(self._losing())
        paths = {path for name in _PATHS for path in self._ledger[name].filter(losing).unique().drop_null().to_pylist()}
        found |= {*map(file_key, paths), *(key_of("archive", path) for path in self._archives)}
        found |= {key_of("lost", name) for name in sources.filter(losing & ~whole).unique().to_pylist()}
        found |= {key_of("source", name) for name in sources.filter(pa.array(whole)).unique().to_pylist()}
        # The id of a clip would also bar its other tracks, which name it as their ``of_clip``.
        alone = self._single_tracks()
        found.update(list_track_keys(self._ledger, alone & ~(whole & self._taken_before)))
        unlicensed = _name_clips(self._ledger.filter((self.why == "licence") & mask_kept(self._ledger)))
        found |= {key_of("unlicensed", clip) for clip in unlicensed.unique().to_pylist()}
        closed = self._find_closed_rows() | self._same_bytes(
            (self.why == _RECOGNISED) | (self._with_lanes & (self.why == ""))
        )
        # Another build of the footage has other ids for these rows.
        closed |= gone & ~whole & self._ledger["revision"].is_valid().to_numpy()
        found |= {key_of("closed", name) for name in sources.filter(pa.array(closed)).unique().to_pylist()}
        clips = self._ledger["clip_id"].filter(pa.array(gone & ~whole & ~alone)).to_pylist()
        return frozenset(found | {key_of("clip", clip) for clip in clips})

    def collect_content_keys(self, surveys: Sequence[TakedownSurvey]) -> set[str]:
        """By what their videos are recognised under other names. Footage may come back with another licence."""
        ledger = self._ledger
        losing = self._losing() & (self.why != "licence")
        losing[losing.copy()] = ~self._before.among("licence", ledger["licence"].filter(losing).fill_null(""))
        for number, survey in enumerate(surveys):
            parts = ledger["part"].filter(losing & (self._roots == number)).unique().to_pylist()
            ledger = add_stored_checksums(ledger, number, survey, survey.unchanged.intersection(parts))
        return set(list_content_keys(ledger, losing, losing & self._of_whole_sources(), self._of_whole_files()))

    def list_other_tracks(self) -> pa.Table:
        """``root`` and ``track`` of the tracks with samples that stay in closed sources."""
        stay = self._find_closed_rows() & (self.why == "") & mask_kept(self._ledger)
        rows = pa.table({"root": self._ledger["root"], "track": get_track_ids(self._ledger)}).filter(pa.array(stay))
        return rows.group_by(rows.column_names).aggregate([])

    def get_named_source_rows(self) -> pa.Table:
        """All rows of the sources that were named, or that lose a track."""
        return self._ledger.filter(pa.array((self.why == "source") | self._find_closed_rows()))

    def get_remaining_rows(self, root: int) -> pa.Table:
        """The rows that stay in one dataset."""
        own = self._roots == root
        return self._ledger.filter(own).filter(self.why[own] == "")

    def get_neighbouring_samples(self) -> pa.Table:
        """The rows of the samples that stay in sources from which a person goes."""
        losing = self._same_bytes(self._losing() & (self.why != "licence"))
        return self._ledger.filter(pa.array(losing & (self.why == "") & mask_kept(self._ledger)))

    def get_affected_source_rows(self, keys: frozenset[str]) -> pa.Table:
        """All rows of the files that lose any row, or have lost one by ``keys``, and of files with the same bytes."""
        losing = self._losing()
        for column, key in (
            (self._ledger["path"], file_key),
            (qualify_names(self._ledger, "source_key"), partial(key_of, "closed")),
        ):
            names = [name for name in column.unique().drop_null().to_pylist() if key(name) in keys]
            losing |= pc.is_in(column, pa.array(names, pa.string())).to_numpy()
        return self._ledger.filter(pa.array(self._same_bytes(losing)))

    def _list_names(self, persons: Sequence[str]) -> set[str]:
        """The names of the ``persons`` that other lists may use. ``DATASET/NAME`` means that list alone."""
        ledger = self._ledger
        names = {
            name
            for name in persons
            if not is_person_id(name) and not mask_equal(qualify_names(ledger, "person_id"), name).any()
        }
        if any(map(is_person_id, persons)):
            losing, staying = (
                ledger["person_id"].filter(rows & mask_kept(ledger))
                for rows in (self.why == _RECOGNISED, self.why == "")
            )
            names |= {*filter(None, losing.unique().to_pylist())} - {*staying.unique().to_pylist()}
        return {name for name in names if key_of("person", name) not in self._before.keys}

    def _find_source(self, name: str, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """The ``rows`` that have this key or path, or else what ``name`` means today. Refuses a name of different videos."""
        ledger = self._ledger
        sources = qualify_names(self._ledger, "source_key")
        if not rows.any() and (first := mask_equal(sources, _FIRST.sub("", name))).any():
            return first
        if not rows.any() and (inside := self._match_container(name)).any():
            return inside
        at_path = mask_equal(ledger["path_now"], str(Path(name).absolute())) | mask_equal(
            ledger["path_now"], os.path.realpath(name)
        )
        has_name = pc.ends_with(ledger["path_now"], f"/{name}").fill_null(False).to_numpy()
        keys = pc.binary_join_element_wise("/", ledger["source_key"], "")
        today = has_name & ~pc.ends_with(keys, f"/{name}").fill_null(False).to_numpy()
        if not rows.any() and today.any() and len(paths := ledger["path_now"].filter(has_name).unique()) > 1:
            raise UserError(f"--source {name} may mean {paths[0]} or {paths[1]}; give its whole path")
        rivals = at_path if mask_equal(sources, name).any() else at_path | (today & self._is_renamed)
        rows = rows if rows.any() else np.asarray(today | at_path, bool)
        meant = with_columns(ledger, name=sources).filter((rows | rivals) & ~ledger["replaced"].to_numpy())
        if len(choices := _list_videos(meant)) > 1:
            raise UserError(f"--source {name} has stood for several videos; give one or more of {', '.join(choices)}")
        return rows

    @cached_property
    def _is_renamed(self) -> npt.NDArray[np.bool_]:
        names = (pc.replace_substring_regex(self._ledger[each], "(?s)^.*/", "") for each in ("source_key", "path_now"))
        return np.asarray(pc.not_equal(*names).fill_null(False), bool)

    def _match_container(self, name: str) -> npt.NDArray[np.bool_]:
        """The rows from the archive, or the folder of frames, whose path is or ends with ``name``."""
        name = name.rstrip("!/")
        holders = self._container_paths
        known = {path for column in holders for path in column.unique().drop_null().to_pylist()}
        found = known & {name, str(Path(name).absolute()), os.path.realpath(name)}
        found = found or {path for path in known if path.endswith(f"/{name}")}
        rows = np.logical_or(*(pc.is_in(column, pa.array(found, pa.string())) for column in holders))
        if len(found) > 1 and len(meant := holders[-1].filter(rows).unique()) > 1:
            raise UserError(f"--source {name} may mean {meant[0]} or {meant[1]}; give its whole path")
        self._archives |= found
        return np.asarray(rows, bool)

    @cached_property
    def _container_paths(self) -> list[pa.Array]:
        """:func:`_find_holder` of each row, as it was decided and today."""
        coded = (self._ledger[name].combine_chunks().dictionary_encode() for name in _PATHS)
        return [
            pa.array(map(_find_holder, each.dictionary.to_pylist()), pa.string()).take(each.indices) for each in coded
        ]

    def _losing(self) -> npt.NDArray[np.bool_]:
        return np.asarray((self.why != "") | self._with_lanes, bool)

    def _single_tracks(self) -> npt.NDArray[np.bool_]:
        """The rows that go for their track, not for their clip. Those that went before have their keys already."""
        of_track = pc.is_valid(self._ledger["track"]).to_numpy()
        return np.asarray(of_track & (self._taken_before | np.isin(self.why, ("track", "copy", _RECOGNISED))), bool)

    def _find_closed_rows(self) -> npt.NDArray[np.bool_]:
        """The rows of files that lose a face whose other tracks are not known."""
        return self._same_bytes((self.why == "track") | (self._single_tracks() & (self.why == "copy")))

    def _of_whole_sources(self) -> npt.NDArray[np.bool_]:
        """The rows of sources of which nothing stays, unless they are chosen for their licence alone."""
        sources = qualify_names(self._ledger, "source_key")
        stays = mask_same_id(sources, (self.why == "") & ~self._ledger["replaced"].to_numpy())
        return np.asarray((self.why != "") & (self.why != "licence") & ~stays, bool)

    def _of_whole_files(self) -> npt.NDArray[np.bool_]:
        """The rows of :meth:`_of_whole_sources` that stand for all of their file. A list may have only a span of it."""
        sources = qualify_names(self._ledger, "source_key")
        whole = self._of_whole_sources()
        ends = self._ledger["t0_s"].to_numpy() == 0, self._ledger["t1_s"].is_null().to_numpy()
        is_covered = np.all([mask_same_id(sources, whole & end) for end in ends], axis=0)
        return np.asarray(whole & (is_covered | (self.why == "source")), bool)

    def _add(self, rows: npt.NDArray[np.bool_], why: str) -> None:
        self.why[rows & (self.why == "")] = why

    def _same_bytes(self, rows: npt.NDArray[np.bool_]) -> npt.NDArray[np.bool_]:
        """The rows of files with the same bytes as the sources of ``rows``."""
        sources, originals = (qualify_names(self._ledger, name) for name in ("source_key", "duplicate_of"))
        original = pc.coalesce(originals, sources)
        return np.asarray(pc.is_in(original, original.filter(pa.array(rows)).unique()).to_numpy(), bool)

    def _of_relations(self, column: str, relations: Sequence[pa.Table]) -> pa.ChunkedArray:
        """A column of :mod:`faceloom.managing.relations` for each row; null where nobody has looked."""
        known = pa.concat_tables([RELATIONS.empty_table(), *relations])
        return related(self._ledger, known)[column]


def _list_videos(rows: pa.Table) -> list[str]:
    """For each video in these ``rows``, a ``name`` that means no other. A backup may have another version under that name."""
    by_file = {
        row["file_checksum"]: row for row in rows.select(["file_checksum", "name", "path_now"]).drop_null().to_pylist()
    }
    paths = {row["name"]: row["path_now"] for row in by_file.values()}
    names = []
    for name in sorted(paths):
        is_shadowed = any(path.endswith(f"/{name}") for other, path in paths.items() if other != name)
        suffix = Path(name).suffix
        names.append(f"{name.removesuffix(suffix)}~1{suffix}" if is_shadowed else name)
    return names


def _name_clips(rows: pa.Table) -> pa.ChunkedArray:
    return join_columns(pa.table({"clip": clip_of(rows), "file": rows["file_checksum"]}), "clip", "file")


def _find_holder(path: str) -> str | None:
    """The archive or the folder of frames that holds the source at ``path``."""
    if member := split_member_path(path):
        return member[0]
    folder, _, name = path.rpartition("/")
    return folder if "{n}" in name else None
