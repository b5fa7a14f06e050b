"""Whether the filters reject footage with a known fault, and keep the same footage without it.

    python -m bench.filters [--videos DIR] [--main-person] [--config NAME] [--only WORD] [--json FILE] [--robustness]
                            [--labels FILE]

Clips are decided by the recipe of ``faceloom build``. With ``--main-person``, only that person is followed.

Composites (the default). Each video in DIR must show one person alone. It contributes the 49 frames that curation keeps,
played forwards and backwards at 480p, 16:9 and 12 fps. These people and the demo's talking man appear in about 200
composites (``composites.py``): other heads pasted in at four sizes for 1 to 48 frames, mirrors, posters, cuts,
dissolves, frozen and blurred frames, bars, a face that leaves the frame or is behind a hand, and screens. ``--only``
selects by name, case or rule. The expected outcome follows from how a composite was made (``filter_cases.py``),
never from a measurement:

- kept: it becomes a sample.
- rejected: a rule meant for its fault rejects it.
- split: it is kept, but no sample shows the marked frames or region, or spans a cut.
- either: rejected, or kept as for split. This is for sizes near a threshold and appearances too short to count.

A second face is above tolerance if it has at least 15 % of the main face's area or 0.5 % of the frame's, in over 5 % of
the frames: 4 frames of a 5 s composite. A build may keep each of the two people, but no sample may show both.
With ``--main-person``, no frame with the second in the same panel may be kept. Exits 1 if that is broken, or a
clean clip is dropped.

The first table is by case. A *leak* is a sample that must not exist, *lost* is a missing one, and *other rule* is a
correct rejection by a rule not meant for it. Precision is the share of rejected clips that may be rejected. Recall is the
share stopped, of the clips that must not become a sample as they are. The second table is by rule: precision is the share
of its rejections that it is meant for, and recall the share rejected of the clips for which it is the first rule meant.
Every miss follows, with value and threshold.

``--robustness`` copies each video's kept window instead: re-encoded at crf 23, 28 and 35, scaled by 0.5 to 2 (along with
thresholds in px), mirrored, or shaken by up to 2 px per frame. Exits 1 if a verdict changes, unless the original is
within the statistic's noise floor of the threshold.

``--labels`` decides clips again and compares them with reviews from the audit page. Exits 1 if one to keep is dropped.

Verdicts are cached in ``--cache`` until the code or footage changes.
"""

import argparse
import json
import os
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from math import isnan
from pathlib import Path

from rich.console import Console
from rich.table import Table

from bench.filtering.composites import KEEP_REPLAYS
from bench.filtering.filter_cases import composites
from bench.filtering.filter_labels import Finding, Label, Result, judge
from bench.filtering.filter_runs import Footage, look_at_composites, look_at_videos, people_of
from bench.filtering.robustness import compare_variants
from faceloom.audit.explain import source_text
from faceloom.audit.thresholds.reviews import read_reviews
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.character.config import CharacterConfig
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.model_files import face_weights
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import RULES
from faceloom.curation.selection.window import WindowConfig
from faceloom.errors import UserError
from faceloom.ingest.corpora.folder import entries
from faceloom.weights.node_models import bring_to_node
from tests.footage import CLIPS, write_clips

console = Console(highlight=False, width=None if sys.stdout.isatty() else 140)


@dataclass(frozen=True)
class Judged:
    """A clip, what was asked for, what became of it, and whether that is right."""

    name: str
    case: str
    label: Label
    result: Result
    finding: Finding
    why: str


