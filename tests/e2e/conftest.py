"""Footage, and the one undisturbed run that others are compared with."""

import fcntl
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pytest

from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.video.config import SampleVideoConfig
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import encode_sample
from faceloom.weights import models
from faceloom.weights.models import model_path
from tests.e2e.command import BARE, curate
from tests.footage import clips_in, write_clips

Once = Callable[[str, Callable[[Path], object]], Path]


@pytest.fixture(scope="session", autouse=True)
def _models_are_here() -> None:
    missing = [name for name in models.files() if models.locate(name).path is None]
    if missing:
        pytest.fail(f"the end-to-end tests need model files; get them with: faceloom models fetch {' '.join(missing)}")


@pytest.fixture(scope="session")
def once(tmp_path_factory: pytest.TempPathFactory) -> Once:
    """``once(name, make)`` is a folder that ``make`` filled for all processes that run tests side by side."""
    own = tmp_path_factory.getbasetemp()
    shared = own.parent if "PYTEST_XDIST_WORKER" in os.environ else own

    def once(name: str, make: Callable[[Path], object]) -> Path:
        folder, made = shared / name, shared / f"{name}.made"
        with (shared / f"{name}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not made.exists():
                folder.mkdir()  # fails if another process could not make it
                make(folder)
                made.touch()
        return folder

    return once


@pytest.fixture(scope="session")
def footage(once: Once) -> dict[str, Clip]:
    """Small clips by name."""
    return clips_in(once("footage", write_clips))


def long_man(folder: Path, times: int) -> Path:
    """A video of the talking man, four seconds forwards and backwards in turn, without a cut."""
    probed = probe(str(model_path("demo/carphone_pristine.mp4", "tests/e2e")))
    man = np.stack(list(FrameReader(probed).frames(range(len(probed.pts_s)))))[:, :, :-1]
    path = folder / f"{times}_times.mp4"
    frames = np.concatenate([man if i % 2 == 0 else man[::-1] for i in range(times)])
    path.write_bytes(encode_sample(frames, probed.fps, None, SampleVideoConfig()))
    return path


@pytest.fixture(scope="session")
def manifest(footage: dict[str, Clip], once: Once) -> Path:
    """Seven clips, in blocks of two: two are kept, others rejected or failed, the last block keeps none."""
    man = footage["talking_man.mp4"]
    clips = [
        Clip("test", "whole", man.path, licence=man.licence),
        footage["too_short.mp4"],
        footage["cut_short.mp4"],
        Clip("test", "span", man.path, t0_s=0.4, t1_s=3.9, licence=man.licence),
        footage["frozen.mp4"],
        Clip("test", "absent", man.path + ".absent"),
        Clip("test", "same again", man.path, duplicate_of="whole"),
    ]
    return once("manifest", lambda folder: write_manifest(clips, folder / "manifest.parquet")) / "manifest.parquet"


def _left_alone(dataset: Path) -> Iterator[Path]:
    """``dataset``, which tests in other processes copy and compare. So no test may write to it, however briefly."""

    def changed_at() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in (dataset, *dataset.rglob("*"))}

    before = changed_at()
    yield dataset
    assert changed_at() == before, "a test wrote to a shared dataset; give it a copy"


@pytest.fixture(scope="session")
def undisturbed(manifest: Path, once: Once) -> Iterator[Path]:
    """The dataset of ``manifest`` as a run that nothing happened to writes it."""
    yield from _left_alone(once("undisturbed", lambda folder: curate(manifest, folder / "dataset")) / "dataset")


@pytest.fixture(scope="session")
def bare(manifest: Path, once: Once) -> Iterator[Path]:
    """The same without flow and face tokens, for tests that are about neither."""
    yield from _left_alone(once("bare", lambda folder: curate(manifest, folder, *BARE)))
