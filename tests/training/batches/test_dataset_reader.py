"""Remote datasets and the cache that they are read through."""

from pathlib import Path

import pytest

from faceloom.storage.location import location
from faceloom.training.batches.dataset_reader import open_datasets
from faceloom.training.config import DataConfig
from tests.s3 import Endpoint
from tests.shards.conftest import build_dataset


@pytest.fixture
def url(s3: Endpoint, tmp_path: Path) -> Path:
    """A dataset with two shards of 4 MiB and one without samples."""
    root = build_dataset(tmp_path / "dataset", clips=7)
    return location(s3.put_folder(root, "talks"))


def test_a_remote_dataset_is_read_through_the_cache_that_is_set(url: Path, tmp_path: Path) -> None:
    """Only it: a folder beside it is read where it is."""
    config = DataConfig(cache=str(tmp_path / "cache"))
    remote, local = open_datasets([url, tmp_path / "dataset"], ["pose.npy"], config)
    assert [sample["pose.npy"].tolist() for sample in remote] == [sample["pose.npy"].tolist() for sample in local]
    assert len(list((tmp_path / "cache").iterdir())) == 2 * 2  # the tars and indexes of the shards that hold samples


def test_by_default_the_cache_is_in_the_folder_for_temporary_files(
    url: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    (remote,) = open_datasets([url], ["pose.npy"], DataConfig())
    assert remote[0]["pose.npy"].shape == (49, 4, 4)
    (folder,) = tmp_path.glob("faceloom-*/shards")
    assert any(folder.iterdir())


def test_a_cache_that_is_smaller_than_the_dataset_keeps_only_indexes(url: Path, tmp_path: Path) -> None:
    (remote,) = open_datasets([url], ["pose.npy"], DataConfig(cache=str(tmp_path / "cache"), cache_mib=3))
    assert len(list(remote)) == 4
    assert [path.read_bytes()[:4] for path in (tmp_path / "cache").iterdir()] == [b"PAR1"] * 2
