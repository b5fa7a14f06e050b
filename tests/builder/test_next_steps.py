"""What follows a build: the command that it suggests, and transcripts for a later export."""

from types import SimpleNamespace

import pytest

from faceloom.builder.display import advise_on_next_step
from faceloom.builder.request import BuildRequest
from faceloom.builder.steps.transcripts import LateTranscripts
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.training.config import EncodeConfig
from faceloom.training.encoding import display
from tests.curation.ledgers import decided, write_whole_dataset


def test_an_empty_export_is_not_offered_for_checking(tmp_path):
    def following(exported):
        result = SimpleNamespace(dataset=tmp_path, export=tmp_path, samples=2, exported=exported, stills=0)
        return advise_on_next_step(result, "ltx2", CurationConfig())[-1]

    assert ("--check" in following(1), "--check" in following(0)) == (True, False)


@pytest.mark.parametrize(
    ("codec", "source", "layer", "options"),
    [
        ("pixels", None, "latents", "preview"),
        ("pixels", "lora", "latents", "preview"),
        ("pixels", "stand_in", "latents", "stand_in"),
        ("vae", "lora", "latents", "lora"),
        ("vae", "quick", "latents-vae", "skyreels_a1_mediapipe --set data.layer=latents-vae"),
    ],
)
def test_encode_suggests_the_training_that_reads_its_layer(tmp_path, monkeypatch, codec, source, layer, options):
    monkeypatch.chdir(tmp_path)
    config = EncodeConfig.model_validate({"codec": {"codec": codec}})
    plan = SimpleNamespace(dataset=tmp_path, config=config, record=SimpleNamespace(layer=layer))
    assert display.next_command(plan, source) == f"faceloom train --data {tmp_path} --out run --config {options}"


def test_only_an_existing_build_for_a_model_that_quotes_speech_is_transcribed_later(tmp_path):
    overrides = ["run.face.workers=1", "measures.transcript.langauge=pt"]

    def split(target):
        return LateTranscripts.split_off(BuildRequest(tmp_path, tmp_path, target, overrides=overrides))

    assert split("ltx2")[1] is None
    write_whole_dataset(tmp_path / "dataset", [[decided(0)]])
    assert [split(target)[1] for target in (None, "musubi", "diffsynth:s2v")] == [None] * 3
    request, later = split("ltx2")
    assert (request.overrides, later.overrides) == (overrides[:1], overrides[1:])
    with pytest.raises(UserError, match="langauge"):
        later.check(CurationConfig())


def test_the_settings_of_late_transcripts_are_checked_beside_the_measures_of_the_build(tmp_path):
    config = BuildRequest(tmp_path, tmp_path).recipe.make_config()
    assert config.measures
    LateTranscripts(tmp_path, ["measures.transcript.language=de"], needed=True).check(config)
    with pytest.raises(UserError, match="langauge"):
        LateTranscripts(tmp_path, ["measures.transcript.langauge=de"], needed=True).check(config)
