"""``faceloom takedown``: removes what came from a source, a person or a licence, and keeps it out."""

import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from faceloom.cli._spreading import spreading
from faceloom.cli.answers import print_json, text_console
from faceloom.cli.options import AsJson, PlanOnly, RayAddress, locate_dataset
from faceloom.errors import UserError
from faceloom.host._plural import counted
from faceloom.storage.location import is_remote

if TYPE_CHECKING:
    from faceloom.shards._removing.takedown import Found

commands = typer.Typer()

_SHOWN = 20
_VOICE = "the person's voice and words, if the samples that stay in these sources have them; --source removes those too"
_NOT_REACHED = (
    "the footage itself, also inside archives, and other manifests, lists and ledgers of pairs",
    "other exports; the command that made one removes the clips from it",
    "other audit pages, contact sheets, and validation videos of training runs",
    "other builds of the same footage that were not named, also those made with --reuse: each has its own analysis",
    "backups and repacked datasets that were not named, and the caches of readers, trainers and Hugging Face datasets",
    "the indexes of archives on other machines: faceloom-*/archives in their TMPDIR",
)


@commands.command("takedown", epilog="Example: faceloom takedown talks interviews --person anna --plan")
def takedown(
    datasets: Annotated[
        list[Path],
        typer.Argument(
            metavar="DATASET...", parser=locate_dataset, help="Builds or datasets to remove it from: folders or URLs."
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
) -> None:
    """Remove all clips and samples of a source, person, track or licence, and keep them out of later runs.

    Without any of these, remove from all DATASETs what was ever taken down from one of them. Start with --plan.
    """
    from contextlib import ExitStack

    from faceloom.building._takedown import Beside
    from faceloom.shards._removing.takedown import Request, find, reserved, take_down

    request = Request(*(tuple(names or ()) for names in (sources, persons, licences, same_person, tracks)))
    console = text_console()
    receipts: dict[Path, str] = {}
    cleared: list[str] = []
    with spreading("searching" if plan else "taking down", address), ExitStack() as held:
        if not plan:
            held.enter_context(reserved(datasets))
        beside = {root: Beside.of(root) for root in datasets}
        findings = find(datasets, request)
        if not as_json:
            for each in findings.found:
                console.print(
                    f"{each.root}: {counted(each.clips, 'clip')}, {counted(each.samples, 'sample')} "
                    f"in {counted(each.shards, 'shard')}",
                    highlight=False,
                    soft_wrap=True,
                )
                for source in each.sources[:_SHOWN]:
                    console.print(f"  {source}", highlight=False, soft_wrap=True)
                if len(each.sources) > _SHOWN:
                    console.print(f"  and {counted(len(each.sources) - _SHOWN, 'more source')}, which --json lists")
                for line in chain(_track_lines(each, plan=plan), _person_lines(each)):
                    console.print(f"  {line}", highlight=False, soft_wrap=True)
                if each.analysed:
                    clips = counted(each.analysed_clips, "clip")
                    line = f"  also covers the stored analysis of {clips}, with everybody else in them"
                    console.print(line, highlight=False, soft_wrap=True)
                if each.decisions:
                    console.print(f"  also covers {counted(each.decisions, 'decision')} of reviewers", highlight=False)
                for path in beside[each.root].paths:
                    console.print(f"  also covers {path}", highlight=False, soft_wrap=True)
        if not plan:
            for outputs in beside.values():
                held.enter_context(outputs.reserved())
            receipts = take_down(findings, reason)
            cleared = [line for each in findings.found for line in beside[each.root].clear(changed=each.changes)]
            _remove_indexes()
    if as_json:
        print_json(
            [
                {
                    **each.as_json(),
                    "receipt": receipts.get(each.root),
                    "beside": [str(path) for path in beside[each.root].paths],
                    "not_reached": _not_reached([each]),
                }
                for each in findings.found
            ]
        )
        return
    lines = [*cleared, *(f"receipt: {root / receipt}" for root, receipt in receipts.items())]
    if not plan and not lines:
        lines.append("nothing to do: it was taken down before")
    lines += ["remove these yourself:", *(f"  {place}" for place in _not_reached(findings.found))]
    if plan:
        lines.append("nothing was changed; to remove it, run the same command without --plan")
    for line in lines:
        console.print(line, highlight=False, soft_wrap=True)


def _remove_indexes() -> None:
    """All of them: they hold names and content, also of an archive's earlier versions and of archives with captions."""
    from faceloom.storage._archives.index import remove_indexes

    try:
        remove_indexes()
    except OSError as error:
        raise UserError(f"cannot delete the indexes of archives ({error}); fix that, then run this again") from None


def _track_lines(found: "Found", *, plan: bool) -> Iterator[str]:
    """Who else is in the sources, or how to name only one of the people in them."""
    from faceloom.curation._time.words import clock

    sources = Counter(track.source for track in found.tracks)
    if found.other_tracks:
        others = counted(found.other_tracks, "other track stays", "other tracks stay")
        yield f"{others} in these sources, and may show the same person"
    elif plan and max(sources.values(), default=0) > 1:
        yield "a track is one person in one shot; to remove only some, name them in place of --source"
    else:
        return
    for track in found.tracks[:_SHOWN]:
        about = [track.source[1]] if len(sources) > 1 else []
        about += [track.place, f"{clock(track.spans[0][0])} to {clock(track.spans[-1][1])}"]
        about.append(counted(len(track.spans), "sample"))
        fate = "" if not found.other_tracks else " (goes)" if found.loses(track) else " (stays)"
        yield f"  --track {track.name}: {', '.join(filter(None, about))}{fate}"
    if len(found.tracks) > _SHOWN:
        yield f"  and {counted(len(found.tracks) - _SHOWN, 'more track')}, which --json lists"
    source = shlex.quote(next(iter(sources))[1]) if len(sources) == 1 else "SOURCE"
    yield f"to see who they are: faceloom inspect {shlex.quote(str(found.root))} {source} --by-id"


def _person_lines(found: "Found") -> Iterator[str]:
    """What goes besides the samples of a person, and what the user must decide or look for."""
    from faceloom.curation._time.words import clock

    if lanes := found.bare_lanes:
        sources = counted(len({lane.source for lane in lanes}), "source")
        yield f"also covers {counted(len(lanes), 'lane')} without samples that may show the person, in {sources}"
    if found.doubts:
        yield f"{counted(len(found.doubts), 'doubtful track stays', 'doubtful tracks stay')}; to remove one, add its option:"
    for doubt in found.doubts[:_SHOWN]:
        track = doubt.track
        about = track.source[1], f"{clock(track.spans[0][0])} to {clock(track.spans[-1][1])}", track.place
        yield f"  --track {track.name}: {', '.join(filter(None, about))} ({doubt.why})"
    if len(found.doubts) > _SHOWN:
        yield f"  and {counted(len(found.doubts) - _SHOWN, 'more track')}, which --json lists"
    if sources_in_doubt := {doubt.track.source[1] for doubt in found.doubts}:
        source = shlex.quote(*sources_in_doubt) if len(sources_in_doubt) == 1 else "SOURCE"
        yield f"to see who they are: faceloom inspect {shlex.quote(str(found.root))} {source} --by-id"
    yield from (f"warning: {line}" for line in found.unsearched)


def _not_reached(found: Sequence["Found"]) -> list[str]:
    versions = (
        "if the bucket keeps versions: all old versions under {0} and of the files next to it, including {0}/next"
    )
    voice = [_VOICE] if any(each.shares_audio for each in found) else []
    return [*voice, *(versions.format(each.root) for each in found if is_remote(each.root)), *_NOT_REACHED]
