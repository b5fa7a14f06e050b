"""The settings that a new build starts from."""

import pytest

from faceloom.building._request import Request
from faceloom.cli.demo import FOOTAGE
from faceloom.config import load
from faceloom.curation.config import CurationConfig


def settings(tmp_path, **asked):
    request = Request(tmp_path, tmp_path / "out", **asked)
    return request.settings(request.target_settings())


@pytest.mark.parametrize("target", [None, "musubi"])
def test_a_build_takes_every_second_of_everybody_in_pieces(tmp_path, target):
    config = settings(tmp_path, target=target)
    assert (config.character.each, config.video.piece_s) == (True, 60)
    assert config.window.most > 12 * 3600 * config.video.fps / config.window.min_frames
    assert "speaker" in config.measures


def test_the_demo_builds_what_curate_would_which_is_how_it_resumes(tmp_path):
    overrides = [*FOOTAGE, "face.encoder=patches"]
    assert settings(tmp_path, config="cpu", overrides=overrides) == load(CurationConfig, "cpu", overrides)
