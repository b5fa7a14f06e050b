"""Judges a build against labels of real footage. bench/verdicts/README.md defines the labels and the figures.

    faceloom build FOOTAGE --out BUILD --for musubi --frames auto
    python -m bench.verdicts BUILD [BUILD ...] [--labels FOLDER]

Videos are matched with their labels by sha256, so they must still be there as local files.
Several builds of different videos are judged as one.
"""

import argparse
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from bench.verdicts.figures import Group, average, judge_order, pool, print_table
from bench.verdicts.labelling import OURS, Maker, Video, read_makers
from bench.verdicts.reading import cut_by_scenes, read_build
from bench.verdicts.scoring import Score, Verdicts, score
from faceloom.errors import UserError
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.weights.models import file_sha256

_TRAITS_ASIDE = ("conversation", "dark skin")


def print_report(scored: Sequence[tuple[Maker, Video, Score]], *, by_video: bool) -> None:
    """The makers that are kept aside get only totals, so that nobody tunes on them by accident."""
    aside, tuning = ([row for row in scored if row[0].is_aside == side] for side in (True, False))
    all_traits = sorted({trait for _, video, _ in tuning for trait in video.traits})
    groups: dict[str, Group] = {}
    for side, rows, traits in (("kept aside", aside, _TRAITS_ASIDE), ("for tuning", tuning, all_traits)):
        groups[side] = [(maker.repository, each) for maker, _, each in rows]
        for trait in traits:
            groups[f"{side}, {trait}"] = [
                (maker.repository, each) for maker, video, each in rows if trait in video.traits
            ]
    if by_video:
        groups |= {f"{maker.repository}, {video.path}": [(maker.repository, each)] for maker, video, each in tuning}
    for title, summarise in (("pooled", pool), ("each video alike", average), ("the review's order", judge_order)):
        print_table(
            [title, *summarise([])], [[name, *summarise(some).values()] for name, some in groups.items() if some]
        )
    gains, costs, faults = (
        sum((getattr(each, name) for _, _, each in tuning), Counter()) for name in ("gains_s", "costs_s", "faults")
    )
    lost = sum((each.costs_s for _, _, each in aside), Counter())
    print_table(["rule", "costs those kept aside, s"], [[rule, f"{each:.0f}"] for rule, each in lost.most_common()])
    rules = sorted(gains | costs, key=lambda rule: (-costs[rule], rule))
    print_table(
        ["rule", "gains, s", "costs, s"], [[rule, f"{gains[rule]:.0f}", f"{costs[rule]:.0f}"] for rule in rules]
    )
    print_table(
        ["fault that passes", "plain", "marginal"],
        [
            [fault, str(faults[fault, True]), str(faults[fault, False])]
            for fault in sorted({fault for fault, _ in faults})
        ],
    )


def _read_builds(builds: Sequence[Path]) -> dict[str, tuple[Path, Verdicts]]:
    """By sha256. Raises :class:`UserError` if two builds have the same video."""
    found: dict[str, tuple[Path, Verdicts]] = {}
    for build in builds:
        own = {
            file_sha256(path): (path, each) for path, each in read_build(find_dataset(build)).items() if path.is_file()
        }
        if twice := own.keys() & found.keys():
            raise UserError(
                f"{own[min(twice)][0]} is in {build} and in another build; to compare builds, judge each alone"
            )
        found |= own
    return found


def main() -> None:
    """Print the report, and name the labelled videos that the builds lack."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", type=Path, nargs="+")
    parser.add_argument("--labels", type=Path, default=OURS, help="a folder with a YAML file for each maker")
    parser.add_argument("--videos", action="store_true", help="add a row for each video that is for tuning")
    parser.add_argument("--scenedetect", action="store_true", help="judge PySceneDetect with fixed pieces instead")
    given = parser.parse_args()
    try:
        makers, built = read_makers(given.labels), _read_builds(given.builds)
    except UserError as error:
        sys.exit(str(error))
    scored = []
    for maker in makers:
        for video in maker.videos:
            if video.sha256.lower() not in built:
                print(f"not in the build: {maker.repository}, {video.path}", file=sys.stderr)
                continue
            path, verdicts = built[video.sha256.lower()]
            scored.append((maker, video, score(video, cut_by_scenes(path) if given.scenedetect else verdicts)))
    if not scored:
        sys.exit(f"no video of {', '.join(map(str, given.builds))} has labels in {given.labels}")
    print_report(scored, by_video=given.videos)


if __name__ == "__main__":
    main()
