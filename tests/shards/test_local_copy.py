"""Folders behind URLs as folders of links to copies in the shared cache."""

from pathlib import Path

import pytest

from faceloom.errors import UserError
from faceloom.shards.cache import shared_cache
from faceloom.shards.reading import local_copy
from faceloom.shards.reading.local_copy import local_folder, local_model
from tests.s3 import BUCKET, Endpoint

URL = f"s3://{BUCKET}/model"


@pytest.fixture
def put(s3: Endpoint, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Writes files of the model; the cache is empty."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    local_copy._get_process_scratch.cache_clear()
    local_folder.cache_clear()

    def write(**files: bytes) -> None:
        for name, data in files.items():
            s3.client().put_object(Bucket=BUCKET, Key=f"model/{name.replace('__', '/')}", Body=data)

    return write


def files(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_the_copy_holds_every_file_and_each_is_fetched_once(put, s3: Endpoint) -> None:
    put(config=b"{}", transformer__weights=b"w" * 1000)
    for _ in range(2):
        assert files(Path(local_model(URL))) == {"config": b"{}", "transformer/weights": b"w" * 1000}
        local_folder.cache_clear()  # as in another process
    assert s3.count("GET /footage/model/") == 2


def test_a_model_that_changed_is_fetched_anew(put) -> None:
    put(config=b"old", weights=b"same")
    before = local_folder(URL)
    put(config=b"new")
    local_folder.cache_clear()
    assert files(local_folder(URL)) == {"config": b"new", "weights": b"same"}
    assert files(before) == {"config": b"old", "weights": b"same"}


def test_files_of_a_model_in_use_are_not_evicted(put, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("faceloom.storage.node_cache._READER_TIMEOUT_S", 0.1)
    put(config=b"{}", weights=b"w" * 1000)
    model = local_folder(URL)
    put(other=b"x" * 1000)
    small = shared_cache(max_mib=0)
    small.open(f"{URL}/other", "0" * 64, checked=False)
    assert files(model) == {"config": b"{}", "weights": b"w" * 1000}


def test_only_the_wanted_files_are_fetched(put) -> None:
    put(run=b"{}", steps__1=b"1", steps__2=b"2")
    assert files(local_folder(URL, lambda name: name != "steps/1")) == {"run": b"{}", "steps/2": b"2"}


def test_a_url_without_files_is_refused(put) -> None:
    with pytest.raises(UserError, match="there are no files at s3://footage/model; check the URL"):
        local_model(URL)


@pytest.mark.parametrize("model", ["THUDM/CogVideoX-5b-I2V", "/models/mine", "scratch"])
def test_a_folder_or_an_id_is_left_as_it_is(model: str) -> None:
    assert local_model(model) == model


def test_a_url_of_this_machine_is_its_path() -> None:
    assert local_model("file:///models/mine") == "/models/mine"
