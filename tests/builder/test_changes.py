"""The command that ``what-if`` and a build's advice print gives the settings that they have tried."""

import shlex
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from rich.console import Console

from faceloom import Limit, Measure
from faceloom.audit.prediction.records import GainEstimate
from faceloom.builder.changes import (
    format_rebuild_command,
    override_recipe,
    recover_recipe,
    replace_config,
    resolve_recipe_config,
    suggest_rebuild_command,
)
from faceloom.builder.export import choose_clip_format, open_export
from faceloom.builder.forecast.work import list_unknown_costs
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.request import BuildRequest
from faceloom.builder.setup import BuildSetup
from faceloom.builder.summary import advice
from faceloom.captions.prompts.view import ClipFormat
from faceloom.config import leaves, values
from faceloom.curation.config import with_measures
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.model_files import weights
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.table import list_rules
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.exports.record import ExportRecord
from faceloom.shards.query.selection import parse_sample_quota
from tests.lean import load_lean

CPUS = ClusterHardware([{"CPU": 2}])


def recorded(recipe):
    return recorded_config(recipe.make_config(CPUS).model_dump(mode="json"))


@pytest.mark.parametrize(
    "overrides",
    [
        [],
        ["flow.scale=0.25"],
        ["flow.every=2", "crop.max_upscale=6"],
        ["flow.scale=0.3", "flow.iterations=12"],
        ["flow.model=none", "face.encoder=patches"],
        ["sound.min_speech_share=0.3", "motion.max_yaw_deg=33"],
        ["measures.transcript.language='no'"],
    ],
)
def test_the_printed_command_gives_the_settings_of_the_build(overrides):
    was = recorded(BuildRecipe(overrides=overrides))
    words = shlex.split(format_rebuild_command("it's here", Path("old"), recover_recipe(Path("old/dataset"), was)))
    assert words[:7] == ["faceloom", "build", "it's here", "--out", "old-2", "--reuse", "old"]
    assert set(words[7::2]) <= {"--set"}
    assert bool(words[7:]) == bool(overrides)
    assert recorded(BuildRecipe(overrides=words[8::2])).model_dump() == was.model_dump()


@pytest.mark.parametrize(
    ("target", "frames", "tried"),
    [
        ("musubi", None, ["--frames auto", "motion"]),
        ("musubi", "auto", ["motion"]),
        ("nemo", None, ["motion", "--frames 49"]),
    ],
)
def test_a_build_first_says_what_auto_would_gain_if_its_trainer_takes_that(monkeypatch, target, frames, tried):
    def estimate(_, questions, *__):
        return [GainEstimate(30 if each.rules else 20, 0, 0) for each in questions]

    request = BuildRequest(Path("talks"), Path("old"), target, {"frames": frames})
    monkeypatch.setattr(advice, "recover_requested_recipe", lambda *_: request.recipe)
    monkeypatch.setattr(advice, "_estimate_gains_cached", estimate)
    lost = [SimpleNamespace(name=name, seconds=50, full_seconds=50) for name in ("yaw", "shot_too_short")]
    result = SimpleNamespace(seconds_in=100, seconds_out=0, reasons=lost)
    lines = list(advice._suggest_best_changes(request, request.recipe.make_config(), result, 1))
    assert all(line.startswith(f"try:  {words}") for line, words in zip(lines[::2], tried, strict=True))
    assert ("--frames auto" in lines[1]) == (target == "musubi")


def suggested_recipe(monkeypatch, request):
    """The recipe of the command that a build suggests after losing footage to the limit on yaw."""
    monkeypatch.setattr(advice, "_estimate_gains_cached", lambda *_: [GainEstimate(8, 0, 0)])
    result = SimpleNamespace(
        seconds_in=9, seconds_out=0, reasons=[SimpleNamespace(name="yaw", seconds=9, full_seconds=9)]
    )
    _, command = advice._suggest_best_changes(request, request.recipe.make_config(CPUS), result, 1)
    words = shlex.split(command)[7:]
    options = list(zip(words[::2], words[1::2], strict=True))
    return BuildRecipe(
        config=dict(options).get("--config"), overrides=[text for key, text in options if key == "--set"]
    )


@pytest.mark.parametrize("config", [None, "skyreels_a1_mediapipe", "mine.yaml"])
@pytest.mark.parametrize(
    "overrides",
    [
        [],
        ["run.face.workers=1", "storage.scratch=/big disk"],
        ["face.per=sample", "flow.device=cpu", "video.piece_frames=5000"],
        ["flow.scale=1", "crop.max_upscale=3", "motion.max_yaw_deg=40"],
    ],
)
def test_a_suggested_command_changes_one_setting_and_keeps_all_others(tmp_path, monkeypatch, config, overrides):
    monkeypatch.chdir(tmp_path)
    Path("mine.yaml").write_text("curate: {storage: {tries: 3}, crop: {max_upscale: 6}, motion: {max_yaw_deg: 20}}")
    request = BuildRequest(Path("talks"), Path("old"), config=config, overrides=overrides)
    recipe = suggested_recipe(monkeypatch, request)
    old, new = (leaves(values(each.make_config(CPUS))) for each in (request.recipe, recipe))
    assert [key for key in old | new if old.get(key) != new.get(key)] == ["motion.max_yaw_deg"]
    assert new["motion.max_yaw_deg"] > old["motion.max_yaw_deg"]
    assert len(recipe.overrides) <= len(overrides) + 1


