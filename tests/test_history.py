"""The table of what earlier releases did."""

import shutil

import pytest
import yaml
from faceloom.history import CURRENT_FIX_LEVEL, FORMER_SETTINGS, HISTORY_ONLY_SETTINGS

from faceloom.builder.recipe import BuildRecipe
from faceloom.config import leaves, load, resolve, values
from faceloom.curation.config import CurationConfig
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError


def test_every_former_value_can_still_be_set():
    config = leaves(values(load(CurationConfig, "build", [row.override for row in FORMER_SETTINGS])))
    assert [config[row.key] for row in FORMER_SETTINGS] == [row.value for row in FORMER_SETTINGS]


def test_the_recipe_shows_only_choices_and_a_copy_of_it_still_has_the_fixes(tmp_path):
    assert not leaves(yaml.safe_load(resolve("build").read_text())["curate"]).keys() & HISTORY_ONLY_SETTINGS.keys()
    copy = load(CurationConfig, str(shutil.copy(resolve("build"), tmp_path)))
    assert (copy.crop.yuv, copy.census.rest, copy.history.fixes) == (True, True, CURRENT_FIX_LEVEL)
    assert "transcript" not in copy.measures


@pytest.mark.parametrize("config", [None, "build", "own"])
def test_a_begun_build_keeps_its_number_and_a_new_one_takes_the_latest(tmp_path, config):
    (own := tmp_path / "own.yaml").write_text("extends: build")
    recipe = BuildRecipe(config=str(own) if config == "own" else config)
    assert recipe.make_config(begun={"edits": {"find": True}}).history.fixes == 0
    assert recipe.make_config().history.fixes == CURRENT_FIX_LEVEL


def test_a_dataset_with_later_fixes_is_refused():
    with pytest.raises(UserError, match="use the version of Faceloom that wrote it"):
        recorded_config({"history": {"fixes": CURRENT_FIX_LEVEL + 1}})
