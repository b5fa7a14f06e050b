"""How fast ``--take`` and caps choose from a large ledger, and how well the choice covers it, beside a random one.

python -m bench.composition --samples 1000000
"""

import argparse
import multiprocessing
import resource
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards.dataset import LEDGER_FOLDER, DatasetRecord, ManifestSummary, ledger_path
from faceloom.shards.format.ledger_columns import STRETCHES_TYPE
from faceloom.shards.query.composition import compute_composition
from faceloom.shards.query.quota import choose_samples
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.query.traits import SampleTraits, read_traits

_SECONDS = 49 / 12


def skewed_ledger(samples: int) -> pa.Table:
    """Made-up kept samples. A few people, long sources, frontal faces and one language have most of the time."""
    random = np.random.default_rng(0)
    sources = max(2, samples // 25)
    lengths = random.lognormal(0, 1.5, sources)
    source = np.sort(random.choice(sources, samples, p=lengths / lengths.sum()))
    fame = 1 / np.arange(1, sources + 1)
    person = random.choice(sources, sources, p=fame / fame.sum())[source]
    language = random.choice(["en", "es", "de", "hi", "ja"], sources, p=[0.8, 0.1, 0.05, 0.03, 0.02])[source]
    ids = [random.bytes(8).hex() for _ in range(samples)]
    first = np.searchsorted(source, source)
    number = np.arange(samples) - first
    start = number * _SECONDS
    known = {"sample": pa.array(ids), "t0_s": pa.array(start), "t1_s": pa.array(start + _SECONDS)}
    fields = list(STRETCHES_TYPE.value_type)
    stretches = pa.StructArray.from_arrays(
        [known.get(f.name, pa.nulls(samples, f.type)) for f in fields], fields=fields
    )
    ends = np.searchsorted(source, source, side="right")
    return pa.table(
        {
            "clip_id": ids,
            "of_clip": pa.array(ids).take(pa.array(first, mask=number == 0)),
            "track": pa.array(ids).take(first + number // 8 * 8),
            "outcome": pa.repeat("kept", samples),
            "dataset": pa.repeat("set", samples),
            "source_key": [f"videos/{each}.mp4" for each in source],
            "person_id": [f"person {each}" for each in person],
            "t0_s": start,
            "t1_s": start + _SECONDS,
            "yaw_p95_deg": random.gamma(3, 3.5, samples),
            "pitch_median_deg": random.normal(0, 6, samples),
            "expression_strength": random.normal(0.825, 0.35 / 3, samples),
            "face_crop_share": random.lognormal(-1.5, 0.4, sources)[source],
            "transcript_language": language,
            "stretches": pa.ListArray.from_arrays(pa.array(np.concatenate([[0], ends]), pa.int32()), stretches),
        }
    )


def write(root: Path, ledger: pa.Table, rows: int = 2000) -> Path:
    """A dataset without tars, with so many ``rows`` in each fragment of its ledger."""
    (root / LEDGER_FOLDER).mkdir(parents=True)
    starts = range(0, len(ledger), rows)
    for block, start in enumerate(starts):
        pq.write_table(ledger.slice(start, rows), ledger_path(root, block))
    manifest = ManifestSummary(sha256="", clips=len(ledger), blocks=len(starts), block_clips=rows)
    DatasetRecord(
        complete=True, config={}, config_fingerprint="", fingerprints={}, licences=(), manifest=manifest
    ).save(root)
    return root


def _make(root: Path, samples: int) -> None:
    write(root, skewed_ledger(samples))


def _spread(traits: SampleTraits) -> str:
    """For each category, how many equally common values would have the same entropy."""
    cells = []
    for name, category in traits.categories.items():
        shares = np.unique(category.codes, return_counts=True)[1] / len(traits)
        cells.append(f"{name} {np.exp(-np.sum(shares * np.log(shares))):.2f}")
    return ", ".join(cells)


def main() -> None:
    """Print CPU time, peak memory and coverage."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--samples", type=int, default=1_000_000)
    samples = parser.parse_args().samples

    def tell(what: str, since: float, traits: SampleTraits) -> None:
        mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
        print(f"{what}: {time.process_time() - since:.1f} CPU s, peak so far {mib:.0f} MiB")
        print(f"  {len(traits):,} samples, {traits.seconds.sum() / 3600:.1f} h; {_spread(traits)}")

    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as apart:  # its memory does not count
            apart.submit(_make, root, samples).result()
        since = time.process_time()
        traits = read_traits(root, DatasetRecord.load(root))
        compute_composition(traits, 10)
        tell("reading and shares", since, traits)
    hours = traits.seconds.sum() / 3600
    for options in ({"max_per_person": "10min"}, {"take": f"{hours / 10:.4g}h"}, {"take": f"{hours / 2:.4g}h"}):
        selection = parse_sample_quota(options.get("max_per_person"), None, options.get("take"))
        assert selection is not None
        since = time.process_time()
        chosen = traits.take(choose_samples(traits, selection))
        tell(str(selection), since, chosen)
        at_random = np.random.default_rng(0).choice(len(traits), len(chosen), replace=False)
        print(f"  as many at random: {_spread(traits.take(at_random))}")


if __name__ == "__main__":
    main()
