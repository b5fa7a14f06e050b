"""Judges a build against labels of real footage. bench/verdicts/README.md defines the labels and the figures.

    faceloom build FOOTAGE --out BUILD --for musubi --frames auto
    python -m bench.verdicts BUILD [--labels FOLDER]

Videos are matched with their labels by sha256, so they must still be there as local files.
"""

import argparse
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from bench.verdicts.labelling import OURS, Video, read_makers
from bench.verdicts.reading import cut_by_scenes, read_build
from bench.verdicts.scoring import Score, score
from faceloom.errors import UserError
from faceloom.shards._format.finding import find_dataset
from faceloom.weights.models import file_sha256

_HEADINGS = (
    "",
    "videos",
    "clips",
    "fit",
    "usable s",
    "delivered",
    "true reasons",
    "false cuts in 2 min",
    "jump cuts found",
)


def summarise(scores: Sequence[Score]) -> list[str]:
    """The cells of a row. In the three shares, each video counts alike."""

    def total(name: str) -> float:
        return sum(getattr(each, name) for each in scores)

    def share(name: str) -> str:
        known = [value for each in scores if not np.isnan(value := getattr(each, name))]
        return f"{np.mean(known):.2f}" if known else ""

    false_cuts = f"{120 * total('false_cuts') / total('usable_s'):.1f}" if total("usable_s") else ""
    return [
        *(f"{len(scores)}", f"{total('clips')}", share("fit"), f"{total('usable_s'):.0f}", share("delivered")),
        *(share("true_reasons"), false_cuts, f"{total('found_jump_cuts')} of {total('jump_cuts')}"),
    ]


def print_report(tuning: Sequence[tuple[str, Video, Score]], aside: Sequence[Score], *, by_video: bool) -> None:
    """The third that is kept ``aside`` gets one row, so that nobody tunes on it by accident."""
    scores = [each for _, _, each in tuning]
    groups = {"kept aside": aside, "for tuning": scores}
    for trait in sorted({trait for _, video, _ in tuning for trait in video.traits}):
        groups[f"… {trait}"] = [each for _, video, each in tuning if trait in video.traits]
    groups |= {name: [each] for name, _, each in tuning if by_video}
    _print_table(_HEADINGS, [[name, *summarise(some)] for name, some in groups.items()])
    gains, costs, faults = (
        sum((getattr(each, name) for each in scores), Counter()) for name in ("gains_s", "costs_s", "faults")
    )
    rules = sorted(gains | costs, key=lambda rule: (-costs[rule], rule))
    _print_table(
        ["rule", "gains, s", "costs, s"], [[rule, f"{gains[rule]:.0f}", f"{costs[rule]:.0f}"] for rule in rules]
    )
    _print_table(["fault that passes", "clips"], [[fault, str(count)] for fault, count in faults.most_common()])


def _print_table(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    if rows:
        print(*(f"| {' | '.join(row)} |" for row in (headings, ["---"] * len(headings), *rows)), sep="\n", end="\n\n")


def main() -> None:
    """Print the report, and name the labelled videos that the build lacks."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build", type=Path)
    parser.add_argument("--labels", type=Path, default=OURS, help="a folder with a YAML file for each maker")
    parser.add_argument("--videos", action="store_true", help="add a row for each video that is for tuning")
    parser.add_argument("--scenedetect", action="store_true", help="judge PySceneDetect with fixed pieces instead")
    given = parser.parse_args()
    try:
        makers, verdicts = read_makers(given.labels), read_build(find_dataset(given.build))
    except UserError as error:
        sys.exit(str(error))
    paths, tuning, aside = {file_sha256(path): path for path in verdicts if path.is_file()}, [], []
    for maker in makers:
        for video in maker.videos:
            if (path := paths.get(video.sha256.lower())) is None:
                print(f"not in the build: {maker.repository}, {video.path}", file=sys.stderr)
                continue
            scored = score(video, cut_by_scenes(path) if given.scenedetect else verdicts[path])
            if maker.is_aside:
                aside.append(scored)
            else:
                tuning.append((str(path), video, scored))
    if not tuning and not aside:
        sys.exit(f"no video of {given.build} has labels in {given.labels}")
    print_report(tuning, aside, by_video=given.videos)


if __name__ == "__main__":
    main()
