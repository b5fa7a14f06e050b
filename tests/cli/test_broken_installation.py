"""A library that does not work is named at once, and no clip gets the blame."""

import json
import os

import av
import pytest

from faceloom.cli import doctor
from faceloom.curation.execution import self_test
from faceloom.curation.execution.workers import FaceWork
from faceloom.errors import UserError
from faceloom.host.messages import defects as _defects
from faceloom.landmarks.mediapipe.face_networks import FaceMesh
from tests.builder.stand_in_builds import SETTINGS, video
from tests.lean import lean

REMOVED = "open() got an unexpected keyword argument 'options'"


@pytest.fixture
def broken(monkeypatch):
    """Patches that the checks see, since these run anew and in this process."""
    monkeypatch.setattr(doctor, "map_in_subprocesses", lambda work, items, *_: map(work, items))
    self_test.check_video.cache_clear()
    with monkeypatch.context() as patch:
        yield patch
    self_test.check_video()


def open_only_to_write(file, mode="r", real=av.open, **more):
    if mode == "r":
        raise TypeError(REMOVED)
    return real(file, mode, **more)


def crash(_):
    os._exit(132)


@pytest.mark.usefixtures("task_file")
def test_doctor_tries_video_and_faces(run):
    code, out, _ = run("doctor", "--json")
    assert (code, json.loads(out)["works"]) == (0, ["writing and reading video", "the face landmark model"])


def test_doctor_says_what_it_could_not_try(run, broken, tmp_path):
    broken.setenv("XDG_CACHE_HOME", str(tmp_path))
    broken.delenv("FACELOOM_MODELS", raising=False)
    code, out, _ = run("doctor")
    assert (code, "the face landmark model was not tested" in out) == (0, True)


@pytest.mark.usefixtures("task_file")
@pytest.mark.parametrize(
    ("patch", "told"),
    [
        ((av, "open", open_only_to_write), f"cannot read a video with av {av.__version__} (TypeError: {REMOVED})"),
        ((av, "open", None), "cannot write a video with av"),
        ((self_test, "decode_video", lambda data, real=self_test.decode_video: real(data)[..., ::-1]), "differ"),
        ((FaceMesh, "fit", lambda *_: None), "cannot run the face landmark model with ai-edge-litert"),
    ],
    ids=["reading", "writing", "colours", "faces"],
)
def test_doctor_names_the_library(run, broken, patch, told):
    broken.setattr(*patch)
    code, out, error = run("doctor")
    assert (code, told in error, "ready" in out) == (1, True, False), error


def test_doctor_outlives_a_library_that_crashes(run, monkeypatch):
    monkeypatch.setattr(doctor, "_try_libraries", crash)
    code, _, error = run("doctor")
    assert (code, "library crashed" in error) == (1, True)


def test_no_build_and_no_worker_starts(run, broken, tmp_path):
    (tmp_path / "footage").mkdir()
    (tmp_path / "footage/a.mp4").write_bytes(video("a"))
    broken.setattr(av, "open", open_only_to_write)
    settings = [f"--set={each}" for each in SETTINGS]
    code, _, error = run("build", tmp_path / "footage", "--out", tmp_path / "out", *settings)
    assert (code, REMOVED in error, [*tmp_path.glob("out/**/*.*")]) == (2, True, []), error
    with pytest.raises(UserError, match="cannot read a video"):
        FaceWork(lean())


def test_another_version_of_a_library_is_another_installation(monkeypatch):
    identify, version = _defects.identify_installation.__wrapped__, _defects.version
    before = identify()
    assert identify() == before
    monkeypatch.setattr(_defects, "version", lambda name: "1" if name == "av" else version(name))
    assert identify() != before
