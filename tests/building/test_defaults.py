"""The settings that a new build starts from."""

import pytest

from faceloom.building._request import Request, quick_settings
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
    assert settings(tmp_path, config="cpu", overrides=overrides) == load(
        CurationConfig, "cpu", overrides, defaults=[quick_settings()]
    )


def test_a_build_and_its_export_are_quick_and_curate_is_not(tmp_path):
    config, plain = settings(tmp_path, target="musubi"), CurationConfig()
    assert (config.census.rest, config.occlusion.skim, config.sample_video.quick) == (True, True, True)
    assert config.export.video == config.sample_video
    assert (plain.census.rest, plain.occlusion.skim, plain.sample_video.quick, plain.flow.every) == (False,) * 3 + (1,)
