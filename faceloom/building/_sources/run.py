"""What a build does about renamed, changed, missing and failed sources, before it plans the curation."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_unless
from faceloom.building._footage import is_clip_list
from faceloom.building._request import BuildRequest
from faceloom.building._sources.changes import find_changed
from faceloom.building._sources.combining import CorpusManifest
from faceloom.building._sources.joining import join_sources
from faceloom.building._sources.renaming import find_taken_down_files, restore_known_names, write_renamed_manifest
from faceloom.building._sources.tables import (
    SOURCE_NAME_COLUMNS,
    Flags,
    get_latest_paths,
    is_in_array,
    keep_rows,
    list_sources,
    look_up_sources,
    parse_sizes,
    read_curated_sources,
    stamp_paths,
    to_bool_mask,
)
from faceloom.curation._pipeline.contents import SourceChecksumReader
from faceloom.curation._planning.revisions import (
    RevisionIndex,
    find_clips_hit_by_defects,
    find_failed_clips,
    hash_manifest_sources,
    plan_revision,
    read_revisions,
)
from faceloom.curation.manifest._stamps import MISSING_SIZE
from faceloom.curation.manifest._survey import get_listing_cache
from faceloom.curation.manifest._unboxed import find_taken_down
from faceloom.curation.manifest.clips import Manifest, open_manifest
from faceloom.curation.manifest.ingest import _escape_unprintable
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.shards._side_tables.receipts import KeptOut, Receipt, read_receipts
from faceloom.shards._side_tables.sources import PATH_COLUMNS, SCHEMA, SOURCES_NAME, read_sources, strip_audio_checksums
from faceloom.shards.dataset import DatasetRecord, _Revision
from faceloom.storage._whole_files import write_table

_NAMED = 10


@dataclass(frozen=True)
class SourceComparison:
    """How the listed footage differs from the footage that ``dataset`` has judged."""

    dataset: Path
    revision: _Revision | None
    continues: bool
    """Whether the footage belongs to the dataset, even if none of its clips is there yet."""
    lines: list[str]
    counts: dict[str, int]
    """The numbers of sources, for ``--plan``."""
    stored: pa.Table
    seen: pa.Table
    """The old and the new ``sources.parquet``."""
    reads_analysis: bool
    """Whether the ledger lacks checksums, so that each build needs the analysis for them."""
    by_manifest: dict[Path, pa.ChunkedArray]
    """If several manifests are given: the sources of each, as the dataset names them."""

    def store_listing(self, seen: pa.Table) -> None:
        """Remember the listing. The caller holds a lease."""
        if not seen.equals(self.stored):
            write_table(self.dataset / SOURCES_NAME, seen)


def compare_sources(
    request: BuildRequest,
    path: Path,
    reused: Sequence[Path],
    join: Callable[[], object],
    parts: Sequence[CorpusManifest] = (),
) -> SourceComparison:
    """Compare the manifest at ``path`` with the dataset, and give its sources their names from there or from ``reused``.

    Writes nothing to the output. ``join`` joins a running cluster. ``parts`` are the manifests that were combined
    into ``path``. Raises :class:`UserError`.
    """
    dataset = request.dataset
    contents = SourceChecksumReader(join)
    receipts = read_receipts(request.dataset)
    revisions = read_revisions(dataset)
    stored = read_sources(dataset)
    judged = read_curated_sources(dataset, revisions)
    theirs = [read_curated_sources(each, read_revisions(each)) for each in reused]
    known = [join_sources(theirs, list(map(read_sources, reused)))] if reused else []
    seen = _merge(stored, _list_taken_down(known[0][1])) if known else stored
    manifest, listed, lines = _rename(path, [*known, (_with_forgotten(request, judged), seen)], receipts, contents)
    was = look_up_sources(judged, listed["source"])
    last = look_up_sources(seen, listed["source"])
    numbers = RevisionIndex(revisions).get_source_revisions(np.asarray(listed["source"]))
    counts = np.asarray(listed["row"]) < manifest.count(request.limit)

    asked = with_columns(listed, revision=numbers, stamp=null_unless(counts, listed["stamp"]))
    changed, unread = find_changed(dataset, asked, was, last, contents)
    _refuse_namesakes(request, listed["path"], get_latest_paths(was, last), changed, counts)
    barred = _find_barred(KeptOut.of(receipts), manifest, with_columns(was, source=listed["source"]), changed)
    barred |= changed & to_bool_mask(last["taken_down"].is_valid())
    changed &= ~barred
    failed = []
    if request.retry_failed:
        failed = find_failed_clips(dataset, manifest, request.limit)
    elif to_bool_mask(judged["defect"]).any():
        failed = find_clips_hit_by_defects(dataset, manifest, request.limit)
    revision = plan_revision(dataset, listed["source"].filter(changed).to_pylist(), failed)
    numbers[changed] = len(revisions) + 1

    is_missing = to_bool_mask(pc.equal(listed["size"], MISSING_SIZE))
    is_judged = to_bool_mask(was["source"].is_valid())
    is_settled = counts & ~unread & ~barred & ~(is_missing & to_bool_mask(last["source"].is_valid()))
    now = _describe(with_columns(listed, revision=numbers), was, last, is_settled)
    seen = _merge(now.filter(counts | is_judged), seen)
    missing = _find_missing(judged, seen, keep_rows(listed, np.flatnonzero(~is_missing)))
    seen = _note_unread_photos(request, _mark_missing(seen, missing))
    again = "the file has changed, and is decided again; its earlier samples are left out, until you add --restore KEY"
    lines += format_source_note(listed.filter(changed & is_judged), again)
    lines += format_source_note(
        listed.filter(barred & is_judged), "the file has changed, but is not decided again after a takedown"
    )
    lines += format_source_note(listed.filter(unread), "the file cannot be read, so it may have changed unnoticed")
    lines += _tell_missing(request, missing)
    lines += _tell_unsearched(receipts, listed.filter(changed | (to_bool_mask(was["failed"]) & bool(failed))))
    for origin, own in zip(reused, theirs, strict=True):
        omitted = ~is_in_array(own["source"], listed["source"].filter(~is_missing)) & ~is_in_array(
            own["source"], judged["source"]
        )
        omitted &= ~to_bool_mask(own["failed"]) & to_bool_mask(own["duplicate_of"].is_null())
        # A video that has lost its name to the joining is not read to look for it.
        omitted &= is_in_array(own["source"], known[0][0]["source"]) | ~is_in_array(
            parse_sizes(own["checksum"]), listed["size"]
        )
        lines += format_source_note(
            own.filter(omitted), f"not in this footage, so only {origin} has its clips; keep that build"
        )
    if request.retry_failed or failed:
        lines.append(f"trying {pluralize(len(failed), 'failed clip', grouped=True)} again")
    continues = not is_missing.all() and (_continues(listed, judged, missing) or _lists_more(request, listed, judged))
    tally = {"new": (counts & ~is_judged).sum(), "changed": (changed & is_judged).sum(), "gone": len(missing)}
    reads_analysis = bool(to_bool_mask(judged["older"]).any())
    by_manifest = {
        part.manifest.path: listed["source"].filter(np.isin(listed["given"], part.sources)) for part in parts
    }
    return SourceComparison(dataset, revision, continues, lines, tally, stored, seen, reads_analysis, by_manifest)


def describe_missing_files(request: BuildRequest) -> list[str]:
    """A note on the files that the dataset misses, if nothing could be listed. Their disk may only be unmounted."""
    dataset = request.dataset
    judged = read_curated_sources(dataset, read_revisions(dataset))
    seen = read_sources(dataset)
    return [*_tell_missing(request, _find_missing(judged, seen, seen[:0]))]


def rename_for_repair(request: BuildRequest, path: Path, join: Callable[[], object]) -> None:
    """Give the sources of the manifest at ``path`` the names that they have in the damaged dataset."""
    dataset = request.dataset
    tables = []
    with suppress(UserError):
        tables.append(read_curated_sources(dataset, read_revisions(dataset)))
    with suppress(UserError):  # the sources of a lost fragment are recognised by their stamps
        last = list_sources(open_manifest(request.manifest)).select([*SOURCE_NAME_COLUMNS, "source", "path"])
        last = last.filter(~is_in_array(last["source"], tables[0]["source"])) if tables else last
        tables.append(with_columns(last, checksum=pa.nulls(len(last), pa.string()), failed=np.zeros(len(last), bool)))
    if tables:
        known = pa.concat_tables(tables, promote_options="default"), read_sources(dataset)
        _rename(path, [known], read_receipts(dataset), SourceChecksumReader(join))


def _with_forgotten(request: BuildRequest, judged: pa.Table) -> pa.Table:
    """``judged`` and the sources of emptied blocks. They must return under the names that their decisions have."""
    with suppress(UserError):
        if any(each.cause == "repair" for each in DatasetRecord.load(request.dataset).history):
            last = list_sources(open_manifest(request.manifest)).select([*SOURCE_NAME_COLUMNS, "source", "path"])
            forgotten = last.filter(~is_in_array(last["source"], judged["source"]))
            return pa.concat_tables([judged, forgotten], promote_options="default")
    return judged


def _rename(
    path: Path, known: list[tuple[pa.Table, pa.Table]], receipts: list[Receipt], contents: SourceChecksumReader
) -> tuple[Manifest, pa.Table, list[str]]:
    """Rewrite the manifest, if need be. ``known`` has what each dataset has judged and seen; the last one decides."""
    manifest = open_manifest(path)
    given = list_sources(manifest)
    listed = with_columns(given, given=given["source"])
    for judged, seen in known:
        listed = restore_known_names(listed, judged, seen, contents)
    returned = find_taken_down_files(listed, known, receipts, contents)
    lines = [
        *format_source_note(
            given.filter(returned), "left out, because clips of this file were taken down under another name"
        )
    ]
    if returned.all():
        raise UserError(f"{lines[0].removeprefix('note: ')}; give other footage")
    if returned.any() or not listed["source"].equals(given["source"]):
        write_renamed_manifest(
            manifest, with_columns(listed.select(SOURCE_NAME_COLUMNS), source=given["source"]).filter(~returned), path
        )
        manifest = open_manifest(path)
        listed = listed.filter(~returned)
        listed = with_columns(listed, row=pc.index_in(listed["source"], pa.array(hash_manifest_sources(manifest))))
    judged, seen = (look_up_sources(table, listed["source"]) for table in known[-1])
    if moved := int(to_bool_mask(pc.not_equal(listed["path"], get_latest_paths(judged, seen))).sum()):
        lines.append(f"recognised {pluralize(moved, 'moved or renamed video', grouped=True)}")
    is_namesake = to_bool_mask(listed["namesake"]) & to_bool_mask(seen["source"].is_null())
    lines += format_source_note(
        listed.filter(is_namesake), "a new source, because its name stood for other footage before"
    )
    return manifest, listed, lines


def _refuse_namesakes(
    request: BuildRequest, paths: pa.ChunkedArray, before: pa.ChunkedArray, changed: Flags, counts: Flags
) -> None:
    """``tuesday/clips/1.mp4`` has the dataset and the key of ``monday/clips/1.mp4``, but must not replace it."""
    known = counts & to_bool_mask(before.is_valid())
    if not known.any() or not changed[known].all():
        return
    paths, before = paths.filter(known), before.filter(known)
    folders = (pc.replace_substring_regex(each, "[^/]+$", "") for each in (paths, before))
    if to_bool_mask(pc.not_equal(*folders)).all() and (stamp_paths(before)["size"] != MISSING_SIZE).all():
        raise UserError(
            f"{request.dataset} has other videos under the same names, such as {before[0]} for {paths[0]}; to add the new "
            f"ones, give a folder that has both; to replace the old ones, move these away"
        )


def _find_barred(taken_down: KeptOut, manifest: Manifest, judged: pa.Table, changed: Flags) -> Flags:
    """Which ``changed`` sources have lost anything in a takedown. Under new ids, that would come back."""
    barred = np.zeros(len(judged), bool)
    if changed.any() and taken_down:
        barred[changed] = [bool(row["path"]) and taken_down.may_show(row) for row in judged.filter(changed).to_pylist()]
        sources = np.asarray(judged["source"])
        of_clips = hash_manifest_sources(manifest)
        barred |= np.isin(sources, of_clips[find_taken_down(manifest, np.isin(of_clips, sources[changed]), taken_down)])
    return barred


def _describe(listed: pa.Table, judged: pa.Table, last: pa.Table, is_settled: Flags) -> pa.Table:
    """The new rows of ``sources.parquet``. A source keeps its ``last`` stamp until its content is settled."""
    has_moved = to_bool_mask(judged["scattered"])
    for name in PATH_COLUMNS:
        has_moved |= to_bool_mask(pc.not_equal(listed[name], judged[name]))
    columns = {name: pc.if_else(is_settled, listed[name], last[name]) for name in ("revision", "size", "stamp")}
    columns |= {name: null_unless(has_moved, listed[name]) for name in PATH_COLUMNS}
    return with_columns(last, source=listed["source"], missing=np.zeros(len(last), bool), **columns)


def _list_taken_down(seen: pa.Table) -> pa.Table:
    lost = seen.filter(seen["taken_down"].is_valid())
    return with_columns(lost, **{name: pa.nulls(len(lost), pa.string()) for name in PATH_COLUMNS})


def _merge(rows: pa.Table, older: pa.Table) -> pa.Table:
    others = older.filter(~is_in_array(older["source"], rows["source"]))
    return pa.concat_tables([rows.cast(SCHEMA), others]).sort_by("source")


def _find_missing(judged: pa.Table, seen: pa.Table, present: pa.Table) -> pa.Table:
    """The judged sources whose files are gone, or are other sources now. A source that is merely not listed is not."""
    others = judged.filter(~is_in_array(judged["source"], present["source"]))
    last = look_up_sources(seen, others["source"])
    paths = get_latest_paths(others, last)
    # A list may give one file several names.
    present = present.filter(is_in_array(present["path"], paths))
    heirs = look_up_sources(judged, present["source"].take(pc.index_in(paths, present["path"])))
    is_taken = to_bool_mask(
        pc.not_equal(strip_audio_checksums(heirs["checksum"]), strip_audio_checksums(others["checksum"]))
    )
    return others.filter((stamp_paths(paths)["size"] == MISSING_SIZE) | to_bool_mask(last["missing"]) | is_taken)


def _mark_missing(seen: pa.Table, missing: pa.Table) -> pa.Table:
    return with_columns(seen, missing=to_bool_mask(seen["missing"]) | is_in_array(seen["source"], missing["source"]))


def _note_unread_photos(request: BuildRequest, seen: pa.Table) -> pa.Table:
    """A takedown must say that it has not searched them."""
    if request.stills is not None:
        return seen.filter(seen["unread_photos"].is_null())
    photos = sum(get_listing_cache().unread_photos.values())
    footage = _escape_unprintable(str(request.footage.absolute()))
    if not photos or is_clip_list(request.footage):
        return seen.filter(~to_bool_mask(pc.equal(seen["unread_photos"], footage)))
    return _merge(pa.Table.from_pylist([{"source": 0, "size": photos, "unread_photos": footage}], SCHEMA), seen)


def _tell_unsearched(receipts: list[Receipt], again: pa.Table) -> Iterator[str]:
    unsearched = KeptOut(frozenset(key for receipt in receipts for key in receipt.unsearched))
    names = pc.binary_join_element_wise(*again.select(SOURCE_NAME_COLUMNS).columns, "/")
    what = "could not be searched when a person was taken down; look for them with `faceloom people`"
    return format_source_note(again.filter(unsearched.among("source", names)), what)


def _lists_more(request: BuildRequest, listed: pa.Table, judged: pa.Table) -> bool:
    """Whether the footage is a list of other clips from the dataset's folders."""
    if not len(judged):
        return False
    ours, theirs = (pc.replace_substring_regex(each["path"], "[^/]+$", "").unique() for each in (listed, judged))
    return bool(is_in_array(ours, theirs).any()) and is_clip_list(request.footage)


