"""Whisper's search and word times: on a tiny random model against transformers, and on the real ``whisper-tiny``."""

import inspect
import json
import os
import shutil
from contextlib import ExitStack
from ctypes.util import find_library
from itertools import combinations_with_replacement, product
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from huggingface_hub import constants
from transformers import WhisperForConditionalGeneration

from bench.audio import transcripts as bench
from faceloom.builder.changes import recover_recipe
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.audio.transcriber import LazyTranscriber
from faceloom.curation.audio.whisper import Whisper, _WhisperDecoder, align_tokens, count_looping_tokens
from faceloom.curation.measure.transcript import Transcription
from faceloom.errors import UserError
from faceloom.weights import hub
from tests.curation.audio.tiny_whisper import HEADS, SPECIAL, random_whisper


@pytest.fixture(autouse=True)
def _threads():
    before = torch.get_num_threads()
    yield
    torch.set_num_threads(before)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return random_whisper(tmp_path_factory.mktemp("whisper"))


def test_tokens_and_attention_are_those_of_transformers(folder):
    whisper, features, given = Whisper(folder, "cpu"), torch.randn(1, 80, 3000), [258, 260, 263]
    with torch.inference_mode(), ExitStack() as hooks:
        decoding = _WhisperDecoder(whisper._model, features, HEADS, hooks)
        decoding.next([257])
        tokens, scores = whisper._search(decoding, given, 0.0)
        attention = decoding.attention(len(scores), 1500)
        plain = WhisperForConditionalGeneration.from_pretrained(folder, attn_implementation="eager")
        found = plain(features, decoder_input_ids=torch.tensor([[257, *given, *tokens]]), output_attentions=True)
    assert tokens
    assert tokens == found.logits[0, 3:-1, :257].argmax(-1).tolist()
    expected = [found.cross_attentions[layer][0, head, 3:] for layer, head in HEADS]
    np.testing.assert_allclose(attention, np.stack(expected), rtol=1e-3, atol=1e-7)


def fed(whisper, language):
    """The tokens that the decoder is given for half a second of noise, and what is heard."""
    tokens = []
    with whisper._model.model.decoder.embed_tokens.register_forward_hook(
        lambda _, x, y: tokens.extend(x[0][0].tolist())
    ):
        return tokens, whisper(bench.noise(8000), language)


@pytest.mark.parametrize(("language", "letter"), [("zh-Hans", "话"), ("zh-Hant", "話")])
def test_a_sentence_in_the_chosen_script_comes_before_chinese(folder, language, letter):
    tools = Transcription(model=str(folder), language=language).load("cpu")
    tokens, heard = fed(tools.whisper, tools.language)
    start = tokens.index(257)
    assert (tokens[0], tokens[start : start + 4], heard.language) == (261, [257, 259, 260, 263], "zh")
    assert letter in tools.whisper._tokenizer.decode(tokens[1:start])
    assert fed(tools.whisper, "zh")[0][0] == 257


def test_that_sentence_is_never_taken_for_speech(folder, monkeypatch):
    whisper = Whisper(folder, "cpu")
    search = whisper._search
    for text, words in (("以下是普通话的句子", 0), ("欢迎", 2)):
        tokens = whisper._tokenizer.encode(text).ids
        found = tokens, [0.0] * (len(tokens) + 1)
        monkeypatch.setattr(whisper, "_search", lambda *given, found=found: search(*given) and found)
        assert len(whisper(bench.noise(8000), "zh-Hans").words) == words


def without_the_table(folder):
    (folder / "generation_config.json").write_text(json.dumps({"alignment_heads": HEADS}))


def without_settings_for_generating(folder):
    (folder / "generation_config.json").unlink()


def with_vocabulary_and_merges(folder):
    vocabulary = json.loads((folder / "tokenizer.json").read_bytes())["model"]["vocab"] | {"<|endoftext|>": 256}
    added = {f"<|{name}|>": token for token, name in enumerate(SPECIAL[1:], 257)}
    (folder / "vocab.json").write_text(json.dumps(vocabulary))
    (folder / "added_tokens.json").write_text(json.dumps(added))
    (folder / "merges.txt").write_text("#version: 0.2\n")
    (folder / "tokenizer.json").unlink()
    without_the_table(folder)


def with_one_file_for_the_processor(folder):
    features = json.loads((folder / "preprocessor_config.json").read_bytes())
    (folder / "processor_config.json").write_text(json.dumps({"feature_extractor": features}))
    (folder / "preprocessor_config.json").unlink()


@pytest.mark.parametrize(
    "save",
    [without_the_table, without_settings_for_generating, with_vocabulary_and_merges, with_one_file_for_the_processor],
)
def test_a_fine_tuned_model_hears_the_same_however_it_was_saved(folder, tmp_path, save):
    save(shutil.copytree(folder, tmp_path / "tuned"))
    measure = Transcription(model=str(tmp_path / "tuned"), language="zh")
    tuned, usual = measure.load("cpu").whisper, Whisper(folder, "cpu")
    assert fed(tuned, None) == fed(usual, None)
    assert tuned._tokenizer.decode(usual._tokenizer.encode(" 你好, sir").ids) == " 你好, sir"
    assert len(measure.weight_hashes()) >= 5


def test_a_model_for_english_alone_is_known_by_the_size_of_its_vocabulary(folder, tmp_path):
    tuned = shutil.copytree(folder, tmp_path / "tuned")
    without_the_table(tuned)
    (tuned / "config.json").write_text('{"model_type": "whisper", "vocab_size": 51864}')
    with pytest.raises(UserError, match=r"choose one of: en$"):
        Transcription(model=str(tuned), language="zh").fetch()


