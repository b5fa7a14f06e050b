"""Run Whisper on up to 30 s of speech to get the language, the most likely words, and the time of each word.

Greedy decoding is implemented here rather than with ``generate`` of transformers. That method gives word times only
with its slow attention, keeps the attention of all heads, and lets a repetition loop run until the last token.

Word times come from the cross-attention of the model's alignment heads. A *step* is one position of the encoder's
output, 20 ms.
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

from faceloom.curation.audio import whisper_folder
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.transcript import TimedWord
from faceloom.errors import UserError
from faceloom.host.gpu.device import repeatable_inference, torch_device

MODEL_KEY = "measures.transcript.model"
"""The setting that selects the model. Error messages begin with it."""
CHINESE_SCRIPT_PROMPTS = {"zh-Hans": "以下是普通话的句子。", "zh-Hant": "以下是普通話的句子。"}
"""A prompt for each script of Chinese. Whisper has one language code for both, and continues in the script of the
preceding text.
"""

_STEP_S = 0.02
"""The time between two positions of the encoder's output."""
_MAX_TOKENS_PER_S = 25
"""The limit on decoded tokens, which is more than any language needs. Indian scripts take several tokens per letter."""
_MIN_LOG_PROBABILITY = -1.0
"""The mean log-probability of the tokens below which a transcript is discarded. This is Whisper's own threshold."""
_NO_SPEECH_THRESHOLD = 0.6
"""The probability of the no-speech token above which a discarded transcript counts as non-speech. This is Whisper's own
threshold.
"""
_MIN_LOOP_TOKENS = 24
"""How many tokens the repetitions of a phrase must fill to count as a loop."""
_MIN_LOOP_REPEATS = 3
"""How many times in a row a phrase must occur to count as a loop."""
_MEDIAN_FILTER_STEPS = 7
"""The width of the median filter that smooths the attention."""
_CLOSING_SIGN = re.compile(r"\s*[?!:;.,…%‰°»›”)\]؟،।]")
"""Matches punctuation and units that belong to the word before them, even after a space."""
_CURRENCY_SIGN = re.compile(r"\s*[$£¥\u20a0-\u20bf]")
_LANGUAGES_WITHOUT_SPACES = frozenset({"zh", "yue", "ja", "th", "lo", "my", "km", "bo"})


@dataclass(frozen=True)
class WhisperResult:
    """Whisper's transcript of one chunk of audio.

    Attributes:
        words: The words, with times from the beginning of the chunk. There are none if Whisper is not confident enough.
        probabilities: The probability of each word.
        no_speech: Whether there are no words and Whisper takes the audio for something other than speech.
    """

    language: str
    words: tuple[TimedWord, ...] = ()
    probabilities: tuple[float, ...] = ()
    no_speech: bool = False


