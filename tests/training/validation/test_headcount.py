"""A run says before training if it has too few people for a verdict, and then gives none."""

import shutil
import tracemalloc

import numpy as np
import pytest

from faceloom.config import load
from faceloom.shards.contents import table
from faceloom.shards.reader import ShardedDataset
from faceloom.splits import sample_people as _sample_people
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.trainer import train
from faceloom.training.validation import cadence, headcount
from faceloom.training.validation.headcount import Headcount
from faceloom.training.validation.people import count_run_people
from faceloom.training.validation.uses import conclude_preview, summarise_ratios
from faceloom.training.validation.validator import Validation
from tests.curation.large_ledgers import as_built, write_ledger
from tests.training import tiny_runs
from tests.training.datasets import add_latents, write_base


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    """Three videos whose faces were never compared."""
    write_base(root := tmp_path_factory.mktemp("data") / "dataset", [(True, True, True)])
    return add_latents(root)


@pytest.mark.parametrize(
    ("training", "held_out", "fraction", "facts"),
    [
        (4, 1, 0.1, ["8 people to train on and 12 held out", "has 4 and 1", "19 more people"]),
        (36, 4, 0.1, ["has 36 and 4", "--hold-out-people 0.5"]),
        (20, 11, 0.5, ["has 20 and 11", "add footage"]),
        (7, 12, None, ["has 7 and 12", "--data"]),
        (8, 11, None, ["has 8 and 11", "--held-out"]),
        (1234, 11, None, ["has at least 1,000 and 11", "--held-out"]),
        (None, 11, 0.1, ["12 held-out people", "has 11"]),
    ],
)
def test_the_note_has_both_numbers_and_a_remedy(training, held_out, fraction, facts):
    count = Headcount(training, held_out)
    assert not count.is_enough
    assert all(fact in count.describe(fraction) for fact in ["too few people to tell", *facts])


def test_enough_people_get_a_note_only_if_their_number_is_a_guess():
    assert Headcount(8, 12).is_enough
    assert Headcount(8, 12).describe(0.5) is Headcount(None, 12).describe(None) is None
    assert "one person per video" in Headcount(8, 12, is_estimate=True).describe(0.5)


def test_videos_count_as_people_unless_the_split_knows_better(dataset, tmp_path):
    job = Job(load(TrainConfig, "preview"), [dataset], tmp_path, dataset)
    assert count_run_people(job, {}, {}, None) == Headcount(3, 3, is_estimate=True)
    assert not count_run_people(job, {}, {}, "sources").is_enough
    warp = Job(load(TrainConfig, "preview", ["model.scratch.warp=true"]), [dataset], tmp_path, dataset)
    assert count_run_people(warp, {}, {}, None) is None


def test_people_are_counted_without_the_shards_and_without_skipped_samples(dataset, tmp_path):
    root = shutil.copytree(dataset, tmp_path / "damaged")
    skipped = {"checksum": {"0": ShardedDataset(root, ["meta.json"]).key(0)}}
    for tar in (root / "shards").glob("*.tar"):
        tar.unlink()
    job = Job(load(TrainConfig, "preview"), [root], tmp_path / "run", root)
    assert count_run_people(job, {}, skipped, None) == Headcount(3, 2, is_estimate=True)


def test_counting_stops_reading_once_it_has_enough_people(tmp_path, monkeypatch):
    write_base(root := tmp_path / "dataset", [(True, True)] * 4)
    skipped = {"checksum": {"1": ShardedDataset(root, ["meta.json"]).key(2)}}
    monkeypatch.setattr(table, "_MAX_BATCH_BLOCKS", 1)
    assert len(_sample_people.list_people(root, skipped)) == 7

    monkeypatch.setattr(_sample_people, "MAX_COUNTED_PEOPLE", 4)
    max((root / "ledger").glob("*.parquet")).write_bytes(b"damaged")
    assert len(_sample_people.list_people(root, skipped)) == 5


@pytest.mark.parametrize(("needed", "measured"), [(4, [0]), (3, [0, 1, 2])])
def test_a_run_is_judged_only_with_enough_people(dataset, tmp_path, monkeypatch, capfd, needed, measured):
    for module in (cadence, headcount):
        monkeypatch.setattr(module, "MIN_HELD_OUT_PEOPLE", needed)
    calls = []
    ignored = summarise_ratios(np.ones((3, 3)))
    monkeypatch.setattr(Validation, "_measure_uses", lambda _, model, indices, others: calls.append(indices) or ignored)
    assert train(tiny_runs.job(dataset, tmp_path / "run", stages=[tiny_runs.MOTION | {"steps": 1}], batch={"size": 1}))
    output = capfd.readouterr().out
    assert calls == [measured, measured]
    assert ("too few people to tell" in output.partition("step 0:")[0]) == (needed == 4)
    assert ("shows no use" in output) == (needed == 3)


def test_the_preview_says_that_a_dataset_teaches_only_if_the_interval_excludes_1():
    certain, noisy = (summarise_ratios(np.tile(np.array(ratios)[:, None], (6, 3))) for ratios in ([1.2, 1.3], [0.6, 2]))
    assert conclude_preview(certain, 12).startswith("this dataset teaches lip motion: on 12 held-out people")
    assert conclude_preview(noisy, 12).startswith("it is unclear")


def test_first_samples_are_found_across_batches_without_a_python_object_for_each_sample(tmp_path, monkeypatch):
    monkeypatch.setattr(table, "_BATCH_ROWS", 1)
    root = write_ledger(tmp_path / "dataset", as_built(30_000), fragment_rows=10_000)
    rows = table.SampleTable(root).read(["clip_id", "dataset", "source_key"], "stored").to_pylist()[::-1]
    ids = [None, "no such id", *(row["clip_id"] for row in rows)]
    expected = {}
    for position, row in enumerate(rows, 2):
        expected.setdefault(f"unknown:{row['dataset']}/{row['source_key']}", position)
    assert _sample_people.find_first_samples(root, ids) == expected

    remaining_ids = iter(ids)
    tracemalloc.start()
    try:
        first_samples = _sample_people.find_first_samples(root, remaining_ids, 12)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert [*first_samples.items()] == [*expected.items()][:12]
    assert len(ids) - len([*remaining_ids]) <= 1.125 * max(first_samples.values()) + 1
    assert peak_bytes < 120 * len(rows)
