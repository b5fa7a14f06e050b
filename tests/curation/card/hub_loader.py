"""Load a dataset with the ``datasets`` package, as its card declares it."""

import pytest


@pytest.fixture
def load(tmp_path, monkeypatch):
    datasets = pytest.importorskip("datasets", minversion="5")
    monkeypatch.setattr(datasets.config, "HF_DATASETS_CACHE", tmp_path / "cache")
    return lambda folder, **more: datasets.load_dataset(str(folder), split="train", **more)
