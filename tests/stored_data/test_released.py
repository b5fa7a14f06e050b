"""What the release 0.1.0 left half done, this code finishes.

Where a test says that content has changed, and it was meant to, raise the revision in ``faceloom/revisions.py``. What was
begun before is then refused, here too: make the archive anew by ``make.py``.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.animation.batch.results import TABLE
from faceloom.curation.ledger import read_ledger
from faceloom.shards.dataset import index_path, ledger_path, tar_path
from faceloom.shards.layers import layer_ledger_path
from faceloom.shards.video import decode_video
from faceloom.training.checkpoint_files import latest_checkpoint
from tests import fetched
from tests.archives import unpack
from tests.conftest import Run
from tests.stored_data.content import alike, assert_same_content, done, sample
from tests.training.datasets import add_latents

pytestmark = pytest.mark.e2e

CONFIG = ("--config", "settings.yaml")


@pytest.fixture(scope="module", autouse=True)
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """What 0.1.0 left. It is the working folder, since the manifest names the footage by a relative path."""
    for model in ("face_landmarker", "raft-small"):
        fetched.model(model)
    root = tmp_path_factory.mktemp("released")
    unpack(Path(__file__).with_name("0.1.0.tar.xz"), root)
    shutil.copy(fetched.model("demo/carphone_pristine.mp4"), root / "man.mp4")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(root)
        yield root


def assert_same_samples(made: Path) -> None:
    """Today's algorithms have made block 1, so only its ids and fields are those of the release."""
    decided = ["clip_id", "outcome", "rule"]
    assert read_ledger(made, decided) == read_ledger("dataset", decided)
    assert tar_path(made, 0).read_bytes() == tar_path("dataset", 0).read_bytes()
    assert sample(made, "base").keys() == sample(Path("dataset"), "base").keys()


def test_a_dataset_is_curated_to_its_end_and_trained_on_with_one_of_the_release(run: Run, folder: Path) -> None:
    half = folder / "half"
    shutil.copytree("dataset", half, ignore=shutil.ignore_patterns("layers", "*latents*", "part-00001.*"))
    shutil.copy("begun/dataset.json", half)
    committed = ledger_path(half, 0).stat().st_mtime_ns

    done(run("curate", *CONFIG, "--manifest", "manifest.parquet", "--out", "half"))

    assert ledger_path(half, 0).stat().st_mtime_ns == committed
    done(run("verify", "half"))
    assert_same_samples(half)

    add_latents(half)
    mixed = ("--data", "dataset", "--data", "half", "--out", "mixed", "--set", "stages.motion.steps=1")
    done(run("train", *CONFIG, *mixed))


@pytest.mark.e2e
def test_a_damaged_layer_loses_its_part_and_a_lost_block_is_made_again(run: Run, folder: Path) -> None:
    shutil.copytree("dataset", lost := folder / "lost")
    tar_path(lost, 0, "latents").write_bytes(b"")
    done(run("verify", lost, "--forget", "layers"))
    assert [layer_ledger_path(lost, "latents", block).exists() for block in (0, 1)] == [False, True]
    for file in (tar_path(lost, 1), ledger_path(lost, 1)):
        file.unlink()

    assert "repaired" in done(run("curate", *CONFIG, "--manifest", "manifest.parquet", "--out", lost))
    assert_same_samples(lost)


def test_a_layer_is_removed_by_its_name(run: Run, folder: Path) -> None:
    shutil.copytree("dataset", bare := folder / "bare")
    assert "has no layers/.. (it has: latents)" in run("verify", bare, "--forget", "layers/..")[2]

    done(run("verify", bare, "--forget", "layers/latents"))

    assert not list(bare.rglob("*latents*"))
    done(run("verify", bare))
    assert tar_path(bare, 1).read_bytes() == tar_path(Path("dataset"), 1).read_bytes()


def test_a_layer_is_encoded_to_its_end(run: Run, folder: Path) -> None:
    half = folder / "half_encoded"
    shutil.copytree("dataset", half)
    for file in (tar_path(half, 1, "latents"), index_path(half, 1, "latents"), layer_ledger_path(half, "latents", 1)):
        file.unlink()
    shutil.copy("begun/latents.json", half / "layers")

    told = done(run("encode", *CONFIG, "half_encoded"))

    assert "2 encoded, 0 failed" in told
    done(run("verify", "half_encoded"))
    assert_same_content(half, Path("dataset"), "latents")


def test_a_model_is_exported_and_trained_to_its_end(run: Run, folder: Path) -> None:
    begun = latest_checkpoint(folder / "run/checkpoints")
    assert begun is not None
    assert begun.step < 8
    done(run("export", begun.path, "--layout", "diffusers", "--out", "exported"))

    done(run("train", *CONFIG, "--data", "dataset", "--out", "run", "--resume"))

    trained = latest_checkpoint(folder / "run/checkpoints")
    assert trained is not None
    assert trained.step == 8


def test_a_batch_of_animations_counts_as_done(run: Run, folder: Path) -> None:
    table = pq.read_table(f"animations/{TABLE}")
    for number, name in ((1, "portrait"), (2, "driving")):  # absolute paths, and the files have moved
        moved = pa.array([str(folder / Path(path).name) for path in table[name].to_pylist()])
        table = table.set_column(number, table.schema.field(name), moved)
    pq.write_table(table, f"animations/{TABLE}")

    told = done(run("animate", *CONFIG, "--checkpoint", "model", "--batch", "pairs.csv", "--out", "animations"))
    assert "nothing to do: the pair of" in told

    pair = ("--portrait", "man.png", "--driving", "driver.mp4", "--out", "again.mp4")
    done(run("animate", *CONFIG, "--checkpoint", "model", *pair, "--set", "portrait.keep_look=false"))
    again, first = (decode_video(Path(video).read_bytes()) for video in ("again.mp4", "animations/first.mp4"))
    assert alike(again, first), "the videos of `faceloom animate` have changed; raise ANIMATION"