def test_weights_in_another_precision_do_not_count_as_parameters(folder, tmp_path):
    both = shutil.copytree(folder, tmp_path / "both")
    shutil.copy(both / "model.safetensors", both / "model.fp32-00001-of-00001.safetensors")
    loaded = WhisperForConditionalGeneration.from_pretrained(both).num_parameters()
    assert Transcription(model=str(both))._count_parameters() == loaded


def test_the_decoder_keeps_its_context_when_transformers_renames_the_cache(folder):
    whisper = Whisper(folder, "cpu")
    expected, decoder = fed(whisper, "en"), whisper._model.model.decoder
    real = decoder.forward
    name = "cache" if "cache" in inspect.signature(real).parameters else "past_key_values"

    def forward(input_ids, encoder_hidden_states, cache=None, use_cache=None, **ignored):
        found = real(input_ids, encoder_hidden_states=encoder_hidden_states, use_cache=use_cache, **{name: cache})
        return SimpleNamespace(last_hidden_state=found.last_hidden_state, cache=found[name])

    decoder.forward = forward
    assert fed(whisper, "en") == expected


def test_words_that_the_model_only_guesses_are_dropped(folder):
    assert Whisper(folder, "cpu")(bench.noise(8000)).words == ()


@pytest.mark.parametrize(
    ("language", "words"),
    [
        ("en", [" ¿Qué", " it's", ' "3.5",', " - well?"]),
        ("zh", ["我", "用", "iPhone。", "好", "吗?"]),
        ("fr", [" Demain ?", " « Oui ! »", " Et", " vous ?"]),
        ("de", [" 5 €", " oder", " € 6", " »sind«", " .5", " 50 %."]),
    ],
)
def test_tokens_become_words_with_their_punctuation(folder, language, words):
    whisper = Whisper(folder, "cpu")
    assert [text for text, *_ in whisper._words(whisper._tokenizer.encode("".join(words)).ids, language)] == words


def test_new_and_continued_builds_keep_signs_with_the_word_before(folder):
    recipe = BuildRecipe(overrides=[f"measures.transcript.model={folder}"])
    stored = {"transcript": {"model": str(folder), "language": None}}
    begun = recipe.make_config(stored_settings={"measures": stored})
    assert begun.measures == stored
    for config in (recipe.make_config(), begun, recover_recipe(folder, begun).make_config()):
        whisper = Transcription(**config.measures["transcript"]).load("cpu").whisper
        assert whisper._words(whisper._tokenizer.encode(" Et vous ?").ids, "fr")[-1][0] == " vous ?"


def test_a_loop_is_cut_to_one_round_but_people_may_repeat_themselves():
    assert count_looping_tokens([9, *[1, 2, 3] * 8]) == 21
    assert count_looping_tokens([9, *list(range(10)) * 3]) == 20
    assert count_looping_tokens([9, *[1, 2] * 6]) == count_looping_tokens(list(range(20)) * 2) == 0


def test_the_alignment_is_the_best_of_all_paths():
    from scipy.ndimage import median_filter

    for seed in range(5):
        attention = np.random.default_rng(seed).random((2, 4, 14))
        standard = (attention - attention.mean(1, keepdims=True)) / attention.std(1, keepdims=True)
        gain = median_filter(standard, (1, 1, 7), mode="nearest").sum(0)

        def total(starts, gain=gain):
            """Each token ends before the step at which the next begins, or shares that step."""
            bounds = [0, *starts, 14]
            return max(
                sum(gain[row, bounds[row] : bounds[row + 1] + more].sum() for row, more in enumerate([*shared, 0]))
                for shared in product((0, 1), repeat=3)
                if all(more or bounds[row] < bounds[row + 1] for row, more in enumerate(shared))
            )

        best = max(map(total, combinations_with_replacement(range(14), 3)))
        assert total(align_tokens(attention)[1:]) == pytest.approx(best)


@pytest.mark.slow
@pytest.mark.skipif(not find_library("espeak-ng"), reason="speech is synthesised with: apt install espeak-ng")
def test_the_real_model_is_as_good_as_plain_whisper_and_invents_nothing(monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_CACHE", os.environ["USERS_HF_HUB_CACHE"] or constants.default_cache_path)
    real = hub.cached("openai/whisper-tiny")
    assert real, "get the weights with: faceloom models fetch whisper-tiny"
    tools, spoken = Transcription(model=str(real)).load("cpu"), bench.recordings()
    found = [LazyTranscriber.from_audio(each.audio, 0.0, tools).transcribe(0, 60) for each in spoken]
    pairs, plain = list(zip(spoken, found, strict=True)), bench.plain_whisper(real)
    more = sum(bench.errors(s.said.text, f.text) - bench.errors(s.said.text, plain(s.audio)) for s, f in pairs)
    assert more / sum(len(each.said.words) for each in spoken) <= 0.02
    assert {said.language for said in found} == {"en"}
    assert np.percentile(np.abs([s for a, b in pairs for s in bench.start_errors_s(a.said.words, b.words)]), 90) < 0.25
    assert not any(w.start_s < at < w.end_s for true, said in pairs for at in true.pauses_s for w in said.words)
    assert LazyTranscriber.from_audio(spoken[2].audio, 0.0, tools).transcribe(0, 60) == found[2]
    for audio in (np.zeros(160_000, np.float32), bench.noise(160_000), bench.music(160_000)):
        assert LazyTranscriber.from_audio(audio, 0.0, tools).transcribe(0, 10).words == ()
