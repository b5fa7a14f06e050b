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
from faceloom.building._footage import is_list
from faceloom.building._request import Request
from faceloom.building._sources.changes import find_changed
from faceloom.building._sources.combining import Part
from faceloom.building._sources.joining import join_sources
from faceloom.building._sources.renaming import find_returned, recognise, write_renamed
from faceloom.building._sources.tables import (
    NAMES,
    Flags,
    among,
    flags,
    follow_paths,
    keep_rows,
    list_sources,
    look_up,
    parse_sizes,
    read_judged,
    stamp_paths,
)
from faceloom.curation._pipeline.contents import Contents
from faceloom.curation._planning.revisions import (
    Numbers,
    find_failed,
    find_spoilt,
    hash_listed,
    plan_revision,
    read_revisions,
)
from faceloom.curation.manifest._stamps import MISSING
from faceloom.curation.manifest._survey import current_survey
from faceloom.curation.manifest._unboxed import find_taken_down
from faceloom.curation.manifest.clips import Manifest, open_manifest
from faceloom.curation.manifest.ingest import _printable
from faceloom.errors import UserError
from faceloom.host._commands import format_command
from faceloom.host._plural import counted
from faceloom.shards._side_tables.receipts import KeptOut, Receipt, read_receipts
from faceloom.shards._side_tables.sources import PATHS, SCHEMA, SOURCES_NAME, read_sources, strip_audio
from faceloom.shards.dataset import DatasetRecord, _Revision
from faceloom.storage._whole_files import write_table

_NAMED = 10


@dataclass(frozen=True)
class Comparison:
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
    request: Request, path: Path, reused: Sequence[Path], join: Callable[[], object], parts: Sequence[Part] = ()
) -> Comparison:
    """Compare the manifest at ``path`` with the dataset, and give its sources their names from there or from ``reused``.

    Writes nothing to the output. ``join`` joins a running cluster. ``parts`` are the manifests that were combined
    into ``path``. Raises :class:`UserError`.
    """
    dataset = request.dataset
    contents = Contents(join)
    receipts = read_receipts(request.dataset)
    revisions = read_revisions(dataset)
    stored = read_sources(dataset)
    judged = read_judged(dataset, revisions)
    theirs = [read_judged(each, read_revisions(each)) for each in reused]
    known = [join_sources(theirs, list(map(read_sources, reused)))] if reused else []
    seen = _merge(stored, _list_taken_down(known[0][1])) if known else stored
    manifest, listed, lines = _rename(path, [*known, (_with_forgotten(request, judged), seen)], receipts, contents)
    was = look_up(judged, listed["source"])
    last = look_up(seen, listed["source"])
    numbers = Numbers(revisions).get_source_revisions(np.asarray(listed["source"]))
    counts = np.asarray(listed["row"]) < manifest.count(request.limit)

    asked = with_columns(listed, revision=numbers, stamp=null_unless(counts, listed["stamp"]))
    changed, unread = find_changed(dataset, asked, was, last, contents)
    _refuse_namesakes(request, listed["path"], follow_paths(was, last), changed, counts)
    barred = _find_barred(KeptOut.of(receipts), manifest, with_columns(was, source=listed["source"]), changed)
    barred |= changed & flags(last["taken_down"].is_valid())
    changed &= ~barred
    failed = []
    if request.retry_failed:
        failed = find_failed(dataset, manifest, request.limit)
    elif flags(judged["defect"]).any():
        failed = find_spoilt(dataset, manifest, request.limit)
    revision = plan_revision(dataset, listed["source"].filter(changed).to_pylist(), failed)
    numbers[changed] = len(revisions) + 1

    is_missing = flags(pc.equal(listed["size"], MISSING))
    is_judged = flags(was["source"].is_valid())
    is_settled = counts & ~unread & ~barred & ~(is_missing & flags(last["source"].is_valid()))
    now = _describe(with_columns(listed, revision=numbers), was, last, is_settled)
    seen = _merge(now.filter(counts | is_judged), seen)
    missing = _find_missing(judged, seen, keep_rows(listed, np.flatnonzero(~is_missing)))
    seen = _note_unread_photos(request, _mark_missing(seen, missing))
    again = "the file has changed, and is decided again; its earlier samples are left out, until you add --restore KEY"
    lines += tell(listed.filter(changed & is_judged), again)
    lines += tell(listed.filter(barred & is_judged), "the file has changed, but is not decided again after a takedown")
    lines += tell(listed.filter(unread), "the file cannot be read, so it may have changed unnoticed")
    lines += _tell_missing(request, missing)
    lines += _tell_unsearched(receipts, listed.filter(changed | (flags(was["failed"]) & bool(failed))))
    for origin, own in zip(reused, theirs, strict=True):
        omitted = ~among(own["source"], listed["source"].filter(~is_missing)) & ~among(own["source"], judged["source"])
        omitted &= ~flags(own["failed"]) & flags(own["duplicate_of"].is_null())
        # A video that has lost its name to the joining is not read to look for it.
        omitted &= among(own["source"], known[0][0]["source"]) | ~among(parse_sizes(own["checksum"]), listed["size"])
        lines += tell(own.filter(omitted), f"not in this footage, so only {origin} has its clips; keep that build")
    if request.retry_failed or failed:
        lines.append(f"trying {counted(len(failed), 'failed clip', grouped=True)} again")
    continues = not is_missing.all() and (_continues(listed, judged, missing) or _lists_more(request, listed, judged))
    tally = {"new": (counts & ~is_judged).sum(), "changed": (changed & is_judged).sum(), "gone": len(missing)}
    reads_analysis = bool(flags(judged["older"]).any())
    by_manifest = {
        part.manifest.path: listed["source"].filter(np.isin(listed["given"], part.sources)) for part in parts
    }
    return Comparison(dataset, revision, continues, lines, tally, stored, seen, reads_analysis, by_manifest)


