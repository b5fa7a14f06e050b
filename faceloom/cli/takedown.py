"""``faceloom takedown``: remove what came from a source, a person or a licence, and keep it out of later runs.

:mod:`faceloom.takedown` finds and removes the footage. This module reports what is removed, and what is left for the
user to do. It uses these terms:

- A *source* is an input video. A *track* is a face track that has samples.
- An *unsure* track is removed although it may show somebody else. A *doubtful* track stays although it may show the
  person or have their voice, but is kept out of exports and training.
- *Unsearched* footage could not be searched for the person. *Unexplained* folders have files that no row accounts for.
- *Derivatives* were made from a dataset: exports for other trainers, training runs, and further datasets.
- A *receipt* is the record of a takedown in a dataset, which keeps the footage out.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from itertools import chain, islice
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from faceloom.cli.cluster_context import cluster_with_progress
from faceloom.cli.options import AsJson, PlanOnly, RayAddress, locate_dataset
from faceloom.cli.output import print_json, text_console
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.storage.urls import is_remote

if TYPE_CHECKING:
    from faceloom.takedown.derivatives.takedown import TakedownPlan
    from faceloom.takedown.findings import DatasetFindings
    from faceloom.takedown.search.people_shown import TrackSummary

commands = typer.Typer()

_MAX_LISTED = 20
"""How many sources or tracks a list in the text output shows. ``--json`` lists all of them."""
_UNRESOLVED_NOUNS = {
    "derivatives": ("folder not cleaned", "folders not cleaned"),
    "unsearched": ("video not searched", "videos not searched"),
    "doubtful": ("doubtful track", "doubtful tracks"),
    "links": ("linked file", "linked files"),
    "unexplained": ("folder with unexplained files", "folders with unexplained files"),
}
"""The singular and plural for each kind of problem that :meth:`TakedownPlan.count_unresolved` counts."""
_UNREACHABLE_PLACES = (
    "the original footage, including files inside archives, and any other manifests, video lists and tables of pairs",
    "other audit pages and contact sheets",
    "backups, exports that you have copied or moved, and independent builds of the same footage, unless you passed "
    "them to this command",
    "the caches of stopped data loaders, of other trainers, and of Hugging Face datasets",
    "exports, repacks, --reuse builds and training runs that the dataset has not recorded, such as those that were made "
    "without write access to it",
    "the archive indexes and unpacked Parquet videos on other machines, in faceloom-*/archives and "
    "faceloom-*/parquet-videos under their TMPDIR",
)
"""The places that a takedown does not clean, and that the user is asked to clean by hand."""


@commands.command("takedown", epilog="Example: faceloom takedown talks interviews --person anna --plan")
def takedown(
    datasets: Annotated[
        list[Path],
        typer.Argument(
            metavar="DATASET...",
            parser=locate_dataset,
            help="Builds or datasets to remove the footage from, as folders or URLs. You can also list exports "
            "and training runs that were made from them.",
        ),
    ],
    sources: Annotated[
        list[str] | None,
        typer.Option(
            "--source",
            metavar="NAME",
            help="Remove this source video. Pass its path or its source key (its name in the dataset). Can be "
            "repeated.",
        ),
    ] = None,
    persons: Annotated[
        list[str] | None,
        typer.Option(
            "--person",
            metavar="NAME",
            help="Remove this person. Pass a name from your video list, or a name or id from `faceloom people`. "
            "Can be repeated.",
        ),
    ] = None,
    licences: Annotated[
        list[str] | None,
        typer.Option("--licence", metavar="NAME", help="Remove all videos that have this licence. Can be repeated."),
    ] = None,
    same_person: Annotated[
        list[str] | None,
        typer.Option(
            "--same-person-as",
            metavar="VIDEO",
            help="Remove all videos that may show the same person as this one, including everybody else in them. "
            "Pass its source key or the id of one of its samples. Run `faceloom copies` first.",
        ),
    ] = None,
    reason: Annotated[
        str,
        typer.Option(
            "--reason",
            metavar="TEXT",
            help="Reason to record in the takedown's receipt. Do not include the person's name.",
        ),
    ] = "",
    plan: PlanOnly = False,
    as_json: AsJson = False,
    tracks: Annotated[
        list[str] | None,
        typer.Option(
            "--track",
            metavar="SAMPLE",
            help="Remove one face track: the person in this sample, in this shot only. Pass the sample's id. To "
            "list a video's tracks, use --source NAME --plan. Can be repeated.",
        ),
    ] = None,
    address: RayAddress = None,
    everywhere: Annotated[
        bool,
        typer.Option(
            "--everywhere/--no-everywhere",
            help="Also remove the footage from everything that was made from these datasets: exports, repacks, "
            "builds with --reuse, and training runs. If this is turned off, the takedown is incomplete until they are "
            "cleaned.",
        ),
    ] = True,
    checked: Annotated[
        bool,
        typer.Option(
            "--checked",
            help="A takedown warns about footage that it could not search for the person, such as videos that failed to "
            "process. Check that footage yourself, then pass this option to record that you found nothing to remove. "
            "It also records that you have deleted the hard links that an earlier takedown listed.",
        ),
    ] = False,
) -> None:
    """Permanently delete the samples of a video, person, face track or licence, and block that footage in later runs.

    Run it with --plan first to see what would be deleted.

    Without --source, --person, --licence, --same-person-as or --track, the command repeats earlier takedowns: footage that
    was taken down in one of the listed datasets is deleted from the others too.

    The exit code is 1 if the takedown is incomplete. The last lines of the output then say what is left to do.
    """
    from faceloom.takedown.derivatives.reach import TakedownReach, reserve_reach
    from faceloom.takedown.derivatives.takedown import TakedownPlan
    from faceloom.takedown.findings import Request

    # The request's fields are in this order. If it names nothing, earlier takedowns are applied to all the datasets.
    request = Request(*(tuple(names or ()) for names in (sources, persons, licences, same_person, tracks)))

    with cluster_with_progress("searching" if plan else "taking down", address), ExitStack() as leases:
        # The *reach* is the datasets and derivatives that will be cleaned. `reserve_reach` locks the datasets against
        # other commands, which a dry run need not do. `findings.found` says for each dataset what is to be removed.
        if plan:
            reach = TakedownReach(datasets, everywhere=everywhere)
        else:
            reach = leases.enter_context(reserve_reach(datasets, everywhere=everywhere))
        takedown_plan = TakedownPlan(reach, datasets, request, checked=checked)
        for findings in () if as_json else takedown_plan.findings.found:
            _print_lines(_iter_dataset_lines(takedown_plan, findings, is_dry_run=plan))
        receipts, lines = ({}, []) if plan else takedown_plan.carry_out(reason)
    if as_json:
        print_json(
            [
                _findings_as_json(takedown_plan, findings, receipts.get(findings.root))
                for findings in takedown_plan.findings.found
            ]
        )
    else:
        lines += [f"receipt: {root / receipt}" for root, receipt in receipts.items()]
        _print_summary(takedown_plan, lines, is_dry_run=plan)
    if not plan and takedown_plan.count_unresolved():
        raise typer.Exit(1)


def _print_summary(takedown_plan: "TakedownPlan", lines: list[str], *, is_dry_run: bool) -> None:
    """Print the ``lines`` about what was changed, followed by what is left for the user to do."""
    if not is_dry_run and not lines:
        lines.append("nothing to do: this footage was already taken down")
    lines += [
        "Faceloom cannot clean the following, so remove these yourself:",
        *(f"  {place}" for place in _list_unreachable_places(takedown_plan.findings.found)),
    ]
    lines += _iter_verdict_lines(takedown_plan, is_dry_run=is_dry_run)
    if is_dry_run:
        lines.append("nothing was changed; to remove the footage, run the same command without --plan")
    _print_lines(lines)


def _print_lines(lines: Iterable[str]) -> None:
    """Print lines on standard output, without highlighting or wrapping."""
    for line in lines:
        text_console().print(line, highlight=False, soft_wrap=True)


def _findings_as_json(
    takedown_plan: "TakedownPlan", findings: "DatasetFindings", receipt: str | None
) -> dict[str, object]:
    """Return the JSON entry of one dataset. Its ``left``, ``unexplained``, ``links`` and ``complete`` describe the
    whole takedown.

    ``left`` lists the derivatives that the user must still deal with, and ``runs`` the dataset's training runs that
    have, or may have, used the removed samples. ``beside`` has the paths that are cleaned along with the dataset, and
    ``not_reached`` describes the places that the user must clean by hand. ``links`` are the symbolic and hard links
    behind which the footage survives.

    Args:
        receipt: The path of the dataset's new or changed receipt, relative to the dataset, or None if there is none.
    """
    return {
        **findings.as_json(),
        "receipt": receipt,
        "beside": _list_covered_outputs(takedown_plan, findings),
        "not_reached": _list_unreachable_places([findings]),
        "runs": [str(run.path) for run in takedown_plan.runs if run.origin == findings.root],
        "left": [
            {"path": str(derivative.path), "kind": derivative.entry.kind, "problem": derivative.problem}
            for derivative in takedown_plan.left
        ],
        "unexplained": [{"path": str(path), "problem": problem} for path, problem in takedown_plan.unexplained.items()],
        "links": [link.model_dump(exclude={"ids"}) for link in takedown_plan.links],
        "complete": not takedown_plan.count_unresolved(),
    }


def _list_covered_outputs(takedown_plan: "TakedownPlan", findings: "DatasetFindings") -> list[str]:
    """Return the paths that are cleaned along with a dataset: the other outputs of its build, and the exports in reach."""
    return [
        str(path) for outputs in takedown_plan.outputs if outputs.dataset == findings.root for path in outputs.paths
    ]


def _iter_dataset_lines(
    takedown_plan: "TakedownPlan", findings: "DatasetFindings", *, is_dry_run: bool
) -> Iterator[str]:
    """Yield the lines that say what is removed from one dataset: the totals, the sources, the tracks and related files."""
    samples_text = f"{pluralize(findings.samples, 'sample')} in {pluralize(findings.shards, 'shard')}"
    yield f"{findings.root}: {pluralize(findings.clips, 'manifest entry', 'manifest entries')}, {samples_text}"
    yield from (f"  {source}" for source in findings.sources[:_MAX_LISTED])
    if len(findings.sources) > _MAX_LISTED:
        yield f"  and {pluralize(len(findings.sources) - _MAX_LISTED, 'more video')}, which --json lists"
    yield from (
        f"  {line}"
        for line in chain(
            _iter_track_lines(findings, is_dry_run=is_dry_run), _iter_person_lines(findings, is_dry_run=is_dry_run)
        )
    )
    for name in findings.namesakes[:_MAX_LISTED]:
        yield f"  {name} stays, because it is another file than the one of this name that is taken down"
    if original := takedown_plan.copied_from.get(findings.root):
        yield f"  this is a copy of {original}; to clean that and what was made from it, add it to the command"
    if findings.analysed:
        yield (
            "  also covers the stored analysis of "
            f"{pluralize(findings.analysed_clips, 'manifest entry', 'manifest entries')}, including that of everybody "
            "else in them"
        )
    for layer, blocks in findings.stray_blocks.items():
        yield (
            f"  also covers {pluralize(len(blocks), 'whole shard')} of the layer {layer}, because the layer's record "
            "is missing, unusable or out of date"
        )
    if findings.decisions:
        yield f"  also covers {pluralize(findings.decisions, 'review decision')}"
    yield from (f"  also covers {path}" for path in _list_covered_outputs(takedown_plan, findings))


def _iter_verdict_lines(takedown_plan: "TakedownPlan", *, is_dry_run: bool) -> Iterator[str]:
    """Yield the closing lines: the affected training runs, what may still hold the footage, and whether anything is left."""
    from faceloom.takedown.links import describe_links

    if takedown_plan.runs:
        yield "these training runs used some of the samples, and their checkpoints keep what they learned:"
        yield from dict.fromkeys(f"  {run.path}" for run in takedown_plan.runs)
    if is_dry_run and takedown_plan.videos:
        yield f"also covers {pluralize(len(takedown_plan.videos), 'validation video')}"

    # `left` holds the derivatives that the user must still deal with. A derivative's `origin` is the dataset that
    # records it. With `entry.through`, it was made not from that dataset, but from one that the dataset came from.
    if takedown_plan.left:
        # Derivatives without a problem are left only because the user did not name them. --everywhere does not cover
        # upstream ones: the builds that a dataset has reused, and what was made from those.
        unnamed_derivatives = [derivative for derivative in takedown_plan.left if not derivative.problem]
        advice = (
            "; add them to the command"
            if any(derivative.is_upstream for derivative in unnamed_derivatives)
            else "; add them to the command, or omit --no-everywhere"
        )
        yield f"these folders may still contain the footage{advice if unnamed_derivatives else ''}:"
        for derivative in takedown_plan.left:
            relation = derivative.entry.traits.relation
            origin_text = f"a build reused by {derivative.origin}" if derivative.entry.through else derivative.origin
            yield f"  {derivative.path}: {derivative.problem or f'{relation} {origin_text}'}"
    if links := takedown_plan.links:
        advice = "" if all(link.target for link in links) else ", with --checked if they were hard links"
        yield (
            "these files keep the footage behind links; delete them or add their dataset to the command, then run it "
            f"again{advice}:"
        )
        yield from (f"  {line}" for line in islice(describe_links(links), _MAX_LISTED))
        if len(links) > _MAX_LISTED:
            yield f"  and {pluralize(len(links) - _MAX_LISTED, 'more file')}, which --json lists"
    yield from (f"warning: {path}: {problem}" for path, problem in takedown_plan.unexplained.items())
    if "unsearched" in takedown_plan.count_unresolved():
        yield (
            "check the footage that was not searched yourself; if it shows nothing that must be removed, pass --checked"
        )
    verb = "would be" if is_dry_run else "is"
    unresolved_text = ", ".join(
        pluralize(count, *_UNRESOLVED_NOUNS[name]) for name, count in takedown_plan.count_unresolved().items()
    )
    yield (
        f"the takedown {verb} incomplete: {unresolved_text}"
        if unresolved_text
        else f"the takedown {verb} complete for all recorded datasets, exports and runs"
    )


def _iter_track_lines(findings: "DatasetFindings", *, is_dry_run: bool) -> Iterator[str]:
    """Yield lines that list the tracks of the affected sources, each with the ``--track`` option that removes it.

    Nothing is yielded unless other tracks stay in these sources, or a dry run finds a source with several tracks.
    """
    from faceloom.shards.format.source_identity import format_video_time

    # A track's source is a pair of the corpus name and the source key. `tracks` has all tracks of the sources that were
    # named or that lose a single track, and `other_tracks` counts those that stay in the latter.
    track_counts_by_source = Counter(track.source for track in findings.tracks)
    if findings.other_tracks:
        other_tracks_text = pluralize(findings.other_tracks, "other track stays", "other tracks stay")
        yield f"{other_tracks_text} in these videos, and may show the same person"
    elif is_dry_run and max(track_counts_by_source.values(), default=0) > 1:
        yield (
            "a track is one person in one shot; to remove only some tracks, pass their --track options instead "
            "of --source"
        )
    else:
        return

    # `place` is the face's position in words, such as "top left". `spans` has the start and end of each sample in
    # seconds.
    for track in findings.tracks[:_MAX_LISTED]:
        details = [track.source[1]] if len(track_counts_by_source) > 1 else []
        details += [track.place, f"{format_video_time(track.spans[0][0])} to {format_video_time(track.spans[-1][1])}"]
        details.append(pluralize(len(track.spans), "sample"))
        fate_text = "" if not findings.other_tracks else " (removed)" if findings.loses(track) else " (stays)"
        yield f"  --track {track.name}: {', '.join(filter(None, details))}{fate_text}"
    if len(findings.tracks) > _MAX_LISTED:
        yield f"  and {pluralize(len(findings.tracks) - _MAX_LISTED, 'more track')}, which --json lists"
    source = next(iter(track_counts_by_source))[1] if len(track_counts_by_source) == 1 else "SOURCE"
    yield _suggest_inspecting(findings.root, source)


def _iter_person_lines(findings: "DatasetFindings", *, is_dry_run: bool) -> Iterator[str]:
    """Yield lines on what is removed besides a person's samples, and on what the user must decide or look for.

    They cover face tracks without samples, unsure tracks (only in a dry run), doubtful tracks, and unsearched footage.
    """
    from faceloom.shards.format.source_identity import format_video_time
    from faceloom.takedown.search.gaps import describe_uncompared

    if face_tracks := findings.bare_face_tracks:
        sources_text = pluralize(len({face_track.source for face_track in face_tracks}), "video")
        yield (
            f"also covers {pluralize(len(face_tracks), 'face track')} without samples that may show the person, in "
            f"{sources_text}"
        )

    def describe_track(track: "TrackSummary") -> str:
        details = (
            track.source[1],
            f"{format_video_time(track.spans[0][0])} to {format_video_time(track.spans[-1][1])}",
            track.place,
        )
        return f"{track.name}: {', '.join(filter(None, details))}"

    def truncate_list(lines: Sequence[str]) -> Iterator[str]:
        yield from lines[:_MAX_LISTED]
        if len(lines) > _MAX_LISTED:
            yield f"  and {pluralize(len(lines) - _MAX_LISTED, 'more track')}, which --json lists"

    if unsure_tracks := findings.unsure if is_dry_run else []:
        tracks_text = pluralize(len(unsure_tracks), "unsure track would be removed", "unsure tracks would be removed")
        yield f"{tracks_text}; if one of them shows somebody else, first split it off in `faceloom review`:"
        yield from truncate_list([f"  {describe_track(track)} (unsure)" for track in unsure_tracks])
    if findings.doubts:
        tracks_text = pluralize(len(findings.doubts), "doubtful track stays", "doubtful tracks stay")
        yield (
            f"{tracks_text} in the dataset, excluded from exports and training; restore a track in `faceloom review` "
            "if it is harmless, or remove it with the option shown:"
        )
        yield from truncate_list(
            [f"  --track {describe_track(doubt.track)} ({doubt.reason})" for doubt in findings.doubts]
        )
    if sources_in_doubt := {track.source[1] for track in (*unsure_tracks, *(doubt.track for doubt in findings.doubts))}:
        source = next(iter(sources_in_doubt)) if len(sources_in_doubt) == 1 else "SOURCE"
        yield _suggest_inspecting(findings.root, source)
    yield from (f"warning: {line}" for line in findings.unsearched)
    if findings.uncompared:
        yield f"note: {describe_uncompared(findings.uncompared)}"


def _list_unreachable_places(all_findings: Sequence["DatasetFindings"]) -> list[str]:
    """Return descriptions of the places that the user must clean by hand after a takedown from these datasets."""
    old_versions_template = (
        "if the bucket has versioning enabled: all old object versions under {0} and of the files next to it, "
        "including {0}/next"
    )
    return [
        *(old_versions_template.format(findings.root) for findings in all_findings if is_remote(findings.root)),
        *_UNREACHABLE_PLACES,
    ]


def _suggest_inspecting(dataset: Path, source: str) -> str:
    """Return a line with the ``faceloom inspect`` command that shows the people in a source."""
    # A source that starts with a hyphen must follow `--`, or it would be read as an option.
    arguments = ("--by-id", "--", source) if source.startswith("-") else (source, "--by-id")
    return f"to see who they are: {format_command('inspect', dataset, *arguments)}"
