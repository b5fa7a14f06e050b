"""Whisper on up to 30 s of speech: the language, the most likely words, and when each is spoken.

The search is done here, not by transformers' ``generate``. That one gives times only with its slow attention, keeps the
attention of all heads, and lets a loop run to the last token.
"""

import inspect
import math
import re
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from faceloom.curation._audio import whisper_folder
from faceloom.curation._audio.said import TimedWord
from faceloom.curation._audio.speech import SOUND_RATE
from faceloom.errors import UserError
from faceloom.host.device import repeatable_inference, torch_device

MODEL_KEY = "measures.transcript.model"
CHINESE_SCRIPT_PROMPTS = {"zh-Hans": "以下是普通话的句子。", "zh-Hant": "以下是普通話的句子。"}
"""Whisper has one code for both scripts of Chinese. It goes on in the script of the text that seems to come before."""

_STEP_S = 0.02  # of the encoder's output
_TOKENS_PER_S = 25  # more than any language needs; Indian scripts take several tokens per letter
_LEAST_LOG_PROBABILITY, _NO_SPEECH = -1.0, 0.6  # Whisper's own thresholds
_LOOP_TOKENS = 24
_LOOP_TIMES = 3
_SMOOTHED = 7  # steps
_CLOSING = re.compile(r"\s*[?!:;.,…%‰°»›”)\]؟،।]")
_CURRENCY = re.compile(r"\s*[$£¥\u20a0-\u20bf]")
_WITHOUT_SPACES = frozenset({"zh", "yue", "ja", "th", "lo", "my", "km", "bo"})


@dataclass(frozen=True)
class WhisperResult:
    """The words of a piece of audio, on its own clock, and the probability that Whisper gives each.

    There are none if Whisper is not sure enough. ``no_speech`` says that it takes the audio for something else than speech.
    """

    language: str
    words: tuple[TimedWord, ...] = ()
    probabilities: tuple[float, ...] = ()
    no_speech: bool = False