def _continues(listed: pa.Table, judged: pa.Table, missing: pa.Table) -> bool:
    """People download one part of a dataset after the other, and delete the last to make room."""
    if is_in_array(missing["dataset"], listed["dataset"]).any():
        return True
    archive, is_member, _ = (listed["path"][0].as_py() or "").partition("!/")
    members = judged["path"].filter(pc.match_substring(judged["path"], "!/"))
    return bool(is_member and to_bool_mask(pc.starts_with(members, archive.rpartition("/")[0] + "/")).any())


def _tell_missing(request: BuildRequest, missing: pa.Table) -> Iterator[str]:
    has_failed = to_bool_mask(missing["failed"])
    yield from format_source_note(missing.filter(has_failed), "the file is missing")
    if len(gone := missing.filter(~has_failed)):
        key = gone["source_key"][0].as_py() if len(gone) == 1 else "KEY"
        command = format_command("takedown", request.out, "--source", key)
        yield from format_source_note(
            gone,
            f"the file is missing, but its clips stay; drop them in `faceloom review`, or for good with: {command}",
        )


def format_source_note(rows: pa.Table, what: str) -> Iterator[str]:
    """A note that names the sources of ``rows``, if there are any."""
    if len(keys := rows["source_key"].unique()):
        more = f", … {len(keys):,} in all" if len(keys) > _NAMED else ""
        yield f"note: {', '.join(map(_escape_unprintable, keys[:_NAMED].to_pylist()))}{more}: {what}"
