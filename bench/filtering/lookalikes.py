"""How often different people get one id, and who is held out among many.

    python -m bench.lookalikes --makers BUILD
    python -m bench.lookalikes --photos lfw --work DIR [--half 1]
    python -m bench.lookalikes --trial 100000

Somebody shares an id if any of their face tracks is in one with somebody else's. Recall is as in bench.people; "with
doubts" also counts the pairs in which one face track may be the other's person, as a takedown does. Intervals are
Wilson's, at 95 %. People share ids in pairs, so an interval counts two people as one observation.

--makers: a build of the videos of bench.verdicts, whose labels give the skin tones. Nobody is in the videos of two makers.
The build needs only face tracks, so `--set character.min_face_px=5000 --set overlays.find=false` saves most of its time.

--photos: as in bench.people, with up to three photos of each person. Tone is the median L* on nose, cheeks and chin, averaged
over a person's photos. Outside a studio it also measures the light. `--half` takes every second person; the limits were
chosen on half 0 of Labeled Faces in the Wild.

--trial: made-up embeddings, with two good face tracks in two sources for each person. People are normally distributed,
and scaled so that a given share of the pairs of strangers' face tracks is within the limit. The typical half is that
nearer to the mean. A person's two face tracks are about 0.3 apart. Grouping and draw are those of a build and a repack,
without their files.
"""

import argparse
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy

from bench.filtering.people import embed_photos, make_face_tracks, scores
from bench.verdicts.labelling import OURS, read_makers
from faceloom.curation.ledger import read_ledger
from faceloom.people.face_tracks import read_face_tracks
from faceloom.people.state import MAX_DISTANCE_BY_MODEL
from faceloom.people.update import cluster_face_tracks
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.plan import permutation
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE, draw_sides
from faceloom.weights.models import file_sha256

_LIMIT = MAX_DISTANCE_BY_MODEL["dlib"]
_TONES = {"darkest tenth": (0, 0.1), "next four tenths": (0.1, 0.5), "lighter half": (0.5, 1)}
_FALSE_MATCHES = 4e-6, 25e-6
_OWN_DISTANCE, _HELD_OUT = 0.3, 0.02


def find_shared(truth: np.ndarray, found: np.ndarray) -> np.ndarray:
    """For each face track, whether its id in ``found`` has face tracks of another number in ``truth``."""
    return np.asarray(np.bincount(np.unique(np.column_stack([found, truth]), axis=0)[:, 0])[found] > 1)


def _tell_share(sharing: np.ndarray) -> str:
    count, share, z = len(sharing) / 2, sharing.mean(), 1.96
    middle, half = share + z**2 / (2 * count), z * np.sqrt(share * (1 - share) / count + (z / (2 * count)) ** 2)
    low, high = np.abs([middle - half, middle + half]) / (1 + z**2 / count)
    return f"{sharing.sum():,} of {len(sharing):,} ({share:.2%}; {low:.2%} to {high:.2%})"


def _tell_recall(truth: np.ndarray, found: np.ndarray, may_be: pa.ListArray) -> str:
    members, others = scipy.sparse.csr_array((np.ones(len(truth)), (np.arange(len(truth)), truth))), may_be.to_pylist()
    reached = [
        found[a] in (found[b], *others[b]) for a, b in zip(*(members @ members.T).nonzero(), strict=True) if a != b
    ]
    return f"recall {scores(truth, found)[1]:.3f}, with doubts {np.mean(reached or [1]):.3f}"


def compare_makers(build: Path) -> None:
    """Print how many videos of each skin tone share an id with another maker's."""
    dataset = find_dataset(build)
    labels = {video.sha256: (at, video.traits) for at, maker in enumerate(read_makers(OURS)) for video in maker.videos}
    paths = {row["source_key"]: Path(row["path"]) for row in read_ledger(dataset, ["source_key", "path"]).to_pylist()}
    face_tracks = read_face_tracks(dataset)
    sources, video = np.unique(face_tracks.rows["source_key"].to_pylist(), return_inverse=True)
    makers, traits = zip(*(labels[file_sha256(paths[source])] for source in sources), strict=True)
    found = cluster_face_tracks(face_tracks, _LIMIT)[0]
    sharing = np.bincount(video, find_shared(np.array(makers)[video], found)) > 0
    print(f"{len(set(makers))} makers, {found.max() + 1} ids; videos that share one: {_tell_share(sharing)}")
    for tone in ("dark skin", "medium skin", "light skin"):
        print(f"  {tone}: {_tell_share(sharing[[tone in each for each in traits]])}")


