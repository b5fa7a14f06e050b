"""Makes and undoes the cuts of reviewers: their pieces are decided again, from the dataset's own stored analysis."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import fields, replace
from pathlib import Path

import pyarrow as pa

from faceloom.building._cataloguing import update_catalogue
from faceloom.building._decisions.cut_captions import carry_captions
from faceloom.building._hardware import ClusterHardware
from faceloom.building._prompts.view import ClipFormat
from faceloom.building._request import BuildRequest, read_settings
from faceloom.building._transcripts import LateTranscripts
from faceloom.curation._audio.said import TRANSCRIPT_MEASURE
from faceloom.curation._pipeline.fetch import FetchError
from faceloom.curation._pipeline.judged import COLUMNS, SourceFinder
from faceloom.curation._pipeline.reuse import ReusableAnalysis
from faceloom.curation._planning.revisions import plan_revision
from faceloom.curation.footage.video import VideoError
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.preflight import _prepare_plan, pool_sizes
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.cuts import Row, SourcePieceIndex, list_cuts, read_cuts
from faceloom.shards._decisions.decisions import DECISIONS_NAME, ReviewDecision, read_decisions
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._side_tables.measures import read_measures
from faceloom.shards._side_tables.sources import MovedSources
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, _Revision
from faceloom.shards.layers import layer_command, layer_names
from faceloom.storage.transfers import current

_CLIP = [each.name for each in fields(Clip)]
_NAMED = 10


def resume_cuts(dataset: Path, request: BuildRequest) -> list[str]:
    """Finish a run of :func:`make_cuts` that was interrupted, if there is one. Returns notes."""
    if not (dataset / RECORD_NAME).exists():
        return []
    record = DatasetRecord.load(dataset)
    begun = record.in_work(dataset).revisions[len(record.revisions) :]
    if len(begun) == 1 and begun[0].recut and (rows := _read_pieces(dataset, set(begun[0].replaced), begun[0].parts)):
        if fault := next(filter(None, _check_sources(dataset, rows)), None):
            raise UserError(f"the cuts from the review cannot be finished: {fault}")
        return _decide(dataset, rows, None, request)
    return []


def make_cuts(dataset: Path, request: BuildRequest) -> list[str]:
    """Make ``dataset`` follow its cuts. Returns lines that tell of it, and of every cut that could not be made.

    Ray is started, or joined, only if there is work. ``request`` says how, and may have settings for the workers.
    Raises :class:`UserError`.
    """
    decisions = read_decisions(dataset)
    lines = []
    before = after = read_cuts(dataset, decisions)
    if before.outdated:
        if not DatasetRecord.load(dataset).in_work(dataset).complete:
            return ["note: the cuts from the review wait for an unfinished build; run its command again"]
        rows = _read_pieces(dataset, before.outdated, before.outdated.values())
        faults = list(_check_sources(dataset, rows))
        lines = [f"note: a cut from the review has to wait: {fault}" for fault in dict.fromkeys(faults) if fault]
        rows = [row for row, fault in zip(rows, faults, strict=True) if not fault]
        if revision := plan_revision(dataset, clips=[*map(_as_clip, rows)]):
            lines += _decide(dataset, rows, revision.model_copy(update={"recut": True}), request)
            after = read_cuts(dataset, decisions)
    for cut in (each for each in decisions if each.id in after.refused):
        where = f"{cut.places[0].source} at {cut.places[0].t0_s:.1f} s"
        lines.append(f"note: your cut of {where} cannot be followed: {after.refused[cut.id]}")
    if len(lines) > _NAMED:
        lines[_NAMED:] = [f"note: and {len(lines) - _NAMED:,} more; `faceloom review` shows them"]
    if unknown := after.without_source:  # one line, because a build of less footage may inherit many
        place = unknown[-1].places[0]
        lines.append(
            f"note: skipped {pluralize(len(unknown), 'cut')} of footage that this build does not have, such as source "
            f'"{place.source}" of dataset "{place.dataset}"; if that is misspelled, correct it in {dataset / DECISIONS_NAME}'
        )
    done = {"made": before.waiting - after.waiting - after.refused.keys(), "undid": before.undone - after.undone}
    return [f"{verb} {pluralize(len(ids), 'cut')} from the review" for verb, ids in done.items() if ids] + lines


def _read_pieces(dataset: Path, ids: Collection[str], parts: Iterable[int]) -> list[Row]:
    """Their rows, with today's paths."""
    found = ClipTable(dataset, sorted(set(parts))).find(ids, names := dict.fromkeys([*_CLIP, *COLUMNS]))
    pieces = [names | row for row in found.values() if not row.get("of_clip")]
    return list(MovedSources(dataset).update_paths(pa.Table.from_pylist(pieces)).to_pylist())


