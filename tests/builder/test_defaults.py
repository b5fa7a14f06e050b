"""The recipe: the settings that a new build starts from, and the command that prints them."""

import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.config import differences, load, values
from faceloom.curation.config import CurationConfig, other_than_default, with_measures
from faceloom.curation.planning.fingerprints import compute_fingerprints
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.stored_settings import store_config

CPUS = ClusterHardware([{"CPU": 4}])
GPUS = ClusterHardware([{"CPU": 16, "GPU": 2}])


@pytest.mark.parametrize("target", [None, "musubi"])
def test_a_build_takes_every_second_of_everybody_in_pieces(target):
    config = BuildRecipe(target).make_config()
    assert (config.character.each, config.video.piece_s) == (True, 60)
    assert config.window.most > 12 * 3600 * config.video.fps / config.window.min_frames
    assert "speaker" in config.measures


@pytest.mark.parametrize("target", [None, "ltx2"])
def test_a_build_fixes_every_offset_that_it_would_otherwise_reject(target):
    fixing, rejecting = (
        BuildRecipe(target, overrides=each).make_config().sound for each in ([], ["sound.fix_sync=false"])
    )
    assert (fixing.fix_sync, fixing.max_offset_ms, fixing.max_unfixed_ms) == (True, None, 120)
    assert rejecting.max_offset_ms == (target and 120)
    assert BuildRecipe(target, overrides=["sound.min_speech_share=0.5"]).make_config().sound.fix_sync


def test_frames_are_the_same_however_they_are_written():
    assert (
        BuildRecipe("musubi", {"frames": 49}).make_config()
        == BuildRecipe("musubi", {"frames": "49"}).make_config()
        == BuildRecipe("musubi", {"frames": [49]}).make_config()
    )
    assert (
        BuildRecipe("musubi", {"frames": [81, 49, 81]}).make_config()
        == BuildRecipe("musubi", {"frames": "49, 81"}).make_config()
    )
    assert BuildRecipe("ltx2", {"frames": "auto"}).make_config().export.frames == tuple(range(57, 122, 8))


def test_a_given_rate_factor_is_no_constant_quantiser():
    usual, own = (BuildRecipe(overrides=each).make_config().sample_video for each in ([], ["sample_video.crf=18"]))
    assert usual.constant_qp
    assert load(CurationConfig, None, ["sample_video.crf=18"]).sample_video == own
    assert (own.preset, own.crf, own.constant_qp) == ("veryfast", 18, False)


def test_a_begun_build_keeps_its_settings_if_its_config_extends_the_recipe(tmp_path):
    (file := tmp_path / "own.yaml").write_text("extends: build")
    earlier = ["flow.model=raft-large", "flow.subtract_camera=false", "sample_video.crf=11"]
    begun = BuildRecipe(config=str(file), overrides=earlier).make_config(CPUS)
    resumed = BuildRecipe(config=str(file)).make_config(CPUS, values(begun) | {"run": {}})
    assert resumed.model_dump() == begun.model_dump()


def test_an_export_is_encoded_like_the_samples():
    config = BuildRecipe("musubi").make_config()
    assert config.export.video == config.sample_video != CurationConfig().sample_video


def test_the_class_has_the_defaults_of_a_build():
    assert with_measures(CurationConfig()) == with_measures(load(CurationConfig, None)) == BuildRecipe().make_config()


@pytest.mark.parametrize("hardware", [CPUS, GPUS])
def test_curate_prints_the_settings_of_a_build(run, monkeypatch, hardware):
    monkeypatch.setattr(ClusterHardware, "from_cluster", lambda _, **__: hardware)
    code, told, _ = run("settings", "curate")
    assert (code, told) == run("settings", "build")[:2]
    assert "\nface.encoder=siglip " in told


@pytest.mark.parametrize("target", [None, "musubi"])
@pytest.mark.parametrize("name", ["quick", "cpu"])
def test_a_config_for_speed_never_computes_more_than_a_build_without_a_gpu(name, target):
    usual = store_config(BuildRecipe(target).make_config(CPUS))
    for hardware in (CPUS, GPUS):
        config = BuildRecipe(target, config=name).make_config(hardware)
        ignored = ("flow.", "face.per") if target else ("flow.dtype",)
        assert [line for line in differences(usual, store_config(config)) if not line.startswith(ignored)] == []
        assert config.flow.model == usual["flow"]["model"]
        assert bool(config.run.flow.gpus) == (name == "quick" and hardware is GPUS and not target)