class Whisper:
    """The model in ``folder``. Raises :class:`UserError` if that is no whole Whisper model."""

    def __init__(self, folder: Path, device: str, *, keep_signs: bool = True) -> None:
        import torch
        from transformers import WhisperFeatureExtractor, WhisperForConditionalGeneration

        torch.set_num_threads(1)  # workers run in parallel, and the last bits of the output may depend on it
        self._device = torch_device("cuda" if device == "cuda" else "cpu", "the device of the measure transcript")
        model, report = WhisperForConditionalGeneration.from_pretrained(
            folder,
            dtype=torch.float32,
            local_files_only=True,
            use_safetensors=True,
            use_kernels=False,  # newer versions would fetch them from the hub, which a worker may not reach
            output_loading_info=True,
        )
        if absent := sorted(report["missing_keys"]):
            raise UserError(f"{MODEL_KEY}: {folder} lacks {absent[0]}; give a whole Whisper model")
        self._model: Any = torch.nn.Module.to(model, self._device)
        self._features = WhisperFeatureExtractor.from_pretrained(folder, local_files_only=True)
        self._tokenizer = whisper_folder.load_tokenizer(folder)
        self._languages = whisper_folder.read_language_tokens(folder)
        settings = whisper_folder.read_generation_config(folder)
        self._keep_signs = keep_signs
        self._end = self._token("endoftext")
        self._suppressed = [token for token in settings.get("suppress_tokens") or () if token < self._end]
        layers = model.config.decoder_layers
        heads = model.config.decoder_attention_heads
        upper_half = [(layer, head) for layer in range(layers // 2, layers) for head in range(heads)]
        # A distilled model may still list the heads of its teacher.
        listed = [(layer, head) for layer, head in settings.get("alignment_heads") or ()]
        self._heads = listed if listed and all(layer < layers for layer, _ in listed) else upper_half

    def __call__(self, audio: np.ndarray, language: str | None = None) -> WhisperResult:
        """What is said in ``audio``, float32 ``[N]`` at 16 kHz. Without ``language``, that is detected.

        ``language`` is Whisper's code, or one of :data:`CHINESE_SCRIPT_PROMPTS`.
        """
        before: list[int] = []
        if primer := CHINESE_SCRIPT_PROMPTS.get(language or ""):
            before = [self._token("startofprev"), *self._tokenizer.encode(f" {primer}", add_special_tokens=False).ids]
            language = "zh"
        seconds = len(audio) / SOUND_RATE
        features = self._features(audio, sampling_rate=SOUND_RATE, return_tensors="pt").input_features
        with repeatable_inference(), ExitStack() as hooks:
            decoding = _WhisperDecoder(self._model, features.to(self._device), self._heads, hooks)
            first = decoding.next([*before, self._token("startoftranscript")])
            no_speech = math.exp(_log_softmax(first)[self._token("notimestamps") - 1]) > _NO_SPEECH
            task = []
            if self._languages:
                language = language or max(self._languages, key=lambda code: first[self._languages[code]])
                task = [self._languages[language], self._token("transcribe")]
            language = language or "en"
            tokens, scores = self._search(decoding, [*task, self._token("notimestamps")], seconds)
            echoed = primer and primer[:-1] in self._tokenizer.decode(tokens)  # in place of what it cannot make out
            if not tokens or echoed or np.mean(scores) < _LEAST_LOG_PROBABILITY:
                return WhisperResult(language, no_speech=no_speech)
            attention = decoding.attention(len(scores), max(1, int(seconds / _STEP_S)))
        starts_s = align_tokens(attention) * _STEP_S
        words = []
        probabilities = []
        for text, start, spoken in self._words(tokens, language):
            words.append(TimedWord(text, float(starts_s[start]), float(starts_s[spoken])))
            probabilities.append(math.exp(np.mean(scores[start:spoken])))
        return WhisperResult(language, tuple(words), tuple(probabilities))

    def _token(self, name: str) -> int:
        if (token := self._tokenizer.token_to_id(f"<|{name}|>")) is None:
            raise UserError(f"{MODEL_KEY}: its tokenizer lacks <|{name}|>; give a whole Whisper model")
        return int(token)

    def _search(self, decoding: "_WhisperDecoder", given: list[int], seconds: float) -> tuple[list[int], list[float]]:
        """The most likely token at each step, and the log-probabilities of these and of the one that follows them."""
        room = self._model.config.max_target_positions - decoding.length - len(given) - 1
        most = min(room, round(_TOKENS_PER_S * (seconds + 1)))
        tokens: list[int] = []
        scores: list[float] = []
        while True:
            logits = decoding.next(tokens[-1:] or given)[: self._end + 1]
            logits[self._suppressed] = -np.inf
            best = int(logits.argmax())
            scores.append(float(_log_softmax(logits)[best]))
            if best == self._end or len(tokens) == most:
                return tokens, scores
            tokens.append(best)
            if repeats := count_looping_tokens(tokens):
                return tokens[:-repeats], scores[: len(tokens) - repeats + 1]

    def _words(self, tokens: Sequence[int], language: str) -> list[tuple[str, int, int]]:
        """Each word with its punctuation, its first token, and the token after its last letter."""
        words: list[tuple[str, int, int]] = []
        text = ""
        start = 0
        spoken = 0
        done = 0
        for stop in range(1, len(tokens) + 1):
            piece = self._tokenizer.decode(tokens[done:stop])
            if piece.endswith("\ufffd") and stop < len(tokens):  # the first bytes of a character
                continue
            piece = piece.replace("\ufffd", "")
            letters = any(map(str.isalnum, piece))
            apart = language in _WITHOUT_SPACES and letters and not (text[-1:] + piece[:1]).isascii()
            if (piece[:1].isspace() or apart) and self._add_word(words, text, start, spoken):
                text = ""
                start = done
            text = text + piece
            done = stop
            spoken = stop if letters else spoken
        self._add_word(words, text, start, spoken)
        return words

    def _add_word(self, words: list[tuple[str, int, int]], text: str, start: int, spoken: int) -> bool:
        """Add a word, or a sign that belongs to the last one. Returns False for what must wait for the next word."""
        if spoken > start:
            words.append((text, start, spoken))
            return True
        if self._keep_signs and words:
            last, first, stop = words[-1]
            if _CLOSING.match(text) or (last[-1].isdigit() and _CURRENCY.match(text)):
                words[-1] = last + text, first, stop
                return True
        return False


class _WhisperDecoder:
    """The decoder at work on one piece of audio. It records what the ``heads`` (layer, head) need for their attention."""

    def __init__(self, model: Any, features: Any, heads: Sequence[tuple[int, int]], hooks: ExitStack) -> None:
        self._model = model
        self._heads = heads
        self._cache = None
        self.length = 0
        # transformers has renamed this argument, and its decoder ignores those that it does not know.
        renamed = "cache" in inspect.signature(model.model.decoder.forward).parameters
        self._cache_name = "cache" if renamed else "past_key_values"
        self._encoded = model.model.encoder(features).last_hidden_state
        self._queries: dict[int, list[Any]] = {layer: [] for layer, _ in heads}
        self._keys: dict[int, list[Any]] = {layer: [] for layer, _ in heads}
        for layer in self._queries:
            attention = model.model.decoder.layers[layer].encoder_attn
            for module, seen in ((attention.q_proj, self._queries[layer]), (attention.k_proj, self._keys[layer])):
                hooks.enter_context(module.register_forward_hook(lambda _m, _x, y, seen=seen: seen.append(y[0])))

    def next(self, tokens: Sequence[int]) -> np.ndarray:
        """The logits of the token that follows all earlier ones and these."""
        import torch

        given = torch.tensor([tokens], device=self._encoded.device)
        found = self._model.model.decoder(
            input_ids=given, encoder_hidden_states=self._encoded, use_cache=True, **{self._cache_name: self._cache}
        )
        self._cache, self.length = getattr(found, self._cache_name), self.length + len(tokens)
        return np.asarray(self._model.proj_out(found.last_hidden_state[0, -1]).cpu().numpy())

    def attention(self, tokens: int, steps: int) -> np.ndarray:
        """Where each head listened while the first ``tokens`` of the text were chosen: ``[heads, tokens, steps]``."""
        import torch

        found = []
        width = self._model.config.d_model // self._model.config.decoder_attention_heads
        for layer, head in self._heads:
            own = slice(head * width, (head + 1) * width)
            queries = torch.stack([each[-1, own] for each in self._queries[layer][1 : tokens + 1]])  # 0: the language
            found.append((queries @ self._keys[layer][0][:steps, own].T / math.sqrt(width)).softmax(-1))
        return np.asarray(torch.stack(found).cpu().numpy())


def count_looping_tokens(tokens: Sequence[int]) -> int:
    """How many of the last ``tokens`` only repeat a phrase, if they do so more often than people do; else 0."""
    for length in range(1, len(tokens) // _LOOP_TIMES + 1):
        times = max(_LOOP_TIMES, math.ceil(_LOOP_TOKENS / length))
        if list(tokens[-length * times :]) == list(tokens[-length:]) * times:
            return length * (times - 1)
    return 0


def align_tokens(attention: np.ndarray) -> np.ndarray:
    """The step at which each token begins, int ``[tokens]``, from ``attention[heads, tokens, steps]``.

    This is the method of Whisper's authors: dynamic time warping through the standardised and smoothed attention.
    """
    gain = np.zeros(attention.shape[1:])
    for head in attention:
        padded = np.pad((head - head.mean(0)) / (head.std(0) + 1e-12), ((0, 0), (_SMOOTHED // 2,) * 2), mode="edge")
        gain += np.median(np.lib.stride_tricks.sliding_window_view(padded, _SMOOTHED, axis=1), axis=2)
    # A path comes into a token's row from above or diagonally, and then runs along it. ``entered`` says where, for each end.
    steps = np.arange(attention.shape[2])
    best = np.cumsum(gain[0])
    entered = []
    diagonal = []
    for row in gain[1:]:
        before = np.concatenate([[-np.inf], best[:-1]])
        run = np.cumsum(row)
        coming = np.maximum(best, before) - (run - row)
        peak = np.maximum.accumulate(coming)
        entered.append(np.maximum.accumulate(np.where(coming == peak, steps, 0)))
        diagonal.append(before > best)
        best = peak + run
    starts = np.zeros(len(gain), int)
    at = steps[-1]
    for token in range(len(gain) - 1, 0, -1):
        starts[token] = at = entered[token - 1][at]
        at -= diagonal[token - 1][at]
    return starts


def _log_softmax(logits: np.ndarray) -> np.ndarray:
    shifted = logits - logits.max()
    return np.asarray(shifted - np.log(np.exp(shifted).sum()))
