"""How much of the damage at random places FFmpeg reports, and how much a build finds: ``python -m bench.damage``."""

import argparse
from collections import Counter
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from tests.damage import damage_at_random, play, salvage, write_film


def count_outcomes(whole: Path, trials: int, rng: np.random.Generator) -> Counter[str]:
    """Counts the damaged copies of ``whole`` that have other frames."""
    exact, counts = salvage(whole)[0], Counter[str]()
    for trial in range(trials):
        path = damage_at_random(whole, whole.with_stem("damaged"), rng)
        frames, reported = play(path)
        if frames != [*exact.values()]:
            missed = not salvage(path, pieces=1 + trial % 3)[0].items() <= exact.items()
            counts.update(harmed=1, reported=int(reported), missed=int(missed), both=int(missed and reported))
    return counts


def main() -> None:
    """Print a row for each codec and container."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--trials", type=int, default=30, help="for open groups, and as many for closed ones")
    trials, rng = parser.parse_args().trials, np.random.default_rng(0)
    with TemporaryDirectory() as folder:
        for codec, suffix in product(("libx264", "libx265"), ("mp4", "mkv", "ts")):
            counts = Counter[str]()
            for is_open in (False, True):
                whole = write_film(Path(folder, f"whole.{suffix}"), codec, open_groups=is_open)
                counts.update(count_outcomes(whole, trials, rng))
            print(
                f"{codec} in {suffix}: {counts['harmed']} harmed, {counts['reported']} reported by FFmpeg, "
                f"{counts['missed']} with wrong frames in use, {counts['both']} of them reported"
            )


if __name__ == "__main__":
    main()