def name_missing(request: Request) -> list[str]:
    """A note on the files that the dataset misses, if nothing could be listed. Their disk may only be unmounted."""
    dataset = request.dataset
    judged = read_judged(dataset, read_revisions(dataset))
    seen = read_sources(dataset)
    return [*_tell_missing(request, _find_missing(judged, seen, seen[:0]))]


def rename_for_repair(request: Request, path: Path, join: Callable[[], object]) -> None:
    """Give the sources of the manifest at ``path`` the names that they have in the damaged dataset."""
    dataset = request.dataset
    tables = []
    with suppress(UserError):
        tables.append(read_judged(dataset, read_revisions(dataset)))
    with suppress(UserError):  # the sources of a lost fragment are recognised by their stamps
        last = list_sources(open_manifest(request.manifest)).select([*NAMES, "source", "path"])
        last = last.filter(~among(last["source"], tables[0]["source"])) if tables else last
        tables.append(with_columns(last, checksum=pa.nulls(len(last), pa.string()), failed=np.zeros(len(last), bool)))
    if tables:
        known = pa.concat_tables(tables, promote_options="default"), read_sources(dataset)
        _rename(path, [known], read_receipts(dataset), Contents(join))


def _with_forgotten(request: Request, judged: pa.Table) -> pa.Table:
    """``judged`` and the sources of emptied blocks. They must return under the names that their decisions have."""
    with suppress(UserError):
        if any(each.cause == "repair" for each in DatasetRecord.load(request.dataset).history):
            last = list_sources(open_manifest(request.manifest)).select([*NAMES, "source", "path"])
            forgotten = last.filter(~among(last["source"], judged["source"]))
            return pa.concat_tables([judged, forgotten], promote_options="default")
    return judged


def _rename(
    path: Path, known: list[tuple[pa.Table, pa.Table]], receipts: list[Receipt], contents: Contents
) -> tuple[Manifest, pa.Table, list[str]]:
    """Rewrite the manifest, if need be. ``known`` has what each dataset has judged and seen; the last one decides."""
    manifest = open_manifest(path)
    given = list_sources(manifest)
    listed = with_columns(given, given=given["source"])
    for judged, seen in known:
        listed = recognise(listed, judged, seen, contents)
    returned = find_returned(listed, known, receipts, contents)
    lines = [*tell(given.filter(returned), "left out, because clips of this file were taken down under another name")]
    if returned.all():
        raise UserError(f"{lines[0].removeprefix('note: ')}; give other footage")
    if returned.any() or not listed["source"].equals(given["source"]):
        write_renamed(manifest, with_columns(listed.select(NAMES), source=given["source"]).filter(~returned), path)
        manifest = open_manifest(path)
        listed = listed.filter(~returned)
        listed = with_columns(listed, row=pc.index_in(listed["source"], pa.array(hash_listed(manifest))))
    judged, seen = (look_up(table, listed["source"]) for table in known[-1])
    if moved := int(flags(pc.not_equal(listed["path"], follow_paths(judged, seen))).sum()):
        lines.append(f"recognised {counted(moved, 'moved or renamed video', grouped=True)}")
    is_namesake = flags(listed["namesake"]) & flags(seen["source"].is_null())
    lines += tell(listed.filter(is_namesake), "a new source, because its name stood for other footage before")
    return manifest, listed, lines


def _refuse_namesakes(
    request: Request, paths: pa.ChunkedArray, before: pa.ChunkedArray, changed: Flags, counts: Flags
) -> None:
    """``tuesday/clips/1.mp4`` has the dataset and the key of ``monday/clips/1.mp4``, but must not replace it."""
    known = counts & flags(before.is_valid())
    if not known.any() or not changed[known].all():
        return
    paths, before = paths.filter(known), before.filter(known)
    folders = (pc.replace_substring_regex(each, "[^/]+$", "") for each in (paths, before))
    if flags(pc.not_equal(*folders)).all() and (stamp_paths(before)["size"] != MISSING).all():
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
        of_clips = hash_listed(manifest)
        barred |= np.isin(sources, of_clips[find_taken_down(manifest, np.isin(of_clips, sources[changed]), taken_down)])
    return barred


