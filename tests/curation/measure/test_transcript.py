"""The measure ``transcript`` around a listener that knows words by their pitch, so that every word and time is known."""

from dataclasses import replace

import numpy as np
import pytest

from faceloom.curation.audio.speech import SpeechFinder
from faceloom.curation.audio.transcriber import LazyTranscriber, TranscriptionTools
from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.curation.audio.whisper import WhisperResult
from faceloom.curation.config import with_measures
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure import sound
from faceloom.curation.measure.stored_window import StoredWindow, iter_stored_samples
from faceloom.curation.measure.transcript import Transcription
from faceloom.errors import UserError
from faceloom.exports.prompts.words import build_prompt
from faceloom.shards.format.writer import write_layer
from faceloom.shards.schema import encode_field
from tests import fetched, videos
from tests.curation.datasets import blank_sample, record_of
from tests.curation.measure.tone_words import RATE, SPANS, ByPitch, Listener, Loudness, sentences, talk
from tests.lean import lean, load_lean


def text(numbers):
    return " ".join(f"w{n}" for n in numbers)


def test_long_speech_is_cut_in_pauses_and_words_leave_these_free():
    spans, listener = sentences(40), Listener()
    said = LazyTranscriber.from_audio(talk(spans, 74), 100.0, TranscriptionTools(Loudness(), listener)).transcribe(
        100, 174
    )
    assert (said.text, said.language, said.missed) == (text(range(120)), "de", ())
    np.testing.assert_allclose([word[1:] for word in said.words], np.array(spans) + 100, atol=0.04)
    assert len(listener.calls) <= 5
    assert 5 < min(listener.calls) <= max(listener.calls) < 30


def test_speech_without_any_pause_is_cut_too():
    listener = Listener()
    LazyTranscriber.from_audio(
        talk([(n / 2, n / 2 + 0.5) for n in range(130)], 65), 0.0, TranscriptionTools(Loudness(), listener)
    ).transcribe(0, 65)
    assert max(listener.calls) < 30
    assert sum(listener.calls) == pytest.approx(65, abs=0.01)


def test_only_what_is_asked_for_is_transcribed_and_only_once():
    audio, listener = talk(sentences(40), 74), Listener()
    lazy, whole = (
        LazyTranscriber.from_audio(audio, 0.0, TranscriptionTools(Loudness(), each)) for each in (listener, Listener())
    )
    assert (len(lazy.speech_runs), listener.calls) == (40, [])
    whole.transcribe(0, 74)
    assert lazy.transcribe(68, 72) == lazy.transcribe(68, 72) == whole.transcribe(68, 72)
    assert len(listener.calls) == 1


def test_a_skipped_sentence_is_heard_again_and_a_lost_one_is_marked():
    tools = TranscriptionTools(Loudness(), Listener(skips=(3, 4, 5), deaf=(9, 10, 11)))
    said = LazyTranscriber.from_audio(talk(sentences(5), 10), 0.0, tools).transcribe(0, 10)
    assert said.text == text([*range(9), 12, 13, 14])
    np.testing.assert_allclose(said.missed, [(5.9, 7.1)], atol=0.03)
    stored = Transcript.from_json("de", said.to_json())
    assert (stored.between(0, 5.8).complete, stored.between(4, 8).complete) == (True, False)


@pytest.mark.parametrize(
    ("heard", "spans", "ending"),
    [
        (WhisperResult("hi", no_speech=True), sentences(5), ""),
        (WhisperResult("hi", (TimedWord(" a", 0.5, 9.0),), (0.99,)), [(0.5, 9.0)], ""),
        (WhisperResult("hi", (TimedWord(" a", 1.0, 1.5),), (0.49,)), [(1.0, 1.5)], ""),
        (WhisperResult("hi", (TimedWord(" a", 6.0, 6.5),), (0.99,)), [(3.0, 3.6), (6.0, 6.5)], ""),
        (WhisperResult("hi", (TimedWord(" a", 6.0, 6.5),), (0.99,)), [(6.0, 6.5)], ". No one speaks."),
        (WhisperResult("hi", (TimedWord(" a", 1.0, 1.5),), (0.99,)), [(1.0, 1.5)], '. The person says in Hindi: "a"'),
    ],
    ids=["taken for noise", "one word for all", "a guess", "a word is left out", "silent", "understood"],
)
def test_speech_that_is_heard_but_not_understood_is_neither_quoted_nor_denied(heard, spans, ending):
    def whisper(audio, language):
        zero_s = spans[0][0] - 0.3  # where the piece begins
        return replace(heard, words=tuple(TimedWord(text, a - zero_s, b - zero_s) for text, a, b in heard.words))

    said = LazyTranscriber.from_audio(talk(spans, 10), 0.0, TranscriptionTools(Loudness(), whisper)).transcribe(0, 10)
    stored = Transcript.from_json(said.language, said.to_json())
    assert build_prompt("ltx2", "A man", stored.between(0, 5)) == f"A man{ending}"