def compare_photos(folders: Sequence[Path], work: Path, half: int | None) -> None:
    """Print how many people of each skin tone share an id."""
    embeddings, truth, lightness = embed_photos(folders, work, 3)
    if half is not None:
        embeddings, truth, lightness = (each[truth % 2 == half] for each in (embeddings, truth // 2, lightness))
    rank = (np.bincount(truth, lightness) / np.bincount(truth)).argsort().argsort() / (truth.max() + 1)
    found, _, may_be = cluster_face_tracks(make_face_tracks(embeddings), _LIMIT)
    sharing = np.bincount(truth, find_shared(truth, found)) > 0
    print(f"{_tell_recall(truth, found, may_be)}; people who share an id: {_tell_share(sharing)}")
    for tone, (low, high) in _TONES.items():
        print(f"  {tone}: {_tell_share(sharing[(low <= rank) & (rank < high)])}")


def make_people(count: int, false_matches: float, seed: int = 0) -> tuple[np.ndarray, np.ndarray]:
    """The embeddings ``[2 · count, 128]``, person by person, and which people are typical."""
    random, shape = np.random.default_rng(seed), np.exp(-np.arange(128) / 40)
    noise = _OWN_DISTANCE / np.sqrt(2 * 128)

    def compute_rate(scale: float) -> float:
        """The share of strangers within the limit: the saddlepoint approximation for a sum of squared normals."""
        weights, most = 2 * (np.square(scale * shape) + noise**2), _LIMIT**2
        t = scipy.optimize.brentq(lambda t: (weights / (1 - 2 * t * weights)).sum() - most, -1e6, 0)
        w = -np.sqrt(2 * t * most + np.log(1 - 2 * t * weights).sum())
        u = t * np.sqrt(2 * np.square(weights / (1 - 2 * t * weights)).sum())
        return float(scipy.stats.norm.cdf(w + np.log(u / w) / w))

    scale = scipy.optimize.brentq(lambda scale: compute_rate(scale) - false_matches, 0.075, 0.3)
    centres = random.normal(0, scale * shape, (count, 128))
    oddness = np.linalg.norm(centres, axis=1)
    return centres.repeat(2, axis=0) + random.normal(0, noise, (2 * count, 128)), oddness < np.median(oddness)


def run_trial(count: int) -> None:
    """Print how so many made-up people are grouped and split."""
    truth = np.arange(count).repeat(2)
    for rate in _FALSE_MATCHES:
        embeddings, is_typical = make_people(count, rate)
        found, _, may_be = cluster_face_tracks(make_face_tracks(embeddings), _LIMIT)
        face_track, other, sizes = (
            np.asarray(pc.list_parent_indices(may_be)),
            np.asarray(may_be.values),
            np.bincount(found),
        )
        doubts = np.unique(np.sort(np.column_stack([found[face_track], other])), axis=0)
        side = draw_sides(sizes, doubts, permutation(len(sizes), "hold out", 0), _HELD_OUT)[found]
        held, sharing = np.unique(truth[side == HELD_OUT_SIDE]), np.bincount(truth, find_shared(truth, found)) > 0
        print(
            f"{rate * 1e6:g} false matches in a million: {_tell_recall(truth, found, may_be)}; "
            f"share an id: {_tell_share(sharing)}; held out: {len(held):,}, {is_typical[held].mean():.1%} typical, "
            f"{np.isin(held, truth[side == TRAINING_SIDE]).sum()} also in training; "
            f"on neither side: {np.mean(side == NO_SIDE):.1%}",
            flush=True,
        )


def main() -> None:
    """Run the parts that the arguments ask for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--makers", type=Path, metavar="BUILD")
    parser.add_argument("--photos", type=Path, nargs="+")
    parser.add_argument("--half", type=int, choices=(0, 1))
    parser.add_argument("--work", type=Path)
    parser.add_argument("--trial", type=int, metavar="PEOPLE")
    asked = parser.parse_args()
    if asked.makers:
        compare_makers(asked.makers)
    if asked.photos:
        if asked.work is None:
            parser.error("--photos needs --work")
        asked.work.mkdir(parents=True, exist_ok=True)
        compare_photos(asked.photos, asked.work, asked.half)
    if asked.trial:
        run_trial(asked.trial)


if __name__ == "__main__":
    main()
