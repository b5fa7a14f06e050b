"""An export with audio from a dataset that was not made for one: what it leaves out, and what it says that it lacks."""

from collections import Counter
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

from faceloom.builder.request import BuildRequest
from faceloom.config import values
from faceloom.curation.measure.stored_window import StoredWindow, add_speaker_statistics, iter_stored_samples
from faceloom.curation.measure.transcript import Transcription
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.display import _format_reason_lines, outcome_lines
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import read_outcomes, write_fragment
from faceloom.exports.plan import prepare
from faceloom.shards.dataset import DatasetRecord, ledger_path
from tests.curation.ledgers import decided, write_whole_dataset

GOOD = {"speech_share": 0.9, "still_lips_share": 0.0, "sync_gain": 0.5, "sync_offset_ms": 40.0}
CHANGES = [{}, {"speech_share": 0.1}, {"still_lips_share": 0.5}, {"sync_gain": 0.05}, {"sync_offset_ms": -400.0}]


def built(tmp_path, *overrides):
    """A dataset with the settings of a plain build, and a sample for each of ``CHANGES``."""
    request = BuildRequest(tmp_path, tmp_path, overrides=overrides)
    config = values(request.recipe.make_config())
    write_whole_dataset(request.dataset, [[decided(n, **GOOD | change) for n, change in enumerate(CHANGES)]])
    known = {name: config[name] for name in ("sound", "measures") if name in config}
    DatasetRecord.load(request.dataset).model_copy(update={"config": known}).save(request.dataset)
    return request.dataset


def exported(dataset, target, prompts=()):
    """Why each clip is left out, and what is printed if the first ones get these ``prompts``."""
    plan = prepare(dataset, dataset.parent / target, target, ExportOptions(caption="a person"))
    ((_, clips),) = plan.blocks_left()
    clips[: len(prompts)] = [replace(clip, caption=text) for clip, text in zip(clips, prompts, strict=False)]
    write_fragment(
        plan.out,
        0,
        [Extraction(clip, exclusion_reason=clip.exclusion_reason, size=(640, 640)) for clip in clips],
        with_sizes=True,
    )
    return [clip.exclusion_reason for clip in clips], "\n".join(outcome_lines(plan, read_outcomes(plan.out, 1)))


def test_a_plain_build_measures_and_only_an_export_with_audio_judges(tmp_path):
    dataset = built(tmp_path, "sound.fix_sync=false")
    reasons, told = exported(dataset, "ltx2", ['a person. The person says: "Hi"'])
    assert reasons[0] is None
    assert all(word in reason for word, reason in zip(("little", "still", "match", "sync"), reasons[1:], strict=True))
    assert "not checked" not in told
    assert "no transcript" not in told
    reasons, told = exported(dataset, "musubi")
    assert reasons == [None] * 5
    assert "no transcript" not in told


@pytest.mark.parametrize(
    ("trainer", "setting", "delays_ms"),
    [
        ("videox-fun:flashhead", "sound.fix_sync=true", [40, 40, 40, 40, -400]),
        ("videox-fun:flashhead", "sound.fix_sync=false", [0] * 5),
        ("folder", "sound.fix_sync=true", [0] * 5),
    ],
)
def test_a_plain_build_is_corrected_to_the_frame_for_a_model_that_needs_it(tmp_path, trainer, setting, delays_ms):
    ((_, clips),) = prepare(
        built(tmp_path, setting), tmp_path / "out", trainer, ExportOptions(caption="a person")
    ).blocks_left()
    assert [clip.audio_delay_ms for clip in clips] == delays_ms


def test_audio_that_was_shifted_is_in_sync(tmp_path):
    reasons, told = exported(built(tmp_path), "ltx2")
    assert [reason is None for reason in reasons] == [True, False, False, False, True]
    assert "not checked" not in told


@pytest.mark.parametrize(
    ("setting", "unchecked"),
    [
        ("sound.measure=false", "sync;"),
        ("sound.min_speech_share=0.05 sound.fix_sync=false", "sync;"),
        ("character.each=false", "overlapping speech;"),
    ],
)
def test_other_datasets_keep_their_clips_and_are_told_what_they_lack(tmp_path, setting, unchecked):
    dataset = built(tmp_path, *setting.split())
    reasons, told = exported(dataset, "ltx2", ["a person. No one speaks."])
    assert reasons == [None] * 5
    assert f"not checked for {unchecked}" in told
    assert f"no transcript in 4 of 5 prompts; run `faceloom measure {dataset} --measure transcript`" in told


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ({}, "--set measures.transcript.model=openai/whisper-large-v3-turbo, and set measures.transcript.language"),
        ({"model": "openai/whisper-large-v3-turbo", "language": "zh-Hant"}, "fine-tuned for the language"),
    ],
)
def test_prompts_without_words_are_counted_and_a_better_model_is_named(tmp_path, settings, advice):
    dataset = built(tmp_path, "sound.measure=false")
    record = DatasetRecord.load(dataset)
    record.model_copy(update={"config": record.config | {"measures": {"transcript": settings}}}).save(dataset)
    _, told = exported(dataset, "ltx2", ['a person. The person says in Chinese: "你好"'])
    assert "no transcript in 4 of 5 prompts; the speech was not recognised" in told
    assert advice in told
    assert ("traditional characters for 1 prompt;" in told) == (not settings)


def test_the_reasons_add_up_and_numbers_do_not_split_them():
    lines = list(_format_reason_lines(Counter({"lasts 2.7 s": 2, "lasts 3 s": 1} | dict.fromkeys("abcdefghijk", 2))))
    assert (lines[0], lines[-1]) == ("3 × lasts 2.7 s (or similar)", "4 for 2 other reasons")


def test_a_later_transcript_skips_the_samples_with_another_voice(tmp_path, monkeypatch):
    dataset = built(tmp_path)
    ledger = pq.read_table(ledger_path(dataset, 0)).append_column("speaker_listening_s", [[0.4, 3.0, 0.0, None, 0.0]])
    pq.write_table(ledger.append_column("speaker_overlap_s", [[0.0, 0.0, 2.0, None, 0.0]]), ledger_path(dataset, 0))
    heard = []
    monkeypatch.setattr(StoredWindow, "audio", lambda window: heard.append(window._sample.clip_id))
    ((_, samples),) = iter_stored_samples(dataset, DatasetRecord.load(dataset), [0])
    for sample in add_speaker_statistics(dataset, 0, samples):
        Transcription()(StoredWindow(dataset, sample))
    assert heard == [samples[number].clip_id for number in (0, 3, 4)]