def test_a_suggested_command_keeps_the_options_that_the_export_has_saved(tmp_path):
    request = BuildRequest(Path("talks"), tmp_path, "ltx2")
    request.export.mkdir()
    saved = {"selection": parse_sample_quota(take="1h"), "voice_references": True, "hold_out_people": 0.1}
    ExportRecord(dataset="", trainer="ltx2", frames=49, caption="a person", **saved).write(
        request.export / "export.json"
    )
    same, other = (
        format_rebuild_command("talks", tmp_path, recipe) for recipe in (request.recipe, BuildRecipe("musubi"))
    )
    assert same.endswith("--for ltx2 --hold-out-people 0.1 --take 1h --seed 0 --voice-references")
    assert other.endswith("--for musubi --hold-out-people 0.1")


def test_a_rule_that_loses_one_of_two_people_is_tried(monkeypatch):
    request = BuildRequest(Path("talks"), Path("old"))
    monkeypatch.setattr(advice, "_estimate_gains_cached", lambda *_: [GainEstimate(8, 0, 0)])
    lost = [SimpleNamespace(name="yaw", seconds=0, full_seconds=9)]
    result = SimpleNamespace(seconds_in=9, seconds_out=9, reasons=lost)
    told, _ = advice._suggest_best_changes(request, request.recipe.make_config(), result, 1)
    assert told.endswith("about 8.0 s (summed over all people in view):")


def test_a_dataset_that_lost_short_takes_offers_them(monkeypatch):
    request = BuildRequest(Path("talks"), Path("old"))
    monkeypatch.setattr(advice, "_estimate_gains_cached", lambda *_: [GainEstimate(0, 8, 0)])
    lost = [SimpleNamespace(name="too_short", seconds=9, full_seconds=9)]
    result = SimpleNamespace(seconds_in=9, seconds_out=0, reasons=lost)
    _, command = advice._suggest_best_changes(request, BuildRecipe().make_config(), result, 1)
    assert command.endswith("--reuse old --set window.min_take_frames=17")
    assert not [*advice._suggest_best_changes(request, BuildRecipe(config="skyreels_a1").make_config(), result, 1)]


def test_a_plain_build_whose_export_lacks_samples_offers_a_cut_for_the_trainer(monkeypatch):
    monkeypatch.setattr(advice, "SampleTable", lambda _: SimpleNamespace(count=lambda: 3))
    request, plain = BuildRequest(Path("talks"), Path("old"), "webdataset"), recorded(BuildRecipe())
    _, command = advice._suggest_trainer_build(request, plain, SimpleNamespace(exported=1))
    assert command.endswith("--reuse old --for webdataset --frames auto")
    assert not [*advice._suggest_trainer_build(request, plain, SimpleNamespace(exported=3))]
    request = replace(request, overrides=["run.face.workers=1"])
    _, command = advice._suggest_trainer_build(request, plain, SimpleNamespace(exported=1))
    assert command.endswith("--frames auto --set run.face.workers=1")


def test_advice_that_fails_does_not_fail_the_build(monkeypatch):
    monkeypatch.setattr(advice, "can_reselect", lambda *_: True)
    monkeypatch.setattr(advice, "_suggest_best_changes", lambda *_: [1 / 0])
    (line,) = advice.suggest_changes(SimpleNamespace(dataset=None), BuildRecipe().make_config(), None)
    assert line == "note: the yield of other settings could not be estimated: division by zero"


@pytest.mark.parametrize("hardware", [None, ClusterHardware([{"CPU": 16, "GPU": 1, "memory": 64 * 2**30}])])
def test_the_printed_command_leaves_the_flow_to_the_hardware(hardware):
    assert not recover_recipe(Path("old/dataset"), BuildRecipe().make_config(hardware)).overrides


@pytest.mark.parametrize(
    ("asked", "added"), [("motion.max_yaw_deg=55", []), ("measures.cover.max_time_s=1", ["cover"])]
)
def test_a_second_cut_of_an_older_build_adds_no_check_unless_it_asks_for_one(asked, added):
    was = with_measures(load_lean(str(Path(__file__).parents[1] / "stored_data" / "c807b59b.build.yaml")))
    recipe = override_recipe(recover_recipe(Path("old/dataset"), was), overrides=[asked])
    built = BuildRecipe(overrides=shlex.split(format_rebuild_command("talks", Path("old"), recipe))[8::2]).make_config()
    assert [*built.measures] == [*added, "speaker"]
    assert built.model_dump() == resolve_recipe_config(recipe, was).model_dump()