def test_speech_that_is_heard_again_keeps_the_chosen_script():
    listener, asked = Listener(skips=(3, 4, 5)), []

    def whisper(audio, language):
        asked.append(language)
        return listener(audio, "zh")

    assert (
        LazyTranscriber.from_audio(talk(sentences(3), 6), 0.0, TranscriptionTools(Loudness(), whisper, "zh-Hans"))
        .transcribe(0, 6)
        .language
        == "zh"
    )
    assert asked == ["zh-Hans"] * 2


@pytest.mark.parametrize("level", [0, 0.1])
def test_whisper_is_not_asked_where_silero_hears_no_speech(level):
    listener = Listener()
    audio = np.random.default_rng(0).normal(0, level, 5 * RATE).astype(np.float32)
    said = LazyTranscriber.from_audio(
        audio, 0.0, TranscriptionTools(SpeechFinder(fetched.model("silero_vad")), listener)
    ).transcribe(0, 5)
    assert (said, listener.calls) == (Transcript(span_s=(0, 5)), [])


def test_words_are_on_the_clock_of_the_source_in_curation_and_later(man, tmp_path, monkeypatch):
    moved_ms = 300
    monkeypatch.setattr(sound, "_read_offset", lambda *_: {"sync_offset_ms": moved_ms})
    path = videos.write(tmp_path / "man.mp4", [*man, *man[::-1]], rate=30, sound=talk(SPANS, 8, 48_000)[None])
    settings = ["sound.fix_sync=true", "window.longer_s=5.5", "sample_video.preset=ultrafast"]
    config = with_measures(load_lean("demo", settings), [ByPitch])
    clip = Clip("test", "man", str(path), t0_s=1.5)
    ((decision, draft),) = FaceWork(config).decide(clip)
    assert draft.meta["audio_moved_ms"] == moved_ms

    def heard(start_s, end_s):
        return text(n for n, span in enumerate(SPANS) if start_s <= np.mean(span) + moved_ms / 1000 < end_s)

    start_s, longer_s = draft.meta["pts_s"][0], draft.meta["longer"]["pts_s"]
    assert decision.texts["transcript_text"] == heard(start_s, start_s + 49 / draft.meta["fps"])
    assert (decision.texts["transcript_language"], decision.statistics["transcript_confidence"]) == (
        "de",
        pytest.approx(0.9),
    )
    stored = Transcript.from_json("de", decision.texts["transcript_words"])
    longer = stored.between(*(np.array(longer_s) - moved_ms / 1000))
    assert (longer.text, longer.complete) == (heard(*longer_s), True)

    blank = blank_sample(clip) | dict.fromkeys(("face.jpg", "reference.jpg"), b"\xff\xd8\xff")
    blank["meta.json"] |= draft.meta
    fields = {name: encode_field(name, value) for name, value in blank.items()} | draft.fields
    shard = write_layer(tmp_path, 0, "base", [(clip.clip_id, fields)])
    ((_, (sample,)),) = iter_stored_samples(tmp_path, record_of(1, 1, shards=(shard,)), [0])
    later = ByPitch().using(ByPitch().load("cpu"))(StoredWindow(tmp_path, sample))
    for said in (stored, Transcript.from_json("de", later["words"])):
        inner = said.words[1:-1]  # the edge of a sample may cut the others
        assert len(inner) >= 4
        np.testing.assert_allclose([w[1:] for w in inner], [SPANS[int(w.text[2:])] for w in inner], atol=0.05)


def test_a_wrong_model_or_language_is_refused_before_any_work(tmp_path):
    def refusal(**settings):
        with pytest.raises(UserError) as raised:
            with_measures(lean(), [Transcription(model=str(tmp_path), **settings)])
        return str(raised.value)

    assert "has no config.json" in refusal()
    for name in ("config", "generation_config", "preprocessor_config", "tokenizer"):
        (tmp_path / f"{name}.json").write_text('{"model_type": "bert", "lang_to_id": {"<|pt|>": 5}}')
    assert "has no *.safetensors" in refusal()
    (tmp_path / "model.safetensors").write_text("cut off")
    assert "of the type bert" in refusal()
    (tmp_path / "config.json").write_text('{"model_type": "whisper"}')
    assert "does not support 'Portuguese'; choose one of: pt" in refusal(language="Portuguese")
    assert "model.safetensors is damaged" in refusal()
