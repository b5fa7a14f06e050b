"""Whether ``expression_strength`` agrees with the labels of others, and whether it differs between groups of people.

    python -m bench.strength --photos neutral_front smiling_front --groups london_info.csv
    python -m bench.strength --takes FOLDER

The photos are those of the Face Research Lab London Set (DeBruine & Jones, 2017; CC BY 4.0), named NUMBER_*.jpg. The
repository debruine/webmorphR.stim has them in inst, and the table in data-raw. The groups are its makers'. A p-value is that
of a Kruskal-Wallis test on the groups of at least three people.

FOLDER has a subfolder of videos for each label, one of them ``neutral``. A video is named PERSON_*. It counts whole, at four
frames per second. Each emotional take is compared with each neutral one, and then only with those of the same person.

The weights were chosen among about twenty, and the classes were set, on the London Set's odd numbers, actor 1001 of
CREMA-D, and example clips of GRID, DFEW, HDTF and RAVDESS. Two choices were measured on the other people. Their takes were:

- ADFES (van der Schalk et al., 2011): the twelve in raimund-buehler/socialcontext_deutsch.
- MEAD (Wang et al., 2020): samples/MEAD in the history of filby89/spectre, and test/video and test/crop of jixinya/EAMM.
  EAMM's sad.mp4 is cut short, so its first 105 frames were copied to a new file.
"""

import argparse
import csv
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

import numpy as np
from scipy.stats import kruskal

from bench.training.expressions import read_people
from faceloom.curation.motion.statistics import measure_expression_strength
from faceloom.landmarks.face_reader import FaceReader
from faceloom.shards.query.traits import _EXPRESSION_BINS
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe

_FPS = 4


def main() -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--photos", nargs=2, type=Path, metavar=("NEUTRAL", "SMILING"))
    parser.add_argument("--groups", type=Path, help="the London Set's table of people")
    parser.add_argument("--takes", type=Path)
    args = parser.parse_args()
    if not (args.photos or args.takes) or (args.groups and not args.photos):
        parser.error("give --photos or --takes; --groups needs --photos")
    if args.photos:
        people = read_people(*args.photos)
        neutral, smiling = (
            {number: measure_expression_strength(faces[at].blendshapes) for number, faces in people.items()}
            for at in (0, 1)
        )
        _print_smiles(neutral, smiling)
        if args.groups:
            _print_groups(neutral, args.groups)
    if args.takes:
        _print_takes(args.takes)


def _print_smiles(neutral: dict[int, float], smiling: dict[int, float]) -> None:
    for parity, side in enumerate(("even numbers, kept aside", "odd numbers, for tuning")):
        numbers = [number for number in neutral if number % 2 == parity]
        print(side)
        print(f"  a smile above the same person's neutral: {_tell_wins([(smiling[n], neutral[n]) for n in numbers])}")
        print(f"  above anybody's: {_tell_wins([(smiling[a], neutral[b]) for a in numbers for b in numbers])}")
        print(f"  neutral: {_tell_spread([neutral[n] for n in numbers])}")
        print(f"  smiling: {_tell_spread([smiling[n] for n in numbers])}")


def _print_groups(neutral: dict[int, float], table: Path) -> None:
    with table.open(newline="", encoding="utf-8") as file:
        rows = [row for row in csv.DictReader(file) if int(row["face_id"]) in neutral]
    for row in rows:
        if row["face_age"].isdigit():
            row["face_age"] = (
                "under 25" if (age := int(row["face_age"])) < 25 else "25 to 29" if age < 30 else "from 30"
            )
    for side, people in (("all", rows), ("even numbers", [row for row in rows if int(row["face_id"]) % 2 == 0])):
        for column in ("face_eth", "face_gender", "face_age"):
            groups = defaultdict(list)
            for row in people:
                groups[row[column]].append(neutral[int(row["face_id"])])
            p_value = kruskal(*(each for each in groups.values() if len(each) >= 3)).pvalue
            print(f"neutral faces by {column}, {side}: p = {p_value:.2g}")
            for name, values in sorted(groups.items()):
                print(f"  {name}: {_tell_spread(values)}")


def _print_takes(folder: Path) -> None:
    with FaceReader("mediapipe", "bench.strength") as reader:
        takes = {video: _measure_take(video, reader) for video in sorted(folder.glob("*/*"))}
    for video, strength in takes.items():
        print(f"{strength:5.2f}  {video.relative_to(folder)}")
    neutral = [video for video in takes if video.parent.name == "neutral"]
    emotional = [video for video in takes if video not in neutral]
    pairs = [(a, b) for a in emotional for b in neutral]
    own = [(a, b) for a, b in pairs if a.name.split("_")[0] == b.name.split("_")[0]]
    print(f"neutral: {_tell_spread([takes[video] for video in neutral])}")
    print(f"emotional: {_tell_spread([takes[video] for video in emotional])}")
    print(f"emotional above neutral: {_tell_wins([(takes[a], takes[b]) for a, b in pairs])}")
    print(f"of the same person: {_tell_wins([(takes[a], takes[b]) for a, b in own])}")


def _measure_take(video: Path, reader: FaceReader) -> float:
    probed = probe(str(video))
    chosen = np.unique(np.floor((probed.pts_s - probed.pts_s[0]) * _FPS), return_index=True)[1]
    return measure_expression_strength(reader.moving(lambda: FrameReader(probed).frames(chosen)).blendshapes)


def _tell_wins(pairs: Sequence[tuple[float, float]]) -> str:
    wins = sum(first > second for first, second in pairs)
    return f"{wins} of {len(pairs)} pairs ({wins / len(pairs):.1%})" if pairs else "no pairs"


def _tell_spread(values: Sequence[float]) -> str:
    names, edges = _EXPRESSION_BINS
    classes = Counter(names[at] for at in np.searchsorted(edges, values, side="right"))
    low, median, high = np.percentile(values, [25, 50, 75])
    counts = ", ".join(f"{classes[name]} {name}" for name in names)
    return f"{len(values)}, median {median:.2f}, quartiles {low:.2f} and {high:.2f}; {counts}"


if __name__ == "__main__":
    main()