class Whisper:
    """A Whisper model with its tokenizer. The constructor raises :class:`UserError` if any weights are missing.

    Args:
        folder: The model's folder, in the format of transformers.
        device: ``cuda`` for the GPU. Any other value selects the CPU.
    """

    def __init__(self, folder: Path, device: str) -> None:
        import torch
        from transformers import WhisperFeatureExtractor, WhisperForConditionalGeneration

        # Use one thread, because workers run in parallel, and the last bits of the output may depend on the thread count.
        torch.set_num_threads(1)
        self._device = torch_device("cuda" if device == "cuda" else "cpu", "the device of the measure transcript")
        model, loading_info = WhisperForConditionalGeneration.from_pretrained(
            folder,
            dtype=torch.float32,
            local_files_only=True,
            use_safetensors=True,
            use_kernels=False,  # newer versions would fetch them from the hub, which a worker may not reach
            output_loading_info=True,
        )
        if missing_keys := sorted(loading_info["missing_keys"]):
            raise UserError(f"{MODEL_KEY}: {folder} is missing {missing_keys[0]}; use a complete Whisper model")
        self._model: Any = torch.nn.Module.to(model, self._device)
        self._feature_extractor = WhisperFeatureExtractor.from_pretrained(folder, local_files_only=True)
        self._tokenizer = whisper_folder.load_tokenizer(folder)
        self._languages = whisper_folder.read_language_tokens(folder)
        settings = whisper_folder.read_generation_config(folder)
        self._end_token = self._get_special_token("endoftext")
        self._suppressed_tokens = [token for token in settings.get("suppress_tokens") or () if token < self._end_token]
        num_layers = model.config.decoder_layers
        num_heads = model.config.decoder_attention_heads
        upper_half_heads = [(layer, head) for layer in range(num_layers // 2, num_layers) for head in range(num_heads)]
        # Fall back on all heads in the upper half of the decoder if no valid alignment heads are listed. A distilled
        # model may still list the heads of its teacher.
        listed_heads = [(layer, head) for layer, head in settings.get("alignment_heads") or ()]
        self._alignment_heads = (
            listed_heads if listed_heads and all(layer < num_layers for layer, _ in listed_heads) else upper_half_heads
        )

    def __call__(self, audio: np.ndarray, language: str | None = None) -> WhisperResult:
        """Transcribe ``audio``, float32 ``[N]`` at 16 kHz.

        Args:
            language: Whisper's language code, a key of :data:`CHINESE_SCRIPT_PROMPTS`, or None to detect the language.
        """
        prompt_tokens: list[int] = []
        if script_prompt := CHINESE_SCRIPT_PROMPTS.get(language or ""):
            prompt_tokens = [
                self._get_special_token("startofprev"),
                *self._tokenizer.encode(f" {script_prompt}", add_special_tokens=False).ids,
            ]
            language = "zh"
        seconds = len(audio) / SOUND_RATE
        features = self._feature_extractor(audio, sampling_rate=SOUND_RATE, return_tensors="pt").input_features
        with repeatable_inference(), ExitStack() as hooks:
            decoder = _WhisperDecoder(self._model, features.to(self._device), self._alignment_heads, hooks)
            first_logits = decoder.next([*prompt_tokens, self._get_special_token("startoftranscript")])
            # The no-speech token comes directly before <|notimestamps|> in the vocabulary.
            no_speech = (
                math.exp(_log_softmax(first_logits)[self._get_special_token("notimestamps") - 1]) > _NO_SPEECH_THRESHOLD
            )

            # An English-only model has no ``_languages``, and takes neither a language token nor a task token.
            task_tokens = []
            if self._languages:
                language = language or max(self._languages, key=lambda code: first_logits[self._languages[code]])
                task_tokens = [self._languages[language], self._get_special_token("transcribe")]
            language = language or "en"
            tokens, log_probabilities = self._search(
                decoder, [*task_tokens, self._get_special_token("notimestamps")], seconds
            )
            # Whisper may repeat the prompt in place of speech that it cannot make out.
            has_echoed_prompt = script_prompt and script_prompt[:-1] in self._tokenizer.decode(tokens)
            if not tokens or has_echoed_prompt or np.mean(log_probabilities) < _MIN_LOG_PROBABILITY:
                return WhisperResult(language, no_speech=no_speech)
            attention = decoder.attention(len(log_probabilities), max(1, int(seconds / _STEP_S)))

        # The attention includes the token after the text, whose start is the end of the last word.
        starts_s = align_tokens(attention) * _STEP_S
        words = []
        probabilities = []
        for text, start, spoken_end in self._words(tokens, language):
            words.append(TimedWord(text, float(starts_s[start]), float(starts_s[spoken_end])))
            probabilities.append(math.exp(np.mean(log_probabilities[start:spoken_end])))
        return WhisperResult(language, tuple(words), tuple(probabilities))

    def _get_special_token(self, name: str) -> int:
        """Return the id of the special token ``<|name|>``. Raises :class:`UserError` if the tokenizer lacks it."""
        if (token := self._tokenizer.token_to_id(f"<|{name}|>")) is None:
            raise UserError(f"{MODEL_KEY}: its tokenizer is missing <|{name}|>; use a complete Whisper model")
        return int(token)

    def _search(
        self, decoder: "_WhisperDecoder", prefix_tokens: list[int], seconds: float
    ) -> tuple[list[int], list[float]]:
        """Decode the most likely token at each position, until the text ends, reaches the length limit or starts to loop.

        Args:
            prefix_tokens: The special tokens to feed to the decoder before the text.
            seconds: The duration of the audio, which limits the number of tokens.

        Returns:
            The text tokens, without the repetitions of a loop, and the log-probabilities of these and of the one token
            after them.
        """
        num_free_positions = self._model.config.max_target_positions - decoder.length - len(prefix_tokens) - 1
        max_tokens = min(num_free_positions, round(_MAX_TOKENS_PER_S * (seconds + 1)))
        tokens: list[int] = []
        log_probabilities: list[float] = []
        while True:
            # Feed the prefix first, and then one token at a time. All other special tokens follow the end token in the
            # vocabulary, so the slice rules them out.
            logits = decoder.next(tokens[-1:] or prefix_tokens)[: self._end_token + 1]
            logits[self._suppressed_tokens] = -np.inf
            best_token = int(logits.argmax())
            log_probabilities.append(float(_log_softmax(logits)[best_token]))
            if best_token == self._end_token or len(tokens) == max_tokens:
                return tokens, log_probabilities
            tokens.append(best_token)
            if num_looping := count_looping_tokens(tokens):
                return tokens[:-num_looping], log_probabilities[: len(tokens) - num_looping + 1]

    def _words(self, tokens: Sequence[int], language: str) -> list[tuple[str, int, int]]:
        """Group tokens into words.

        Returns:
            For each word, its text with punctuation, the index of its first token, and the index of the token after its
            last letter or digit.
        """
        words: list[tuple[str, int, int]] = []
        text = ""
        start = 0
        spoken_end = 0
        num_decoded = 0
        for stop in range(1, len(tokens) + 1):
            fragment = self._tokenizer.decode(tokens[num_decoded:stop])
            if fragment.endswith("\ufffd") and stop < len(tokens):  # The tokens end in the middle of a character.
                continue
            fragment = fragment.replace("\ufffd", "")
            has_letters = any(map(str.isalnum, fragment))

            # In a language without spaces, each fragment with letters starts a word, unless it continues ASCII text.
            starts_new_word = (
                language in _LANGUAGES_WITHOUT_SPACES and has_letters and not (text[-1:] + fragment[:1]).isascii()
            )
            if (fragment[:1].isspace() or starts_new_word) and self._add_word(words, text, start, spoken_end):
                text = ""
                start = num_decoded
            text = text + fragment
            num_decoded = stop
            spoken_end = stop if has_letters else spoken_end
        self._add_word(words, text, start, spoken_end)
        return words

    def _add_word(self, words: list[tuple[str, int, int]], text: str, start: int, spoken_end: int) -> bool:
        """Append ``text`` to ``words`` as a new word, or attach it to the last word if it is a sign that belongs there.

        Args:
            start: The index of the text's first token.
            spoken_end: The index of the token after the latest letter or digit. The text is a word only if this exceeds
                ``start``.

        Returns:
            False if the text was not used, and must become the beginning of the next word.
        """
        if spoken_end > start:
            words.append((text, start, spoken_end))
            return True
        if words:
            last_text, last_start, last_spoken_end = words[-1]
            if _CLOSING_SIGN.match(text) or (last_text[-1].isdigit() and _CURRENCY_SIGN.match(text)):
                words[-1] = last_text + text, last_start, last_spoken_end
                return True
        return False


class _WhisperDecoder:
    """Runs Whisper's decoder incrementally on one chunk of audio, and records the queries and keys of its
    cross-attention.

    Args:
        features: The input features of the audio, which the constructor encodes.
        heads: The layer and head of each alignment head.
        hooks: The stack that removes the recording hooks from the model when it is closed.

    Attributes:
        length: The number of tokens that have been fed to the decoder.
    """

    def __init__(self, model: Any, features: Any, heads: Sequence[tuple[int, int]], hooks: ExitStack) -> None:
        self._model = model
        self._heads = heads
        self._cache = None
        self.length = 0
        # transformers has renamed this argument, and its decoder ignores those that it does not know.
        is_renamed = "cache" in inspect.signature(model.model.decoder.forward).parameters
        self._cache_name = "cache" if is_renamed else "past_key_values"
        self._encoded = model.model.encoder(features).last_hidden_state
        self._queries: dict[int, list[Any]] = {layer: [] for layer, _ in heads}
        self._keys: dict[int, list[Any]] = {layer: [] for layer, _ in heads}
        for layer in self._queries:
            attention = model.model.decoder.layers[layer].encoder_attn
            for module, outputs in ((attention.q_proj, self._queries[layer]), (attention.k_proj, self._keys[layer])):
                hooks.enter_context(
                    module.register_forward_hook(lambda _m, _x, y, outputs=outputs: outputs.append(y[0]))
                )

    def next(self, tokens: Sequence[int]) -> np.ndarray:
        """Feed ``tokens`` to the decoder after all earlier ones, and return the logits of the next token."""
        import torch

        input_ids = torch.tensor([tokens], device=self._encoded.device)
        output = self._model.model.decoder(
            input_ids=input_ids, encoder_hidden_states=self._encoded, use_cache=True, **{self._cache_name: self._cache}
        )
        self._cache = getattr(output, self._cache_name)
        self.length = self.length + len(tokens)
        return np.asarray(self._model.proj_out(output.last_hidden_state[0, -1]).cpu().numpy())

    def attention(self, num_tokens: int, num_steps: int) -> np.ndarray:
        """Return the cross-attention with which each of the first text tokens was predicted,
        ``[heads, num_tokens, num_steps]``.

        The softmax covers only the first ``num_steps`` positions of the encoder's output.
        """
        import torch

        head_weights = []
        head_width = self._model.config.d_model // self._model.config.decoder_attention_heads
        for layer, head in self._heads:
            head_dims = slice(head * head_width, (head + 1) * head_width)
            # Skip the first call of the decoder, which predicted the language.
            queries = torch.stack(
                [call_queries[-1, head_dims] for call_queries in self._queries[layer][1 : num_tokens + 1]]
            )
            head_weights.append(
                (queries @ self._keys[layer][0][:num_steps, head_dims].T / math.sqrt(head_width)).softmax(-1)
            )
        return np.asarray(torch.stack(head_weights).cpu().numpy())


def count_looping_tokens(tokens: Sequence[int]) -> int:
    """Return how many of the last tokens merely repeat a phrase, or 0 unless they repeat it more often than people do.

    The first occurrence of the phrase is not counted.
    """
    for phrase_length in range(1, len(tokens) // _MIN_LOOP_REPEATS + 1):
        num_repeats = max(_MIN_LOOP_REPEATS, math.ceil(_MIN_LOOP_TOKENS / phrase_length))
        if list(tokens[-phrase_length * num_repeats :]) == list(tokens[-phrase_length:]) * num_repeats:
            return phrase_length * (num_repeats - 1)
    return 0


def align_tokens(attention: np.ndarray) -> np.ndarray:
    """Return the step at which each token begins, as int ``[tokens]``, from ``attention[heads, tokens, steps]``.

    This is the method of Whisper's authors: dynamic time warping through the standardised and smoothed attention.
    """
    gain = np.zeros(attention.shape[1:])
    for head in attention:
        padded = np.pad(
            (head - head.mean(0)) / (head.std(0) + 1e-12), ((0, 0), (_MEDIAN_FILTER_STEPS // 2,) * 2), mode="edge"
        )
        gain += np.median(np.lib.stride_tricks.sliding_window_view(padded, _MEDIAN_FILTER_STEPS, axis=1), axis=2)
    # Find the monotonic path with the highest total gain. A path enters a token's row from above or diagonally, and
    # then runs along it. For each step at which it may end, ``entry_steps`` holds the step at which the best path
    # entered.
    steps = np.arange(attention.shape[2])
    best_totals = np.cumsum(gain[0])
    entry_steps = []
    is_diagonal = []
    for row in gain[1:]:
        diagonal_totals = np.concatenate([[-np.inf], best_totals[:-1]])
        row_sums = np.cumsum(row)

        # A path that enters at step e and ends at step s collects the row from e to s. Subtracting the row's sum before
        # e makes the best entry for each s a running maximum.
        entry_totals = np.maximum(best_totals, diagonal_totals) - (row_sums - row)
        best_entry_totals = np.maximum.accumulate(entry_totals)
        entry_steps.append(np.maximum.accumulate(np.where(entry_totals == best_entry_totals, steps, 0)))
        is_diagonal.append(diagonal_totals > best_totals)
        best_totals = best_entry_totals + row_sums

    # Trace the best path back from the last step.
    starts = np.zeros(len(gain), int)
    step = steps[-1]
    for token in range(len(gain) - 1, 0, -1):
        starts[token] = step = entry_steps[token - 1][step]
        step -= is_diagonal[token - 1][step]
    return starts


def _log_softmax(logits: np.ndarray) -> np.ndarray:
    """Convert a vector of logits to log-probabilities."""
    shifted = logits - logits.max()
    return np.asarray(shifted - np.log(np.exp(shifted).sum()))