def _as_clip(row: Row) -> Clip:
    return Clip(**{name: row[name] for name in _CLIP})


def _check_sources(dataset: Path, rows: list[Row]) -> Iterator[str | None]:
    """What is wrong with the file of each row. A piece that fails would lose the clips that it has."""
    finder = SourceFinder(dataset)
    faults = dict[str, str | None]()
    for row in rows:
        if row["path"] not in faults:
            try:
                with finder.describe(row, row["part"]).open():
                    faults[row["path"]] = None
            except (VideoError, FetchError) as error:
                faults[row["path"]] = str(error)
        yield faults[row["path"]]


def _decide(dataset: Path, rows: list[Row], revision: _Revision | None, request: BuildRequest) -> list[str]:
    """Returns notes on what the new samples lack, and on each row that has failed."""
    resources = connect(request.address)
    config = request.recipe.make_config(ClusterHardware.from_cluster(request.address), read_settings(dataset))
    manifest = current().scratch.file(".parquet")
    write_manifest((replace(_as_clip(row), revision=None) for row in rows), manifest)
    plan = _prepare_plan(config, manifest, dataset, revision=revision, continues=True)
    earlier = replace(ReusableAnalysis.from_datasets(dataset), cuts=_assign_cuts(dataset, rows))
    view = ClipFormat.from_request(request, request.make_export_options(config), config)
    captioning = carry_captions(dataset, rows, view)
    with logs.log_file(logs.default_file(dataset, "curate"), command="curate"):
        Runner(plan, pool_sizes(config.run, resources, config), lambda _: None, earlier, captioning).run()
    update_catalogue(dataset)
    new = range(len(plan.record.manifest.earlier), plan.record.manifest.blocks)
    return _describe_lacking(dataset, request) + [
        f"note: {row['source_key']} failed when it was cut again ({row['message']}); run `build` with --retry-failed"
        for _, table in ClipTable(dataset, new).iter_blocks(["source_key", "outcome", "message"])
        for row in table.to_pylist()
        if row["outcome"] == "failed"
    ]


def _describe_lacking(dataset: Path, request: BuildRequest) -> list[str]:
    """What other commands have added stays with the old ids. Only transcripts and vectors follow by themselves."""
    measures = read_measures(dataset, but=TRANSCRIPT_MEASURE if LateTranscripts.split_off(request)[1] else None)
    again = "run the same `{}` command again".format
    of_table = "add their rows, and run `faceloom measure --table` again"
    added = {
        f"the measure {each.name}": again("faceloom measure") if each.declaration else of_table
        for each in measures
        if not each.has_vectors
    }
    added |= {f"the layer {name}": again(layer_command(dataset, name)) for name in layer_names(dataset)}
    return [f"note: the clips around your cuts have new ids, and lack {name}; {how}" for name, how in added.items()]


def _assign_cuts(dataset: Path, rows: list[Row]) -> dict[str, list[ReviewDecision]]:
    """The cuts of each of the pieces ``rows``, by its id without a revision. Each has only its place there."""
    cuts = list_cuts(read_decisions(dataset))
    found = defaultdict(list)
    places = [place for cut in cuts for place in cut.places]
    parts = sorted({row["part"] for row in rows})
    pieces = SourcePieceIndex(dataset, places, parts, ReplacedRows(dataset, DatasetRecord.load(dataset)))
    for cut in cuts:
        for place in cut.places:
            with suppress(UserError):
                found[pieces.find(place)[0]["clip_id"]].append(cut.model_copy(update={"places": (place,)}))
    return {replace(_as_clip(row), revision=None).clip_id: found[row["clip_id"]] for row in rows}