def test_a_config_needs_no_search_that_an_older_build_lacks_unless_it_asks_for_one(tmp_path):
    older = BuildRecipe(overrides=["video.vet=false", "overlays.probe=false", "motion.max_yaw_deg=33"])
    assert replace_config(older, "cpu").overrides == older.overrides[:2]
    (file := tmp_path / "mine.yaml").write_text("curate: {video: {vet: true}, overlays: {probe: true}}")
    assert not replace_config(older, str(file)).overrides


def test_a_build_without_cover_and_company_needs_no_dino():
    off, usual = ["measures.cover=false", "measures.company=false"], BuildRecipe().make_config()
    assert weights(usual).keys() - weights(BuildRecipe(overrides=off).make_config()).keys() == {"dinov2-small"}
    with pytest.raises(UserError, match="only a new run"):
        reconfigured(usual, None, off)


@pytest.mark.parametrize(("share", "searched"), [(0.1, True), (0.2, True), (1, False)])
def test_a_limit_on_hands_turns_their_search_on(share, searched):
    assert BuildRecipe(overrides=[f"occlusion.max_hand_share={share}"]).make_config().occlusion.hands == searched


class Picture(Measure):
    min_light: float = 10.0
    statistics = {"light": ("levels", "brightness")}
    limits = (Limit("dim", "light", at_least="min_light"),)

    def __call__(self, window):
        return {"light": 0.0}


def test_a_users_measure_is_not_taken_for_the_packaged_one_of_its_name():
    recipe = BuildRecipe(overrides=["measures.picture.min_light=40.0"], measures=[Picture])
    config = recipe.make_config()
    assert recover_recipe(Path("old/dataset"), config).overrides == recipe.overrides
    assert [*list_unknown_costs(config)] == ["the measure picture"]
    looser = advice._list_looser_limits(recipe, config, 1, {rule.name for rule in list_rules(config)})
    tried = [each.words for each in looser if each.words.startswith("measures.")]
    assert tried == ["measures.backlight.min_light=47", "measures.picture.min_light=27"]


def test_the_flow_that_an_older_build_chose_for_cpus_is_left_to_the_hardware():
    was = with_measures(load_lean(str(Path(__file__).parents[1] / "stored_data" / "c807b59b.build.yaml")))
    assert was.flow.every > 1
    assert not [each for each in recover_recipe(Path("old/dataset"), was).overrides if each.startswith("flow.")]


@pytest.mark.parametrize("given", ["preset=ultrafast", "crf=12", "crf=20 constant_qp=true", "constant_qp=false"])
def test_the_recipe_of_a_build_gives_its_encoder_again(tmp_path, monkeypatch, given):
    monkeypatch.setattr(BuildOutputs, "from_dataset", BuildOutputs)
    was = BuildRecipe(overrides=[f"sample_video.{each}" for each in given.split()]).make_config()
    assert recover_recipe(tmp_path, was).make_config().sample_video == was.sample_video


@pytest.mark.parametrize(("config", "settings"), [(None, 3), ("quick", 3)])
def test_a_refused_change_gets_a_short_command_with_all_settings_of_the_build(tmp_path, monkeypatch, config, settings):
    begun = ["character.min_face_px=36", "crop.max_upscale=6", "flow.model=raft-small", "flow.coarse=true"]
    asked = ["motion.max_roll_deg=38"]
    wanted = recorded(BuildRecipe(config="quick", overrides=begun + asked))
    (tmp_path / "old-2").mkdir()
    words = shlex.split(
        suggest_rebuild_command(
            BuildRequest(Path("talks"), tmp_path / "old", None, config=config, overrides=asked), wanted
        )
    )
    overrides = words[words.index("--set") + 1 :: 2]
    assert (words[4], len(overrides), "quick" in words) == (str(tmp_path / "old-3"), settings, bool(config))
    built = recorded(BuildRecipe(config=config, overrides=overrides))
    by_hardware = {"flow": {"device", "quick"}}
    assert built.model_dump(exclude=by_hardware) == wanted.model_dump(exclude=by_hardware)


@pytest.mark.parametrize("target", [None, "latentsync"])
def test_stills_that_a_rebuild_only_inherits_need_no_trainer_that_takes_them(tmp_path, target):
    inherited = BuildRequest(Path("talks"), tmp_path, target, stills=5)
    config = inherited.recipe.make_config()
    assert choose_clip_format(open_export(inherited, config), config).fps == (25 if target else ClipFormat().fps)
    with pytest.raises(UserError, match="--stills requires a trainer"):
        BuildSetup(inherited, Console(quiet=True))
