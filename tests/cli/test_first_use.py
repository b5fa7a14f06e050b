"""Commands on a machine that has none of the models yet, with an index that holds them."""

import itertools
import zipfile
from pathlib import Path

import pytest

from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.weights import models
from tests import fetched
from tests.lean import LEAN_DEMO
from tests.waiting import reserved_port

NAMES = ("face_landmarker", "face_detection_full_range", "palm_detection", "hand_landmark", "raft-small")


@pytest.fixture(scope="module")
def true() -> dict[str, Path]:
    """The true files by name, as long as there is a cache that holds them."""
    return {name: fetched.model(name) for name in (*NAMES, "demo/astronaut.png", "demo/carphone_pristine.mp4")}


@pytest.fixture
def cache(true, tmp_path, monkeypatch) -> Path:
    """The cache, which is empty; pip finds the true files."""
    for requirement, rows in itertools.groupby((models.files()[name] for name in NAMES), lambda row: row.wheel):
        wheel = f"{requirement.replace('==', '-')}-py3-none-any.whl"
        with zipfile.ZipFile(tmp_path / wheel, "w") as archive:
            for row in rows:
                archive.write(true[row.name], row.member)
            info = wheel.removesuffix("-py3-none-any.whl") + ".dist-info"
            archive.writestr(
                f"{info}/METADATA", "Metadata-Version: 2.1\nName: {}\nVersion: {}\n".format(*requirement.split("=="))
            )
            archive.writestr(
                f"{info}/WHEEL", "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
            )
            archive.writestr(f"{info}/RECORD", "")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.delenv("FACELOOM_MODELS", raising=False)
    return models.cache_folder()


@pytest.fixture
def curate(true, tmp_path) -> tuple[str | Path, ...]:
    """Arguments that end where the run would look for its cluster."""
    clip = Clip("test", "man", str(true["demo/carphone_pristine.mp4"]))
    write_manifest([clip], tmp_path / "m.parquet")
    return (
        *("curate", "--config", LEAN_DEMO, "--manifest", tmp_path / "m.parquet", "--out", tmp_path / "set"),
        *("--set", "flow.model=raft-small", "--address", f"127.0.0.1:{reserved_port()}"),
    )


def test_curate_fetches_all_that_it_needs_and_says_so_in_a_line(run, cache, curate):
    _, _, err = run(*curate)
    assert f"note: fetching files that this machine does not have yet: {', '.join(NAMES)}\nerror: no Ray" in err
    assert err.count("fetching") == 1
    assert all(models.locate(name).usable for name in NAMES)
    assert "fetching" not in run(*curate)[2]


def test_a_picture_is_retargeted_with_a_model_that_was_not_there(run, cache, true, tmp_path):
    portrait = true["demo/astronaut.png"]
    _, _, err = run(
        "landmarks", "retarget", "--portrait", portrait, "--driving", "absent.mp4", "--out", tmp_path / "x.mp4"
    )
    assert err.startswith("note: fetching files that this machine does not have yet: face_landmarker\nerror: ")
    assert "absent.mp4" in err
    assert models.locate("face_landmarker").usable
