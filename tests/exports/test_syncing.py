"""An export corrects the lip sync that curation has not measured, or not corrected as exactly as the model needs."""

import wave
from dataclasses import replace

import numpy as np
import pytest
import scipy.signal

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.stored_settings import store_config
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import decode_field
from faceloom.storage.transfers import StorageConfig
from faceloom.video.sample_video import read_sound
from tests import videos
from tests.e2e.command import SMALL_FACES
from tests.e2e.speaking_man import film, speech
from tests.exports.numbered_footage import dataset_of, export
from tests.exports.take_datasets import FLASHHEAD, built_for_takes

RATE = 16000
SETTINGS = [*SMALL_FACES, "measures={}", "sound.measure=false"]


@pytest.fixture(scope="module")
def draft(tmp_path_factory):
    """The sample that curation makes of a real speech without measuring its sync."""
    film(path := tmp_path_factory.mktemp("speech") / "talk.mp4", *speech())
    config = BuildRecipe(config="demo", overrides=SETTINGS).make_config()
    ((decision, draft),) = FaceWork(config).decide(Clip("set", "talk", str(path)))
    assert draft is not None, decision.outcome
    return draft


def measure_advance_s(folder, draft, trainer, late_s):
    """By how much the export advances the audio of the speech, if that was delayed by ``late_s``."""
    folder.mkdir()
    film(source := folder / "source.mp4", *speech(late_s))
    meta = {key: draft.meta[key] for key in ("pts_s", "n_valid", "source_wh", "audio")} | {"reference_frame": 0}
    landmarks = decode_field("landmarks.u16.npy", draft.fields["landmarks.u16.npy"])
    dataset = dataset_of(folder, more=meta, arrays={"landmarks.u16.npy": landmarks})
    config = store_config(BuildRecipe(overrides=SETTINGS).make_config())
    DatasetRecord.load(dataset).model_copy(update={"config": config}).save(dataset)
    (outcome,), told = export(dataset, out := folder / "out", trainer, 33, size="128x128")
    assert outcome["outcome"] == "exported", told

    (file,) = out.rglob("*.wav")
    (original,) = read_sound(str(source), 0, 5, rate=RATE, max_channels=1)
    with wave.open(str(file)) as sound:
        exported = np.frombuffer(sound.readframes(sound.getnframes()), "<i2").astype(np.float32)
    lags = scipy.signal.correlation_lags(len(original), len(exported))
    advance_s = lags[scipy.signal.correlate(original, exported).argmax()] / RATE - meta["pts_s"][0]
    assert outcome["audio_moved_ms"] == pytest.approx(-1000 * advance_s, abs=1)
    return advance_s


def test_real_speech_whose_sync_was_never_measured_ends_within_one_frame(tmp_path, draft):
    # The recording has an offset of its own, which is too small for viewers to notice, but more than half a frame.
    own_s = measure_advance_s(tmp_path / "exact", draft, FLASHHEAD, 0.0)
    assert 0.5 / 25 < own_s < 0.08
    assert measure_advance_s(tmp_path / "as it is", draft, "folder", 0.0) == pytest.approx(0, abs=0.001)
    for late_s in (0.2, -0.2):
        advance_s = measure_advance_s(tmp_path / str(late_s), draft, "folder", late_s)
        assert advance_s == pytest.approx(own_s + late_s, abs=1 / 25)


def test_a_delay_that_the_plan_has_found_moves_the_audio(tmp_path):
    dataset, flash_s = built_for_takes(tmp_path, FLASHHEAD, 3)
    plan = prepare(dataset, tmp_path / "out", FLASHHEAD, ExportOptions())
    ((_, (clip,)),) = plan.blocks_left()
    extractor = ClipExtractor(
        str(dataset), str(plan.out), plan.target, plan.record.lengths, StorageConfig(), plan.shapes
    )
    extractor.extract(replace(clip, audio_delay_ms=-70))
    with wave.open(str(extractor.output_path("sound", clip))) as sound:
        samples = np.frombuffer(sound.readframes(sound.getnframes()), "<i2").astype(float)
    assert videos.first_click_s(samples[None], RATE) == pytest.approx(flash_s - 0.07, abs=0.002)
