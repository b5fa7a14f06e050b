"""``faceloom models fetch`` with the options of a build. ``tests/e2e/test_offline.py`` runs a build after it."""

import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.curation.planning.model_files import weights
from faceloom.errors import UserError
from faceloom.exports.clips.extractor import list_extractor_models
from faceloom.exports.registry import TARGETS
from faceloom.weights import hub, models

SIGLIP, WHISPER, TURBO = (
    models.hub_models()[name].hub_id for name in ("siglip-so400m", "whisper-small", "whisper-turbo")
)
OF_BUILD = {"face_landmarker", "face_detection_full_range", "dinov2-small"}
OF_BUILD |= {"selfie_segmentation", "silero_vad", "text_detection", "dlib-resnet"}


@pytest.fixture
def fetch(run, monkeypatch):
    """``fetch(*options)`` is the set of the names and ids that the command asks for."""
    asked = set()
    monkeypatch.setattr(models, "fetch", lambda names, _report: asked.update(names) or {})
    monkeypatch.setattr(hub, "fetch", lambda model, **_: asked.add(model))
    monkeypatch.setattr("faceloom.curation.measure.transcript.Transcription.fetch", lambda self: asked.add(self.model))

    def fetch(*options):
        asked.clear()
        code, _, error = run("models", "fetch", *options)
        assert (code, error) == (0, "")
        return set(asked)

    return fetch


def test_a_config_gets_what_curate_and_a_build_need_and_no_more(fetch, tmp_path):
    assert fetch("--for", "cluster") == OF_BUILD | {"raft-large", SIGLIP}
    (tmp_path / "mine.yaml").write_text("curate: {flow: {model: none}, measures: {transcript: {}}}")
    assert fetch("--for", tmp_path / "mine.yaml", "--set", "face.encoder=none") == OF_BUILD | {WHISPER}


@pytest.mark.parametrize("gpus", [0, 1])
def test_the_fetch_serves_a_cluster_with_or_without_gpus(fetch, gpus):
    config = BuildRecipe().make_config(ClusterHardware([{"CPU": 8, "GPU": gpus, "memory": 2**35}]))
    assert fetch("--for", "build") >= {*weights(config), SIGLIP}


def test_a_trainer_gets_what_its_build_needs_and_no_more(fetch):
    assert fetch("--for", "ltx2") == OF_BUILD | {WHISPER}
    assert fetch("--for", "ltx2", "--set", "run.face.gpus=0.5") == OF_BUILD | {TURBO}
    assert fetch("--for", "musubi", "--measure", "transcript") == OF_BUILD | {WHISPER}


@pytest.mark.parametrize(
    "settings",
    [["people.find=false"], ["run.store_analysis=false"]],
    ids=" ".join,
)
def test_a_build_that_cannot_keep_embeddings_looks_for_no_people_and_needs_no_network_for_them(settings):
    config = BuildRecipe("musubi", overrides=settings).make_config()
    assert not config.people.find
    assert "dlib-resnet" not in weights(config)


def test_a_trainer_with_skeletons_gets_their_networks(fetch):
    name = next(name for name, target in TARGETS.items() if list_extractor_models(target, None))
    assert "pose_landmark" in fetch("--for", name)


def test_without_the_hub_a_config_still_gets_its_files_but_the_options_of_a_build_fail(fetch, run, monkeypatch):
    def refuse(*_, **__):
        raise UserError("no hub")

    asked = []
    monkeypatch.setattr(hub, "fetch", refuse)
    monkeypatch.setattr(models, "fetch", lambda names, _report: asked.extend(names) or {})
    code, _, error = run("models", "fetch", "--for", "cluster")
    assert (code, set(asked)) == (0, OF_BUILD | {"raft-large"})
    assert error.startswith("warning: some models that a build needs may still be missing: no hub")
    assert run("models", "fetch", "--config", "cluster")[0] == 2
