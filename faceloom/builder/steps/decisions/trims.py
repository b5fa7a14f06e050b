"""Apply and undo the trims that reviewers have made.

To apply or undo a trim, the segment that contains it is curated again from the dataset's own stored analysis. The new
rows form a *revision*, which replaces the segment's old rows in the ledger.

While a run adds blocks to a complete dataset, it keeps a record of its own beside the dataset's. ``record.in_work``
returns that record if such a run is unfinished, and otherwise the dataset's.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import fields, replace
from pathlib import Path

import pyarrow as pa

from faceloom.builder.export import choose_clip_format, open_export
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.catalogue import update_catalogue
from faceloom.builder.steps.transcripts import LateTranscripts
from faceloom.curation.audio.transcript import TRANSCRIPT_MEASURE
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.revisions import plan_revision
from faceloom.curation.preflight import pool_sizes, prepare_plan
from faceloom.curation.recipe import read_settings
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.record_types import RowDict
from faceloom.runtime import logs
from faceloom.runtime.cluster import connect
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, Revision
from faceloom.shards.decisions.decisions import DECISIONS_NAME, ReviewDecision, read_decisions
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.decisions.trims import SourceSegmentIndex, list_trims, read_trims
from faceloom.shards.layers import layer_command, layer_names
from faceloom.shards.side_tables.measures import read_measures
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.storage.transfers import current
from faceloom.video.errors import FetchError, VideoError

_CLIP_FIELDS = [field.name for field in fields(Clip)]
_MAX_NOTES = 10
"""How many notes on trims are printed before the rest are merely counted."""


def resume_trims(dataset: Path, request: BuildRequest) -> list[str]:
    """Finish an interrupted run of :func:`make_trims`, if there is one, and return notes on the new samples.

    Raises:
        UserError: If one of the source files cannot be read or has changed.
    """
    if not (dataset / RECORD_NAME).exists():
        return []
    record = DatasetRecord.load(dataset)
    unfinished_revisions = record.in_work(dataset).revisions[len(record.revisions) :]

    # A revision is marked ``recut`` if only trims have changed, and not the footage. ``replaced`` lists the ids of its
    # old rows, and ``parts`` their blocks.
    if (
        len(unfinished_revisions) == 1
        and unfinished_revisions[0].recut
        and (rows := _read_segments(dataset, set(unfinished_revisions[0].replaced), unfinished_revisions[0].parts))
    ):
        if fault := next(filter(None, _check_sources(dataset, rows)), None):
            raise UserError(f"the cuts requested in review cannot be finished: {fault}")
        return _curate_segments(dataset, rows, None, request)
    return []


def make_trims(dataset: Path, request: BuildRequest) -> list[str]:
    """Apply the new trims of ``dataset``, and revert those that were undone. This may raise :class:`UserError`.

    Ray is started, or joined, only if there is work.

    Args:
        request: Provides the cluster's address, and any settings for the workers.

    Returns:
        Lines on what was done, and on the trims that could not be made.
    """
    decisions = read_decisions(dataset)
    lines = []

    # This is the state of the trims according to the ledger. ``waiting`` trims have not been tried, ``undone`` ones were
    # taken back but are still in the dataset, and ``refused`` maps a trim to why it is impossible. ``outdated`` maps
    # each segment that must be curated again to its block.
    trims_before = trims_after = read_trims(dataset, decisions)
    if trims_before.outdated:
        if not DatasetRecord.load(dataset).in_work(dataset).complete:
            return [
                (
                    "note: the cuts requested in review were postponed, because the build is unfinished; run its command "
                    "again"
                )
            ]
        rows = _read_segments(dataset, trims_before.outdated, trims_before.outdated.values())
        faults = list(_check_sources(dataset, rows))
        lines = [f"note: a cut requested in review was postponed: {fault}" for fault in dict.fromkeys(faults) if fault]
        rows = [row for row, fault in zip(rows, faults, strict=True) if not fault]
        if revision := plan_revision(dataset, clips=[*map(_as_manifest_entry, rows)]):
            lines += _curate_segments(dataset, rows, revision.model_copy(update={"recut": True}), request)
            trims_after = read_trims(dataset, decisions)

    for trim in (decision for decision in decisions if decision.id in trims_after.refused):
        location = f"{trim.places[0].source} at {trim.places[0].t0_s:.1f} s"
        lines.append(f"note: your cut of {location} cannot be applied: {trims_after.refused[trim.id]}")
    if len(lines) > _MAX_NOTES:
        lines[_MAX_NOTES:] = [f"note: and {len(lines) - _MAX_NOTES:,} more; `faceloom review` shows them"]
    if sourceless_trims := trims_after.without_source:
        # One line covers them all, because a build of less footage may inherit many.
        place = sourceless_trims[-1].places[0]
        lines.append(
            f"note: skipped {pluralize(len(sourceless_trims), 'cut')} of footage that is not in this build, such as "
            f'source "{place.source}" of dataset "{place.dataset}"; if that name is misspelled, correct it in '
            f"{dataset / DECISIONS_NAME}"
        )

    ids_by_verb = {
        "made": trims_before.waiting - trims_after.waiting - trims_after.refused.keys(),
        "undid": trims_before.undone - trims_after.undone,
    }
    return [
        f"{verb} {pluralize(len(ids), 'cut')} requested in review" for verb, ids in ids_by_verb.items() if ids
    ] + lines


def _read_segments(dataset: Path, ids: Collection[str], blocks: Iterable[int]) -> list[RowDict]:
    """Read the ledger rows of the segments ``ids`` from ``blocks``, with the current paths of their files."""
    from faceloom.curation.pipeline.curated_source import COLUMNS

    rows_by_id = LedgerTable(dataset, sorted(set(blocks))).find(ids, names := dict.fromkeys([*_CLIP_FIELDS, *COLUMNS]))

    # A row with ``of_clip`` is a further sample of a segment, not the segment itself. ``names`` supplies None for
    # missing columns.
    segments = [names | row for row in rows_by_id.values() if not row.get("of_clip")]
    return list(MovedSources(dataset).update_paths(pa.Table.from_pylist(segments)).to_pylist())


def _as_manifest_entry(row: RowDict) -> Clip:
    """Convert a segment's ledger row to a manifest entry."""
    return Clip(**{name: row[name] for name in _CLIP_FIELDS})


