"""No clean-up of an export deletes a file of the user, although its name looks like a clip's."""

import pytest

from faceloom.exports.clip_files import DIRTY_MARKER
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.storage.location import location
from faceloom.storage.whole_files import make_folder
from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import CAMERA, OTHER, built, ids
from tests.exports import remote_exports
from tests.exports.empty_exports import Pretending
from tests.exports.export_updates import decide
from tests.takedown.datasets import take

_quick = remote_exports._quick
MINE = "0123456789abcdef"
MY_FILES = f"video/{MINE}.mp4", f"dropped/video/{MINE}_take2.mp4"


@pytest.fixture
def dataset(tmp_path):
    return built(tmp_path / "set", CAMERA, OTHER)


@pytest.fixture(params=["local", "remote"])
def out(request, tmp_path):
    if request.param == "local":
        return tmp_path / "export"
    request.getfixturevalue("s3")
    return location(remote_exports.OUT)


def export(dataset, out, **options):
    plan = prepare(dataset, out, "diffsynth", ExportOptions(17, caption="a person", **options))
    Pretending(plan, lambda _: None).run({})


def interrupt_export(dataset, out, monkeypatch, **options):
    """Leave the video of the first clip without a row, and return its path."""
    with monkeypatch.context() as patched:
        patched.setattr(Pretending, "commit", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            export(dataset, out, **options)
    return out / f"video/{ids(CAMERA)[0]}.mp4"


def add_my_files(out):
    for name in MY_FILES:
        make_folder((out / name).parent)
        (out / name).write_bytes(b"mine")


def has_my_files(out):
    return [(out / name).exists() for name in MY_FILES] == [True, True]


@pytest.mark.parametrize("options", [{}, {"selection": parse_sample_quota(take="2samples")}], ids=["all", "chosen"])
def test_resuming_keeps_them(dataset, out, monkeypatch, options):
    half_clip = interrupt_export(dataset, out, monkeypatch, **options)
    assert half_clip.exists()
    add_my_files(out)
    decide(dataset, "drop", *ids(CAMERA))
    export(dataset, out, **options)
    assert (has_my_files(out), half_clip.exists(), (out / DIRTY_MARKER).exists()) == (True, False, False)


def test_a_takedown_in_an_interrupted_export_keeps_and_reports_them(dataset, out, monkeypatch):
    half_clip = interrupt_export(dataset, out, monkeypatch)
    add_my_files(out)
    take([dataset], Request(sources=("camera.mp4",)))
    changes = sync_with_dataset(dataset, out, "takedowns", check_files=True)
    assert (has_my_files(out), half_clip.exists(), changes.unexplained) == (True, False, [MINE])


def test_an_update_of_a_selection_keeps_them(dataset, out):
    selection = parse_sample_quota(take="2samples")
    export(dataset, out, selection=selection)
    add_my_files(out)
    decide(dataset, "drop", *ids(CAMERA))
    export(dataset, out, selection=selection)
    assert has_my_files(out)