def _describe(listed: pa.Table, judged: pa.Table, last: pa.Table, is_settled: Flags) -> pa.Table:
    """The new rows of ``sources.parquet``. A source keeps its ``last`` stamp until its content is settled."""
    has_moved = flags(judged["scattered"])
    for name in PATHS:
        has_moved |= flags(pc.not_equal(listed[name], judged[name]))
    columns = {name: pc.if_else(is_settled, listed[name], last[name]) for name in ("revision", "size", "stamp")}
    columns |= {name: null_unless(has_moved, listed[name]) for name in PATHS}
    return with_columns(last, source=listed["source"], missing=np.zeros(len(last), bool), **columns)


def _list_taken_down(seen: pa.Table) -> pa.Table:
    lost = seen.filter(seen["taken_down"].is_valid())
    return with_columns(lost, **{name: pa.nulls(len(lost), pa.string()) for name in PATHS})


def _merge(rows: pa.Table, older: pa.Table) -> pa.Table:
    others = older.filter(~among(older["source"], rows["source"]))
    return pa.concat_tables([rows.cast(SCHEMA), others]).sort_by("source")


def _find_missing(judged: pa.Table, seen: pa.Table, present: pa.Table) -> pa.Table:
    """The judged sources whose files are gone, or are other sources now. A source that is merely not listed is not."""
    others = judged.filter(~among(judged["source"], present["source"]))
    last = look_up(seen, others["source"])
    paths = follow_paths(others, last)
    # A list may give one file several names.
    present = present.filter(among(present["path"], paths))
    heirs = look_up(judged, present["source"].take(pc.index_in(paths, present["path"])))
    is_taken = flags(pc.not_equal(strip_audio(heirs["checksum"]), strip_audio(others["checksum"])))
    return others.filter((stamp_paths(paths)["size"] == MISSING) | flags(last["missing"]) | is_taken)


def _mark_missing(seen: pa.Table, missing: pa.Table) -> pa.Table:
    return with_columns(seen, missing=flags(seen["missing"]) | among(seen["source"], missing["source"]))


def _note_unread_photos(request: Request, seen: pa.Table) -> pa.Table:
    """A takedown must say that it has not searched them."""
    if request.stills is not None:
        return seen.filter(seen["unread_photos"].is_null())
    photos = sum(current_survey().unread_photos.values())
    footage = _printable(str(request.footage.absolute()))
    if not photos or is_list(request.footage):
        return seen.filter(~flags(pc.equal(seen["unread_photos"], footage)))
    return _merge(pa.Table.from_pylist([{"source": 0, "size": photos, "unread_photos": footage}], SCHEMA), seen)


def _tell_unsearched(receipts: list[Receipt], again: pa.Table) -> Iterator[str]:
    unsearched = KeptOut(frozenset(key for receipt in receipts for key in receipt.unsearched))
    names = pc.binary_join_element_wise(*again.select(NAMES).columns, "/")
    what = "could not be searched when a person was taken down; look for them with `faceloom people`"
    return tell(again.filter(unsearched.among("source", names)), what)


def _lists_more(request: Request, listed: pa.Table, judged: pa.Table) -> bool:
    """Whether the footage is a list of other clips from the dataset's folders."""
    if not len(judged):
        return False
    ours, theirs = (pc.replace_substring_regex(each["path"], "[^/]+$", "").unique() for each in (listed, judged))
    return bool(among(ours, theirs).any()) and is_list(request.footage)


def _continues(listed: pa.Table, judged: pa.Table, missing: pa.Table) -> bool:
    """People download one part of a dataset after the other, and delete the last to make room."""
    if among(missing["dataset"], listed["dataset"]).any():
        return True
    archive, is_member, _ = (listed["path"][0].as_py() or "").partition("!/")
    members = judged["path"].filter(pc.match_substring(judged["path"], "!/"))
    return bool(is_member and flags(pc.starts_with(members, archive.rpartition("/")[0] + "/")).any())


def _tell_missing(request: Request, missing: pa.Table) -> Iterator[str]:
    has_failed = flags(missing["failed"])
    yield from tell(missing.filter(has_failed), "the file is missing")
    if len(gone := missing.filter(~has_failed)):
        key = gone["source_key"][0].as_py() if len(gone) == 1 else "KEY"
        command = format_command("takedown", request.out, "--source", key)
        yield from tell(
            gone,
            f"the file is missing, but its clips stay; drop them in `faceloom review`, or for good with: {command}",
        )


def tell(rows: pa.Table, what: str) -> Iterator[str]:
    """A note that names the sources of ``rows``, if there are any."""
    if len(keys := rows["source_key"].unique()):
        more = f", … {len(keys):,} in all" if len(keys) > _NAMED else ""
        yield f"note: {', '.join(map(_printable, keys[:_NAMED].to_pylist()))}{more}: {what}"