def _check_sources(dataset: Path, rows: list[RowDict]) -> Iterator[str | None]:
    """Yield for each row why its source file cannot be used, or None if it can.

    This is checked in advance, because a segment that fails would lose the samples that it already has.
    """
    from faceloom.curation.pipeline.curated_source import SourceFinder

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


def _curate_segments(dataset: Path, rows: list[RowDict], revision: Revision | None, request: BuildRequest) -> list[str]:
    """Curate the segments ``rows`` again with their trims.

    Args:
        revision: The new revision, or None to resume an unfinished one.

    Returns:
        Notes on what the new samples lack, and on each segment that has failed.
    """
    from faceloom.builder.steps.decisions.trim_captions import carry_captions
    from faceloom.curation.pipeline.migrations.carried_samples import find_carried_samples
    from faceloom.curation.pipeline.reuse import ReusableAnalysis
    from faceloom.curation.run import Runner

    resources = connect(request.address)
    config = request.recipe.make_config(ClusterHardware.from_cluster(request.address), read_settings(dataset))

    # List only these segments, without their earlier revision, in a temporary manifest. ``continues`` makes the plan
    # accept that manifest as an addition to the dataset.
    manifest = current().scratch.file(".parquet")
    write_manifest((replace(_as_manifest_entry(row), revision=None) for row in rows), manifest)
    plan = prepare_plan(config, manifest, dataset, revision=revision, continues=True)

    # The trims reach the workers together with the stored analysis. ``later_run`` is set if the dataset was begun with
    # other algorithms than today's. Curation would then not find the segments' other samples again, so these are passed
    # along to be copied.
    reusable_analysis = replace(ReusableAnalysis.from_datasets(dataset), trims=_assign_trims(dataset, rows))
    if plan.later_run is not None:
        carried = find_carried_samples(dataset, {row["clip_id"]: row["part"] for row in rows}, plan.config)
        reusable_analysis = replace(reusable_analysis, carried_samples=carried)
    clip_format = choose_clip_format(open_export(request, config), config)
    captioning = carry_captions(dataset, rows, clip_format)
    with logs.log_file(logs.default_file(dataset, "curate"), command="curate"):
        Runner(plan, pool_sizes(config.run, resources, config), lambda _: None, reusable_analysis, captioning).run()
    update_catalogue(dataset)

    # The blocks of this run follow those of the earlier manifests.
    new_blocks = range(len(plan.record.manifest.earlier), plan.record.manifest.blocks)
    return _describe_lacking(dataset, request) + [
        f"note: {row['source_key']} failed while your cuts were applied ({row['message']}); run `build` with "
        "--retry-failed"
        for _, table in LedgerTable(dataset, new_blocks).iter_blocks(["source_key", "outcome", "message"])
        for row in table.to_pylist()
        if row["outcome"] == "failed"
    ]


def _describe_lacking(dataset: Path, request: BuildRequest) -> list[str]:
    """Return a note for each added measure or layer that the new samples lack, with how to add it.

    A *measure* is a set of added columns, and a *layer* a set of added fields in tars of their own, such as latents.

    What other commands have added stays with the old sample ids. Only transcripts and search vectors follow by
    themselves.
    """
    # Skip the transcripts if this build has a later step that adds them. A measure without a ``declaration`` was
    # imported from a table, which a later step reports, and one that ``has_vectors`` holds the search vectors.
    measures = read_measures(dataset, exclude=TRANSCRIPT_MEASURE if LateTranscripts.split_off(request)[1] else None)
    format_rerun_advice = "run the same `{}` command again".format
    advice_by_name = {
        f"the measure {measure.name}": format_rerun_advice("faceloom measure")
        for measure in measures
        if measure.declaration and not measure.has_vectors
    }
    advice_by_name |= {
        f"the layer {name}": format_rerun_advice(layer_command(dataset, name)) for name in layer_names(dataset)
    }
    return [
        f"note: the samples around your cuts have new ids, so {name} is missing for them; {advice}"
        for name, advice in advice_by_name.items()
    ]


def _assign_trims(dataset: Path, rows: list[RowDict]) -> dict[str, list[ReviewDecision]]:
    """Return the active trims in each of the segments ``rows``, keyed by the id that the segment has without a revision.

    A trim with several places occurs once per place, each time with only that place.
    """
    trims = list_trims(read_decisions(dataset))
    trims_by_segment = defaultdict(list)
    places = [place for trim in trims for place in trim.places]
    blocks = sorted({row["part"] for row in rows})
    segments = SourceSegmentIndex(dataset, places, blocks, ReplacedRows(dataset, DatasetRecord.load(dataset)))
    for trim in trims:
        for place in trim.places:
            # ``find`` returns the row of the segment at this place and the index of a stretch. It raises if none of the
            # indexed segments can be trimmed there.
            with suppress(UserError):
                trims_by_segment[segments.find(place)[0]["clip_id"]].append(
                    trim.model_copy(update={"places": (place,)})
                )
    return {replace(_as_manifest_entry(row), revision=None).clip_id: trims_by_segment[row["clip_id"]] for row in rows}