@pytest.mark.parametrize(
    "overrides",
    [
        ["sample_video.crf=18", "sample_video.constant_qp=true"],
        ["sound.measure=false", "measures.cover=false", "measures.acoustics={}"],
        ["occlusion.max_hand_share=0.1", "occlusion.hands=false"],
    ],
)
def test_the_differences_from_the_defaults_give_the_settings_again(overrides):
    config = load(CurationConfig, None, overrides)
    assert (
        load(CurationConfig, None, defaults=[{"measures": CurationConfig().measures}, other_than_default(config)])
        == config
    )


@pytest.mark.parametrize("name", ["demo", "quick", "skyreels_a1_mediapipe"])
def test_a_build_for_a_trainer_gets_no_flow_or_tokens_from_a_packaged_config_and_can_be_repeated(name):
    first = BuildRecipe("musubi", config=name).make_config(CPUS)
    assert (first.flow.model, first.face.encoder) == ("none", "none")
    for target in ("musubi", None):
        again = BuildRecipe(target, config=name).make_config(CPUS, values(first) | {"run": {}})
        assert store_config(again) == store_config(first)


def test_a_limit_on_hands_turns_their_search_on():
    assert load(CurationConfig, None, ["occlusion.max_hand_share=0.1"]).occlusion.hands


def test_curate_with_the_config_build_decides_what_a_build_without_a_gpu_does():
    curated, built = with_measures(load(CurationConfig, "build")), BuildRecipe().make_config(CPUS)
    elsewhere = {"run": True, "flow": {"device"}}
    assert curated.model_dump(exclude=elsewhere) == built.model_dump(exclude=elsewhere)
    no_tokens = ["face.encoder=none"]  # their fingerprint needs SigLIP
    curated, built = (
        with_measures(load(CurationConfig, "build", no_tokens)),
        BuildRecipe(overrides=no_tokens).make_config(CPUS),
    )
    assert compute_fingerprints(curated) == compute_fingerprints(built)


@pytest.mark.parametrize("target", [None, "ltx2"])
def test_naming_the_recipe_changes_nothing(target):
    assert BuildRecipe(target, config="build").make_config(GPUS) == BuildRecipe(target).make_config(GPUS)


def test_a_file_called_build_is_not_the_recipe(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "build").write_text("curate: {window: {most: 3}}")
    assert BuildRecipe().make_config().window.most > 3
    own = BuildRecipe(config="./build").make_config()
    assert (own.window.most, own.character.each) == (3, True)


@pytest.fixture
def printed(run, monkeypatch):
    monkeypatch.setattr(ClusterHardware, "from_cluster", lambda _, **__: CPUS)

    def lines(*options):
        code, told, errors = run("settings", "build", *options)
        assert code == 0, errors
        return [line.partition("  # ")[0] for line in told.splitlines()]

    return lines


def test_what_settings_prints_makes_curate_a_build(printed):
    options = {"frames": "49,97", "size": "720p", "framing": "upper", "config": "cpu"}
    lines = printed("--for", "ltx2", "--set", "motion.max_yaw_deg=20", *(f"--{k}={v}" for k, v in options.items()))
    assert {"motion.max_yaw_deg=20.0", "export.framing=upper", "measures.speaker.max_overlap_s=0.7"} <= {*lines}
    config = options.pop("config")
    built = BuildRecipe("ltx2", options, config, ["motion.max_yaw_deg=20"]).make_config(CPUS)
    assert with_measures(load(CurationConfig, None, lines)).model_dump() == built.model_dump()


def test_settings_lists_added_measures_beside_that_of_the_recipe(printed):
    names = {line.split(".")[1] for line in printed("--measure", "transcript") if line.startswith("measures")}
    assert names == {"backlight", "company", "cover", "picture", "speaker", "transcript"}


@pytest.mark.parametrize(
    ("arguments", "fix"),
    [(["build", "--frames", "49"], "pass --for TRAINER"), (["curate", "--for", "ltx2"], "settings build --for")],
)
def test_settings_refuses_an_option_that_would_change_nothing(run, arguments, fix):
    code, _, errors = run("settings", *arguments)
    assert (code, fix in errors) == (2, True)
