"""``faceloom takedown``: removes what came from a source, a person or a licence, and keeps it out."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from faceloom.cli._spreading import cluster_with_progress
from faceloom.cli.answers import print_json, text_console
from faceloom.cli.options import AsJson, PlanOnly, RayAddress, locate_dataset
from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.storage.location import is_remote

if TYPE_CHECKING:
    from faceloom._takedown.derivatives.takedown import TakedownPlan
    from faceloom._takedown.people_shown import TrackSummary
    from faceloom._takedown.takedown import Found

commands = typer.Typer()

_SHOWN = 20
_LEFT = {
    "derivatives": "unreached folder",
    "unsearched": "unsearched source",
    "doubtful": "doubtful track",
    "unexplained": "unexplained folder",
}
_VOICE = "the person's voice and words, if the samples that stay in these sources have them; --source removes those too"
_NOT_REACHED = (
    "the footage itself, also inside archives, and other manifests, lists and ledgers of pairs",
    "other audit pages and contact sheets",
    "backups, exports that you have copied or moved, and independent builds of the same footage, unless they were named",
    "the caches of stopped readers, other trainers and Hugging Face datasets",
    "exports, repacks, second cuts and runs that were made by an older version, or without write access to the dataset",
    "the indexes of archives on other machines: faceloom-*/archives in their TMPDIR",
)


@commands.command("takedown", epilog="Example: faceloom takedown talks interviews --person anna --plan")
def takedown(
    datasets: Annotated[
        list[Path],
        typer.Argument(
            metavar="DATASET...",
            parser=locate_dataset,
            help="Builds or datasets to remove it from, and any of their exports and runs: folders or URLs.",
        ),
    ],
    sources: Annotated[
        list[str] | None,
        typer.Option("--source", metavar="NAME", help="Remove this source, by its source key or path. Repeatable."),
    ] = None,
    persons: Annotated[
        list[str] | None,
        typer.Option(
            "--person",
            metavar="NAME",
            help="Remove this person, by a name of your list, or a name or id that `faceloom people` shows. Repeatable.",
        ),
    ] = None,
    licences: Annotated[
        list[str] | None,
        typer.Option("--licence", metavar="NAME", help="Remove the clips with this licence. Repeatable."),
    ] = None,
    same_person: Annotated[
        list[str] | None,
        typer.Option(
            "--same-person-as",
            metavar="CLIP",
            help="Remove all clips that may show the person of this clip (id or source key), and everybody else in their "
            "sources. Run `faceloom copies` first.",
        ),
    ] = None,
    reason: Annotated[
        str, typer.Option("--reason", metavar="TEXT", help="Why, for the receipt. Do not name the person in it.")
    ] = "",
    plan: PlanOnly = False,
    as_json: AsJson = False,
    tracks: Annotated[
        list[str] | None,
        typer.Option(
            "--track",
            metavar="SAMPLE",
            help="Remove the person of this sample from its shot only. Repeatable. --source NAME --plan lists the tracks.",
        ),
    ] = None,
    address: RayAddress = None,
    everywhere: Annotated[
        bool,
        typer.Option(
            "--everywhere",
            help="Also remove it from all exports, repacks, second cuts and runs that were made from them.",
        ),
    ] = False,
    checked: Annotated[
        bool,
        typer.Option(
            "--checked", help="Record that you have looked through all that could not be searched, and found nothing."
        ),
    ] = False,
) -> None:
    """Remove all clips and samples of a source, person, track or licence, and keep them out of later runs.

    Without any of these, remove from all DATASETs what was ever taken down from one of them. Start with --plan.
    """
    from faceloom._takedown.derivatives.reach import TakedownReach
    from faceloom._takedown.derivatives.takedown import TakedownPlan
    from faceloom._takedown.takedown import Request, reserved

    request = Request(*(tuple(names or ()) for names in (sources, persons, licences, same_person, tracks)))
    with cluster_with_progress("searching" if plan else "taking down", address):
        reach = TakedownReach(datasets, everywhere=everywhere)
        with reserved([] if plan else reach.datasets):
            planned = TakedownPlan(reach, datasets, request, checked=checked)
            for each in () if as_json else planned.findings.found:
                _say(_dataset_lines(planned, each, plan=plan))
            receipts, lines = ({}, []) if plan else planned.carry_out(reason)
    if as_json:
        print_json([_as_json(planned, each, receipts.get(each.root)) for each in planned.findings.found])
        return
    lines += [f"receipt: {root / receipt}" for root, receipt in receipts.items()]
    if not plan and not lines:
        lines.append("nothing to do: it was taken down before")
    lines += ["remove these yourself:", *(f"  {place}" for place in _not_reached(planned.findings.found))]
    lines += _verdict_lines(planned, plan=plan)
    if plan:
        lines.append("nothing was changed; to remove it, run the same command without --plan")
    _say(lines)


def _say(lines: Iterable[str]) -> None:
    for line in lines:
        text_console().print(line, highlight=False, soft_wrap=True)


def _as_json(planned: "TakedownPlan", found: "Found", receipt: str | None) -> dict[str, object]:
    return {
        **found.as_json(),
        "receipt": receipt,
        "beside": _list_beside(planned, found),
        "not_reached": _not_reached([found]),
        "runs": [str(run.path) for run in planned.runs if run.origin == found.root],
        "left": [{"path": str(each.path), "kind": each.entry.kind, "problem": each.problem} for each in planned.left],
        "unexplained": [{"path": str(path), "problem": problem} for path, problem in planned.unexplained.items()],
        "complete": not planned.count_unresolved(),
    }


def _list_beside(planned: "TakedownPlan", found: "Found") -> list[str]:
    return [str(path) for outputs in planned.outputs if outputs.dataset == found.root for path in outputs.paths]


def _dataset_lines(planned: "TakedownPlan", found: "Found", *, plan: bool) -> Iterator[str]:
    samples = f"{pluralize(found.samples, 'sample')} in {pluralize(found.shards, 'shard')}"
    yield f"{found.root}: {pluralize(found.clips, 'clip')}, {samples}"
    yield from (f"  {source}" for source in found.sources[:_SHOWN])
    if len(found.sources) > _SHOWN:
        yield f"  and {pluralize(len(found.sources) - _SHOWN, 'more source')}, which --json lists"
    yield from (f"  {line}" for line in chain(_track_lines(found, plan=plan), _person_lines(found, plan=plan)))
    if found.analysed:
        yield f"  also covers the stored analysis of {pluralize(found.analysed_clips, 'clip')}, with everybody else in them"
    if found.decisions:
        yield f"  also covers {pluralize(found.decisions, 'decision')} of reviewers"
    yield from (f"  also covers {path}" for path in _list_beside(planned, found))


def _verdict_lines(planned: "TakedownPlan", *, plan: bool) -> Iterator[str]:
    if planned.runs:
        yield "these training runs had some of the samples; their checkpoints keep what they learned:"
        yield from dict.fromkeys(f"  {run.path}" for run in planned.runs)
    if plan and planned.videos:
        yield f"also covers {pluralize(len(planned.videos), 'validation video')}"
    if planned.left:
        unnamed = [each for each in planned.left if not each.problem]
        how = "; name them too" if any(each.is_upstream for each in unnamed) else "; name them too, or add --everywhere"
        yield f"these may still hold it{how if unnamed else ''}:"
        for each in planned.left:
            whose = f"an origin of {each.origin}" if each.entry.through else each.origin
            yield f"  {each.path}: {each.problem or f'{each.entry.kind} of {whose}'}"
    yield from (f"warning: {path}: {problem}" for path, problem in planned.unexplained.items())
    if "unsearched" in planned.count_unresolved():
        yield "if you have looked through what was not searched, and it is not there, add --checked"
    verb = "would be" if plan else "is"
    left = ", ".join(pluralize(count, _LEFT[name]) for name, count in planned.count_unresolved().items())
    yield (
        f"the takedown {verb} incomplete: {left}" if left else f"the takedown {verb} complete for all that is recorded"
    )


def _track_lines(found: "Found", *, plan: bool) -> Iterator[str]:
    """Who else is in the sources, or how to name only one of the people in them."""
    from faceloom.curation._time.words import format_video_time

    sources = Counter(track.source for track in found.tracks)
    if found.other_tracks:
        others = pluralize(found.other_tracks, "other track stays", "other tracks stay")
        yield f"{others} in these sources, and may show the same person"
    elif plan and max(sources.values(), default=0) > 1:
        yield "a track is one person in one shot; to remove only some, name them in place of --source"
    else:
        return
    for track in found.tracks[:_SHOWN]:
        about = [track.source[1]] if len(sources) > 1 else []
        about += [track.place, f"{format_video_time(track.spans[0][0])} to {format_video_time(track.spans[-1][1])}"]
        about.append(pluralize(len(track.spans), "sample"))
        fate = "" if not found.other_tracks else " (goes)" if found.loses(track) else " (stays)"
        yield f"  --track {track.name}: {', '.join(filter(None, about))}{fate}"
    if len(found.tracks) > _SHOWN:
        yield f"  and {pluralize(len(found.tracks) - _SHOWN, 'more track')}, which --json lists"
    source = next(iter(sources))[1] if len(sources) == 1 else "SOURCE"
    yield _suggest_looking(found.root, source)


def _person_lines(found: "Found", *, plan: bool) -> Iterator[str]:
    """What goes besides the samples of a person, and what the user must decide or look for."""
    from faceloom.curation._time.words import format_video_time

    if lanes := found.bare_lanes:
        sources = pluralize(len({lane.source for lane in lanes}), "source")
        yield f"also covers {pluralize(len(lanes), 'lane')} without samples that may show the person, in {sources}"

    def describe(track: "TrackSummary") -> str:
        about = (
            track.source[1],
            f"{format_video_time(track.spans[0][0])} to {format_video_time(track.spans[-1][1])}",
            track.place,
        )
        return f"{track.name}: {', '.join(filter(None, about))}"

    def shorten(lines: Sequence[str]) -> Iterator[str]:
        yield from lines[:_SHOWN]
        if len(lines) > _SHOWN:
            yield f"  and {pluralize(len(lines) - _SHOWN, 'more track')}, which --json lists"

    if unsure := found._unsure if plan else []:
        tracks = pluralize(len(unsure), "unsure track goes", "unsure tracks go")
        yield f"{tracks}; if one shows somebody else, first split it off in `faceloom review`:"
        yield from shorten([f"  {describe(track)} (unsure)" for track in unsure])
    if found.doubts:
        tracks = pluralize(len(found.doubts), "doubtful track stays", "doubtful tracks stay")
        yield f"{tracks}, but out of exports and training; restore one in `faceloom review`, or remove it with its option:"
        yield from shorten([f"  --track {describe(doubt.track)} ({doubt.why})" for doubt in found.doubts])
    if sources_in_doubt := {track.source[1] for track in (*unsure, *(doubt.track for doubt in found.doubts))}:
        source = next(iter(sources_in_doubt)) if len(sources_in_doubt) == 1 else "SOURCE"
        yield _suggest_looking(found.root, source)
    yield from (f"warning: {line}" for line in found.unsearched)


def _not_reached(found: Sequence["Found"]) -> list[str]:
    versions = (
        "if the bucket keeps versions: all old versions under {0} and of the files next to it, including {0}/next"
    )
    voice = [_VOICE] if any(each.shares_audio for each in found) else []
    return [*voice, *(versions.format(each.root) for each in found if is_remote(each.root)), *_NOT_REACHED]


def _suggest_looking(dataset: Path, source: str) -> str:
    words = ("--by-id", "--", source) if source.startswith("-") else (source, "--by-id")
    return f"to see who they are: {format_command('inspect', dataset, *words)}"
