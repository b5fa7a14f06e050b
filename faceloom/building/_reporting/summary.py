"""The summary at the end of a build, made from the results of its steps."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from faceloom.building._contents import record_contents
from faceloom.building._decisions.steps import count_drops
from faceloom.building._display import next_command, review_lines, yield_lines
from faceloom.building._exporting import Exported
from faceloom.building._finishing.update import Updated
from faceloom.building._remembering import remember
from faceloom.building._reporting.audio_notes import audio_lines, describe_music
from faceloom.building._reporting.comparing import compare_builds, describe_comparison
from faceloom.building._reporting.looks import generated_lines, squeezed_lines, uneven_lines, ungraded_lines
from faceloom.building._reporting.variety import describe_variety
from faceloom.building._request import Request
from faceloom.building._result import BuildResult, may_retry, result_of
from faceloom.building._setup import Setup
from faceloom.curation._audio.roles import MEASURE
from faceloom.curation._audio.said import TRANSCRIPT
from faceloom.exports._updating.differences import compare_counts
from faceloom.host._plural import counted
from faceloom.managing._other_voices import samples_with_other_voice
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.left_out import describe_barred
from faceloom.shards._side_tables.measures import find_measure


@dataclass(frozen=True)
class Totals:
    """The counts of the whole dataset, and the lines on what training gets and does not get of it."""

    result: BuildResult
    drops: Sequence[str]
    variety: Sequence[str] = ()
    compared: Mapping[Path, Mapping[str, Any]] = field(default_factory=dict)
    """For each dataset of ``--reuse``, what has changed."""


def count_yield(request: Request, exported: Exported, stills: int = 0, reused: Sequence[Path] = ()) -> Totals:
    """Count the complete dataset, and bring its inventory and its card up to date."""
    table = SampleTable(request.dataset)
    of_tars = record_contents(table, exported=request.target is not None)
    old = table.sources.barred.filter(table.sources.replaced.is_replaced(table.sources.barred))
    of_old = [f"note: exports and training leave out {describe_barred(old)}"] if len(old) else []
    result = replace(result_of(request, exported.clips), stills=stills)
    retry = ["note: to try the failed clips again, add --retry-failed"] if may_retry(result) else []
    differs = compare_counts(table.count(), exported.clips)
    of_export = [f"note: {differs}"] if differs else []
    drops = [*retry, *of_old, *count_drops(table), *of_tars, *of_export]
    compared = {earlier: compare_builds(request.dataset, earlier) for earlier in reused}
    return Totals(result, drops, list(describe_variety(table)), compared)


@dataclass(frozen=True)
class SampleNotes:
    """Lines on the finished samples, by subject."""

    other_voices: Sequence[str]
    quality: Sequence[str]
    prompts: Sequence[str]


def inspect_samples(setup: Setup) -> SampleNotes:
    """Read the ledger and the captions for what the user should know."""
    from faceloom.building._reporting.drawn import drawn_lines

    dataset = setup.request.dataset
    voices = []
    transcribes = setup.transcripts is not None or TRANSCRIPT in setup.config.measures
    if transcribes and setup.request.target is None and (marked := _count_other_voices(dataset)):
        voices.append(f"note: transcripts, and exports for models that train on audio, leave out {marked}")
    looks, audio = remember(
        dataset,
        "notes",
        lambda: [
            [*ungraded_lines(dataset), *squeezed_lines(dataset), *generated_lines(dataset)],
            [*audio_lines(dataset)],
        ],
    )
    picture = [*looks, *drawn_lines(dataset, setup.config)]
    audio = [*audio, *describe_music(dataset, setup.config)]
    picture += remember(dataset, "steps", lambda: [*uneven_lines(dataset, setup.config.export)])
    not_reused = [note for each in setup.earlier for note in each.describe_uninherited()]
    return SampleNotes(voices, [*picture, *audio], [*setup.prompts.format_lines(), *not_reused])


def _count_other_voices(dataset: Path) -> str | None:
    later = find_measure(dataset, MEASURE)
    return remember(dataset, "voices", lambda: samples_with_other_voice(dataset), later and later.checksum)


def summarise(
    setup: Setup, beyond_limit: int, updated: Updated, totals: Totals, advice: Sequence[str], notes: SampleNotes
) -> list[str]:
    """Return the summary's lines. What the user acts on comes last, where it stays on the screen."""
    result = totals.result
    config = setup.config
    following = next_command(result, setup.request.target, config, setup.request.config, setup.request.address)
    if beyond_limit:
        following = f"the same command without --limit, which goes on with {counted(beyond_limit, 'more clip')}"
    footage = [*yield_lines(result, config), *review_lines(result)]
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
