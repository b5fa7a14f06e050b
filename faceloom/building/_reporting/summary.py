"""The summary at the end of a build, made from the results of its steps."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from faceloom.building._contents import record_contents
from faceloom.building._decisions.steps import describe_drops
from faceloom.building._display import describe_yield, suggest_next_command, suggest_review_command
from faceloom.building._exporting import ExportSummary
from faceloom.building._finishing.update import FinishingResults
from faceloom.building._remembering import memoise_in_catalogue
from faceloom.building._reporting.audio_notes import describe_audio_issues, describe_music
from faceloom.building._reporting.comparing import compare_builds, describe_comparison
from faceloom.building._reporting.looks import (
    describe_generated_footage,
    describe_squeezed_faces,
    describe_uneven_motion,
    describe_ungraded_samples,
)
from faceloom.building._reporting.variety import describe_variety
from faceloom.building._request import BuildRequest
from faceloom.building._result import BuildResult, compute_build_result, may_retry
from faceloom.building._setup import BuildSetup
from faceloom.curation._audio.roles import SPEAKER_MEASURE
from faceloom.curation._audio.said import TRANSCRIPT_MEASURE
from faceloom.exports._updating.differences import compare_counts
from faceloom.host._plural import pluralize
from faceloom.managing._other_voices import describe_other_voices
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import describe_barred
from faceloom.shards._side_tables.measures import find_measure


@dataclass(frozen=True)
class BuildTotals:
    """The counts of the whole dataset, and the lines on what training gets and does not get of it."""

    result: BuildResult
    drops: Sequence[str]
    variety: Sequence[str] = ()
    compared: Mapping[Path, Mapping[str, Any]] = field(default_factory=dict)
    """For each dataset of ``--reuse``, what has changed."""


def count_yield(
    request: BuildRequest, exported: ExportSummary, stills: int = 0, reused: Sequence[Path] = ()
) -> BuildTotals:
    """Count the complete dataset, and bring its inventory and its card up to date."""
    table = SampleTable(request.dataset)
    of_tars = record_contents(table, exported=request.target is not None)
    old = table.sources.barred.filter(table.sources.replaced.is_replaced(table.sources.barred))
    of_old = [f"note: exports and training leave out {describe_barred(old)}"] if len(old) else []
    result = replace(compute_build_result(request, exported.clips), stills=stills)
    retry = ["note: to try the failed clips again, add --retry-failed"] if may_retry(result) else []
    differs = compare_counts(table.count(), exported.clips)
    of_export = [f"note: {differs}"] if differs else []
    drops = [*retry, *of_old, *describe_drops(table), *of_tars, *of_export]
    compared = {earlier: compare_builds(request.dataset, earlier) for earlier in reused}
    return BuildTotals(result, drops, list(describe_variety(table)), compared)


@dataclass(frozen=True)
class SampleNotes:
    """Lines on the finished samples, by subject."""

    other_voices: Sequence[str]
    quality: Sequence[str]
    prompts: Sequence[str]


def collect_sample_notes(setup: BuildSetup) -> SampleNotes:
    """Read the ledger and the captions for what the user should know."""
    from faceloom.building._reporting.drawn import describe_drawn_samples

    dataset = setup.request.dataset
    voices = []
    transcribes = setup.transcripts is not None or TRANSCRIPT_MEASURE in setup.config.measures
    if transcribes and setup.request.target is None and (marked := _count_other_voices(dataset)):
        voices.append(f"note: transcripts, and exports for models that train on audio, leave out {marked}")
    looks, audio = memoise_in_catalogue(
        dataset,
        "notes",
        lambda: [
            [
                *describe_ungraded_samples(dataset),
                *describe_squeezed_faces(dataset),
                *describe_generated_footage(dataset),
            ],
            [*describe_audio_issues(dataset)],
        ],
    )
    picture = [*looks, *describe_drawn_samples(dataset, setup.config)]
    audio = [*audio, *describe_music(dataset, setup.config)]
    picture += memoise_in_catalogue(dataset, "steps", lambda: [*describe_uneven_motion(dataset, setup.config.export)])
    not_reused = [note for each in setup.earlier for note in each.describe_uninherited()]
    return SampleNotes(voices, [*picture, *audio], [*setup.prompts.format_lines(), *not_reused])


def _count_other_voices(dataset: Path) -> str | None:
    later = find_measure(dataset, SPEAKER_MEASURE)
    return memoise_in_catalogue(dataset, "voices", lambda: describe_other_voices(dataset), later and later.checksum)


def format_build_summary(
    setup: BuildSetup,
    beyond_limit: int,
    updated: FinishingResults,
    totals: BuildTotals,
    advice: Sequence[str],
    notes: SampleNotes,
) -> list[str]:
    """Return the summary's lines. What the user acts on comes last, where it stays on the screen."""
    result = totals.result
    config = setup.config
    following = suggest_next_command(result, setup.request.target, config, setup.request.config, setup.request.address)
    if beyond_limit:
        following = f"the same command without --limit, which goes on with {pluralize(beyond_limit, 'more clip')}"
    footage = [*describe_yield(result, config), *suggest_review_command(result)]
    left_out = [*updated.copies, *totals.drops, *notes.other_voices]
    captions = [*updated.file_notes, *notes.prompts]
    export = [*updated.stills.lines, *updated.exported.report]
    small = [name for name in ("preview", "stand_in") if following.endswith(f"--config {name}")]
    real = [
        f"note: {name} is a small model for CPUs; to train on GPUs, encode with --config skyreels_a1" for name in small
    ]
    asked = setup.request.overrides
    changed = [line for root, found in totals.compared.items() for line in describe_comparison(found, root, asked)]
    actions = [*totals.variety, *advice, *real, *changed, f"next: {following}"]
    return [*footage, *updated.people, *left_out, *notes.quality, *captions, *export, *actions]
