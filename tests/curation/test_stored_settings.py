"""Settings in and out of a dataset's record, compared with the records that releases wrote."""

import json
import tarfile
from pathlib import Path

import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.config import leaves, load, values
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.preflight import prepare
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.stored_settings import (
    as_begun,
    has_former_algorithms,
    has_former_analysis,
    migrate,
    recorded_config,
    store_as_former_build,
    store_config,
)
from faceloom.errors import UserError


def read_tree(release):
    with tarfile.open(Path(__file__).parents[1] / f"stored_data/{release}.tar.xz") as archive:
        member = next(member for member in archive if member.name.endswith("dataset/dataset.json"))
        return json.load(archive.extractfile(member))["config"]


@pytest.mark.parametrize(("release", "fixes"), [("dd856615", 2), ("552ddc54", 3)])
def test_a_record_of_0_7_0_or_0_8_0_differs_from_todays_only_in_its_fixes(release, fixes):
    tree = read_tree(release)
    today = store_config(recorded_config(tree)) | {"run": tree["run"]}
    assert today == migrate(tree) == tree | {"history": {"fixes": 4}}
    assert store_as_former_build(today, fixes) == tree
    assert (has_former_algorithms(tree), has_former_analysis(tree)) == (True, False)
    assert (has_former_algorithms(today), has_former_analysis(today)) == (False, False)
    assert has_former_analysis(tree | {"people": tree["people"] | {"strict": False}})


@pytest.mark.parametrize("release", ["0.1.0", "70fac04", "01ec0c92"])
def test_an_older_record_keeps_its_thresholds_and_models(release):
    tree = read_tree(release)
    migrated = migrate(tree)

    assert has_former_algorithms(tree)
    assert has_former_analysis(tree)
    assert not has_former_algorithms(migrated)
    assert {key for key, value in leaves(tree).items() if leaves(migrated)[key] != value} <= {"history.fixes"}
    assert recorded_config(migrated) == recorded_config(tree)


def test_a_missing_key_means_the_former_default():
    config = recorded_config(read_tree("0.1.0"))
    assert (config.character.each, config.video.piece_s, config.people.find, config.measures) == (False, 0, False, {})
    assert (config.flow.subtract_camera, config.sound.measure, config.weights.covers) == (False, False, 1)


@pytest.mark.parametrize("source", [None, "cpu", "quick", "build"])
@pytest.mark.parametrize("release", ["0.1.0", "70fac04", "01ec0c92", "dd856615"])
def test_a_begun_dataset_gets_no_later_default(release, source):
    tree = read_tree(release)
    begun, defaults = leaves(values(recorded_config(tree))), leaves(values(load(CurationConfig, source)))
    continued = as_begun(load(CurationConfig, source), tree)
    for key in ("character.each", "window.most", "face.encoder", "motion.max_yaw_deg", "sample_video.crf"):
        assert leaves(values(continued))[key] == begun[key]
    assert continued.flow.scale == (begun if source else defaults)["flow.scale"]
    assert continued.measures.keys() <= tree.get("measures", {}).keys()
    assert as_begun(load(CurationConfig, source, ["window.most=7"]), tree).window.most == 7


@pytest.mark.parametrize("source", [None, "cpu", "quick", "build"])
def test_only_a_new_dataset_gets_the_lower_limit_on_yaw(source):
    tree = read_tree("dd856615")
    begun = recorded_config(tree)
    continued = (
        as_begun(load(CurationConfig, source), tree),
        BuildRecipe(config=source).make_config(stored_settings=values(begun)),
        reconfigured(begun, source, []),
    )
    assert [config.motion.max_yaw_deg for config in continued] == [60, 60, 60]
    assert BuildRecipe(config=source).make_config().motion.max_yaw_deg == 53


def test_plain_curate_has_the_present_algorithms():
    assert not has_former_algorithms(store_config(CurationConfig()))


@pytest.mark.parametrize("setting", ["history.fixes=0", "motion.own=false", "analysis.compact=true"])
def test_a_retired_setting_is_unknown(setting):
    with pytest.raises(UserError, match="no such key"):
        load(CurationConfig, "build", [setting])


def test_a_lost_record_of_plain_curate_is_written_again_as_0_7_0_wrote_it(tmp_path):
    released = "6d4f5a75871a150bf2747e9e846ca2243d6543d3dad56e1cba28265a5c43c9a7"  # what 0.7.0 wrote for these settings
    config = load(CurationConfig, None, ["flow.model=none", "face.encoder=none"])
    clip = Clip("test", "a", __file__)
    write_manifest([clip], tmp_path / "clips.parquet")
    write_fragment(tmp_path / "dataset", 0, [Decision(clip, Rejected("no_face", 0, 1))], released)

    plan = prepare(config, tmp_path / "clips.parquet", tmp_path / "dataset")

    assert (plan.record.config_fingerprint, plan.done, plan.later_run) == (released, {0}, None)


@pytest.mark.parametrize("release", ["0.1.0", "dd856615"])
@pytest.mark.parametrize(
    ("stored", "overrides", "expected"),
    [
        ({}, [], ("ultrafast", 13, True)),
        ({}, ["export.video.preset=medium"], ("ultrafast", 13, True)),  # The record does not tell this from no choice.
        ({"video": {"crf": 35, "preset": "medium"}}, ["export.video.crf=35"], ("medium", 35, False)),
        ({"sizes": [[832, 480]]}, ["export.sizes=[[832,480]]"], ("medium", 14, False)),
        (
            {"sizes": [[832, 480]], "video": {"crf": 13, "preset": "ultrafast", "quick": True}},
            ["export.sizes=[[832,480]]"],
            ("ultrafast", 13, True),
        ),
    ],
)
def test_the_command_of_an_earlier_release_stores_the_same_clip_encoding(release, stored, overrides, expected):
    tree = read_tree(release) | {"export": {"sizes": [], "framing": "auto", "seconds": 0.0} | stored}
    begun = recorded_config(tree)
    assert (begun.export.video.preset, begun.export.video.crf, begun.export.video.quick) == expected
    for config in (
        load(CurationConfig, None, overrides),
        load(CurationConfig, None, overrides, defaults=[values(begun)]),
    ):
        assert store_config(as_begun(config, tree))["export"] == tree["export"]


@pytest.mark.parametrize("trainer", [None, "musubi"])
@pytest.mark.parametrize("chosen", [{}, {"crf": 20}, {"quick": False}, {"crf": 14, "preset": "medium", "quick": False}])
def test_a_new_record_keeps_the_chosen_clip_encoding(trainer, chosen):
    config = BuildRecipe(
        trainer, overrides=[f"export.video.{key}={value}" for key, value in chosen.items()]
    ).make_config()
    video = recorded_config(store_config(config)).export.video
    assert values(video) == {"crf": 13, "preset": "ultrafast", "quick": True, "constant_qp": False} | chosen
