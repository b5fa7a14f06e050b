"""A small video gets a small size, and a clean crop that is too small says so."""

import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.crop.surroundings import Surroundings
from faceloom.curation.rules.table import first_failure
from faceloom.curation.selection.crop_size import blame_enlargement, frame_subject
from faceloom.landmarks.landmarker import Box
from tests.exports.numbered_footage import export
from tests.exports.real_faces import CHEAP, curated, first_frame


def frame(config, width, height, caption_y=None):
    """The size of a talker's crop, and the rule that it breaks."""
    face = np.array([[0.35, 0.22, 0.65, 0.58]] * 9) * width
    overlays = [Box(10, caption_y, width - 10, caption_y + 25)] if caption_y else []
    around = Surroundings({"poster": [], "mirror": []}, [], overlays=overlays, searched=True)
    framed = frame_subject(
        "a", around.make_subject(face, 0.36 * width, (0, 0, width, height)), around, config.export, config
    )
    framed = blame_enlargement(framed, config.export, config)
    return framed.crop.size, first_failure(framed.statistics, config)


@pytest.mark.parametrize("source", [(400, 400), (320, 576), (360, 640, 370)])
def test_the_small_size_is_a_last_resort_and_a_given_size_is_exact(source):
    usual = BuildRecipe("musubi").make_config()
    assert frame(usual, *source) == ((480, 480), None)
    size, broken = frame(usual, *(2 * each for each in source))
    assert (size in usual.export.sizes, broken) == (True, None)
    _, broken = frame(BuildRecipe("musubi", {"size": "480p"}).make_config(), *source)
    assert broken.rule == "upscale"
    looser = BuildRecipe("musubi", {"size": "480p"}, overrides=[f"crop.max_upscale={broken.value + 0.01}"])
    assert frame(looser.make_config(), *source)[1] is None


def test_a_caption_on_the_chin_is_not_blamed_on_the_size():
    assert frame(BuildRecipe("musubi").make_config(), 360, 640, 195)[1].rule == "overlay"


@pytest.mark.parametrize(
    ("recipe", "small"),
    [
        (BuildRecipe("ai-toolkit", {"frames": "auto"}), (480, 480)),
        (BuildRecipe("ltx2", {"frames": "auto"}), (448, 480)),
        (BuildRecipe("diffusion-pipe"), (448, 480)),
        (BuildRecipe("diffusion-pipe", {"frames": "auto"}), None),
        (BuildRecipe("videox-fun"), None),
        (BuildRecipe("nemo"), None),
        (BuildRecipe("musubi", overrides=["export.sizes=[[640,640]]"]), None),
        (BuildRecipe("musubi", overrides=["export.small_size=null"]), None),
    ],
)
def test_only_a_trainer_that_keeps_it_gets_a_small_size(recipe, small):
    assert recipe.make_config().export.small_size == small


def test_a_small_clip_is_exported_small_or_not_at_all(man, tmp_path):
    # 144 px are too few for the usual sizes.
    overrides = [*CHEAP, "crop.max_upscale=3.5", "character.min_face_px=36", "measures.picture=false"]
    dataset, _ = curated(
        tmp_path,
        man[:90, :, 12:156],
        BuildRecipe("musubi", {"frames": 41}, config="demo", overrides=overrides).make_config(),
    )
    (row,), _ = export(dataset, tmp_path / "musubi", "musubi", 5)
    assert first_frame(tmp_path / f"musubi/videos/{row['clip_id']}.mp4")[1].shape == (480, 480, 3)
    assert "resolution = [480, 480]" in (tmp_path / "musubi/dataset.toml").read_text()
    (row,), _ = export(dataset, tmp_path / "nemo", "nemo", 5)
    assert row["message"].startswith("upscale:")