def main() -> None:
    """Print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=Path, metavar="DIR", help="folder of videos, each of one person alone")
    parser.add_argument("--main-person", action="store_true", help="follow only the main person, and keep 4 windows")
    parser.add_argument("--config", help="config that changes them, for the videos and their composites")
    parser.add_argument("--only", default="", metavar="WORD", help="composites with WORD in their name, case or rules")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write every verdict and statistic there too")
    parser.add_argument("--robustness", action="store_true", help="compare copies of the videos instead")
    parser.add_argument("--labels", type=Path, metavar="FILE", help="judge these reviewed clips of the videos instead")
    parser.add_argument("--processes", type=int, default=os.cpu_count() or 1, help="(default: %(default)s)")
    cache = Path(tempfile.gettempdir()) / "faceloom-filters"
    parser.add_argument("--cache", type=Path, default=cache, metavar="DIR", help="(default: %(default)s)")
    args = parser.parse_args()
    try:
        settings = settings_of(args.config, main_person=args.main_person)
        bring_to_node(face_weights(settings))  # a pool whose processes cannot start waits for ever
        videos = [] if args.labels else list_videos(args.videos, settings)
        if args.robustness:
            passed, copies = compare_variants(videos, args.cache, args.processes, console)
            tree: object = {n: {v: r.as_json() for v, r in results.items()} for n, results in copies.items()}
        else:
            judged = (
                look_at_reviews(args.labels, args.videos or Path(), settings, args.cache, args.processes)
                if args.labels
                else look(videos, args.cache, args.processes, args.only, main_person=args.main_person)
            )
            passed = report(judged)
            tree = [as_json(each) for each in judged]
        if args.json:
            args.json.write_text(json.dumps(tree, indent=1))
    except UserError as error:
        raise SystemExit(f"error: {error}") from None
    sys.exit(0 if passed else 1)


def settings_of(source: str | None, *, main_person: bool) -> CurationConfig:
    """The config ``source`` on top of the recipe, with all windows of everybody or the best four of the main person."""
    people = ["character.each=false", "window.most=4"] if main_person else [f"window.most={WindowConfig().most}"]
    return BuildRecipe(config=source, overrides=[*people, KEEP_REPLAYS]).make_config()


def list_videos(root: Path | None, settings: CurationConfig) -> list[Footage]:
    """The videos below ``root``, to be curated with ``settings``."""
    if root is None:
        return []
    clips = [entry for entry in entries(root) if isinstance(entry, Clip)]
    return [Footage(Path(clip.path).stem, clip.path, settings) for clip in clips]


def look(videos: Sequence[Footage], cache: Path, processes: int, only: str, *, main_person: bool) -> list[Judged]:
    """Everything that has ``only`` in its name, its case or its rules, judged."""
    demo = settings_of("demo", main_person=main_person)
    shown = [
        (Footage(Path(clip.path).stem, clip.path, demo), planned)
        for clip, planned in zip(write_clips(cache / "demo").values(), CLIPS, strict=True)
        if planned.outcome != "failed"
    ]
    footage = [*videos, *(each for each, _ in shown)]
    # The people are those that the defaults choose, so that every configuration meets the same composites.
    usual = [replace(each, settings=settings_of(None, main_person=True)) for each in videos]
    man = replace(
        shown[0][0], settings=settings_of("demo", main_person=True)
    )  # the demo's other clips show nobody else
    _, cast = look_at_videos([*usual, man], cache, processes)
    results, _ = look_at_videos(footage, cache, processes)
    judged = [_judged(each.name, "footage", Label("kept"), results[each.name]) for each in videos]
    for each, planned in shown:
        label = Label("kept" if planned.outcome == "kept" else "rejected", (planned.because,))
        if demo.character.each and planned.because == "second_face":
            label = Label("kept")
        judged.append(_judged(each.name, "demo", label, results[each.name]))
    people = people_of(cache, cast)
    if not people:
        raise UserError("nobody to make composites of: no video was kept; name another folder with --videos")
    chosen = [
        c
        for c in composites(people, CharacterConfig(each=demo.character.each))
        if not only or any(only in word for word in (c.name, c.case, *c.label.rules))
    ]
    console.print(f"{len(people)} people, {len(chosen)} composites")
    settings = {each.name: each.settings for each in footage}
    found = dict(look_at_composites(chosen, settings, cast, cache, processes))
    return judged + [_judged(c.name, c.case, c.label, found[c.name]) for c in chosen]


def look_at_reviews(labels: Path, root: Path, settings: CurationConfig, cache: Path, processes: int) -> list[Judged]:
    """The reviewed clips of ``labels``, judged. Their sources are paths below ``root``."""
    clips = {
        source_text(review.source, review.start_s or 0.0, review.end_s): (review, root / review.source)
        for review in read_reviews(labels)
    }
    gone = [str(path) for _, path in clips.values() if not path.is_file()]
    if gone:
        raise UserError(f"{gone[0]} does not exist; name the folder that the sources of {labels} are in with --videos")
    footage = [
        Footage(name, str(path), settings, review.start_s or 0.0, review.end_s)
        for name, (review, path) in clips.items()
    ]
    results, _ = look_at_videos(footage, cache, processes)
    any_rule = ("", *(rule.name for rule in RULES))  # the first would be the one that it is meant for
    return [
        _judged(
            name,
            "reviewed",
            Label("kept") if review.keep else Label("rejected", (review.rule,) if review.rule else any_rule),
            results[name],
        )
        for name, (review, _) in clips.items()
    ]


def _judged(name: str, case: str, label: Label, result: Result) -> Judged:
    return Judged(name, case, label, result, *judge(label, result))


# --- the report ------------------------------------------------------------------------------------------------------


def report(judged: Sequence[Judged]) -> bool:
    """Print what was found; False when what must never happen has happened."""
    console.print(cases_table(judged))
    console.print(rules_table(judged))
    unknown = {rule for each in judged for rule in each.label.rules} - {rule.name for rule in RULES} - {""}
    if unknown:
        console.print(f"no such rule: {', '.join(sorted(unknown))}")
    misses = [each for each in judged if each.finding in {"leak", "lost"}]
    console.print(f"{len(misses)} misses of {len(judged)}")
    for each in misses:
        console.print(f"  {each.finding:<5} {each.name}: {each.why}{_measured(each)}")
    for each in judged:
        if each.finding == "another rule":
            console.print(f"  by {each.result.because}, not {'/'.join(each.label.rules)}: {each.name}{_measured(each)}")
    crowd = [each for each in misses if each.finding == "leak" and each.label.second]
    dropped = [each for each in misses if each.finding == "lost" and each.case in {"footage", "clean", "reviewed"}]
    console.print(f"{len(crowd)} second characters kept, {len(dropped)} clean clips dropped")
    return not crowd and not dropped


def cases_table(judged: Sequence[Judged]) -> Table:
    """By case: how many were to be kept and how many were, how many not and how many were not."""
    table = Table("case", "clips", "right", "leak", "lost", "other rule", "precision", "recall", box=None)
    by_case: dict[str, list[Judged]] = defaultdict(list)
    for each in judged:
        by_case[each.case].append(each)
    for case, members in by_case.items():
        counts = Counter(each.finding for each in members)
        table.add_row(
            case, str(len(members)), *(str(counts[f]) for f in ("right", "leak", "lost", "another rule")),
            *_precision_recall(members),
        )  # fmt: skip
    table.add_section()
    table.add_row("all", str(len(judged)), "", "", "", "", *_precision_recall(judged))
    return table


def _precision_recall(judged: Sequence[Judged]) -> tuple[str, str]:
    """Of what was rejected, the share that may be; of what must leave no sample or not this one, the share that did not."""
    rejected = [each for each in judged if each.result.outcome != "kept"]
    faulty = [each for each in judged if each.label.expected != "kept"]
    return (
        _share(len([each for each in rejected if each.finding != "lost"]), len(rejected)),
        _share(len([each for each in faulty if each.finding != "leak"]), len(faulty)),
    )


def rules_table(judged: Sequence[Judged]) -> Table:
    """By rule: of what it rejected, the share that it is for; of what it is the first to be for, the share rejected."""
    table = Table("rule", "rejected", "precision", "meant for", "recall", box=None)
    for rule in RULES:
        fired = [each for each in judged if each.result.because == rule.name]
        meant = [e for e in judged if e.label.expected == "rejected" and e.label.rules[:1] == (rule.name,)]
        if fired or meant:
            right = [each for each in fired if each.finding == "right"]
            caught = [each for each in meant if each.finding == "right"]
            table.add_row(
                rule.name, str(len(fired)), _share(len(right), len(fired)), str(len(meant)), _share(len(caught), len(meant))
            )  # fmt: skip
    return table


def _share(part: int, whole: int) -> str:
    return f"{part / whole:.2f}" if whole else ""


def _measured(each: Judged) -> str:
    """What the rules that should have spoken measured."""
    values = []
    for rule in RULES:
        if rule.name in each.label.rules:
            value = float(evaluate(rule.value, each.result.statistics, CurationConfig()))
            threshold = float(evaluate(rule.threshold, each.result.statistics, CurationConfig()))
            if not isnan(value):
                values.append(f"{rule.name} {value:.3g} {'≤' if rule.at_most else '≥'} {threshold:.3g}")
    return f" ({', '.join(values)})" if values else ""


def as_json(each: Judged) -> Mapping[str, object]:
    """For a file."""
    return {
        "name": each.name, "case": each.case, "expected": each.label.expected, "rules": each.label.rules,
        "finding": each.finding, "why": each.why, **each.result.as_json(),
    }  # fmt: skip


if __name__ == "__main__":
    main()
