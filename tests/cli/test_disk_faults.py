"""A command that goes on after other errors ends on a full disk, so that running it again gives the usual result."""

import errno
from unittest.mock import Mock

import pytest

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.work import VideoConverter
from faceloom.builder.steps import search_vectors
from faceloom.cli import demo
from faceloom.errors import UserError
from faceloom.training.checkpoints import disk_space
from tests import videos


def fill_up(*_, **__):
    raise UserError("cannot write") from OSError(errno.ENOSPC, "No space left on device")


def test_the_demo_does_not_do_without_siglip(monkeypatch):
    monkeypatch.setattr("faceloom.curation.face_tokens.encoder.fetch_encoder", fill_up)
    with pytest.raises(UserError, match="cannot write"):
        demo._fetch_face_encoder([], Mock())


def test_the_demo_does_not_abandon_its_dataset(tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.curation.preflight.prepare", fill_up)
    with pytest.raises(UserError, match="cannot write"):
        demo.can_resume_demo(tmp_path / "manifest.parquet", tmp_path, "cpu", [], [])


def test_the_demo_does_not_abandon_a_run_whose_next_checkpoint_does_not_fit(tmp_path, monkeypatch):
    def check_space(**_):
        checkpoints = Mock(scratch=None, folder=run, stage_ends=set(), gather_results=lambda _: ["host"])
        disk_space.check_disk_space(checkpoints, Mock(stages=[Mock(steps=2)]), [100], Mock(stage=0), Mock())

    (run := tmp_path / "run").mkdir()
    monkeypatch.setattr(disk_space, "measure_free_bytes", lambda _: 0)
    monkeypatch.setattr(disk_space, "_count_peak_bytes", lambda *_: 100)
    monkeypatch.setattr(disk_space, "raise_on_all_ranks", Mock(side_effect=UserError("it does not fit")))
    monkeypatch.setattr(demo, "train", check_space)
    with pytest.raises(UserError, match="does not fit"):
        demo._train(tmp_path / "dataset", run, "demo", [], Mock())
    assert [*tmp_path.iterdir()] == [run]


def test_a_build_does_not_finish_without_its_search_vectors(tmp_path, monkeypatch):
    monkeypatch.setattr(search_vectors, "find_vectors_record", fill_up)
    with pytest.raises(UserError, match="cannot write"):
        search_vectors.embed_new_samples(tmp_path, [], Mock(), Mock(), None)


def test_the_app_leaves_no_half_copy_of_an_upload(tmp_path, monkeypatch):
    upload = videos.write(tmp_path / "upload.avi", [videos.numbered(0)] * 3, codec="mpeg4")
    fault = OSError(errno.ENOSPC, "No space left on device")
    monkeypatch.setattr("faceloom.video.mp4.Mp4Writer._encode_sound", Mock(side_effect=fault))
    with pytest.raises(OSError, match="No space left"):
        VideoConverter(AnimateConfig(), tmp_path)(upload, Mock())
    assert [*tmp_path.iterdir()] == [upload]
