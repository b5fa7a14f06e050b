"""Accuracy and cost of the measure ``transcript`` on synthesised speech, against plain Whisper on the whole file.

    python -m bench.transcripts --models openai/whisper-base openai/whisper-small

It needs espeak-ng's library (`apt install espeak-ng`), which also tells when each word begins. Three voices read different
sentences with pauses of 0.3 to 1.5 s: one clean, one in noise, and one over music, both 15 dB below the voice.
Plain Whisper is transformers' `generate` on the whole file, greedy, without a speech detector. Each runs on one thread.

Columns:
  errors      word error rate; case and punctuation do not count
  clips       the same for the words that each clip of 4 s gets, against the words that are mostly in it
  starts      error in the start of correctly recognised words: median, and 95th percentile
  pauses      share of the pauses between sentences whose middle lies in no word
  CPU         CPU seconds per second of audio
  invented    words in 20 s each of silence, noise and instrumental music
"""

import argparse
import ctypes
import ctypes.util
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from difflib import SequenceMatcher
from pathlib import Path
from typing import Any

import numpy as np
from scipy.signal import resample_poly

from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.transcriber import LazyTranscriber
from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.curation.measure.transcript import CPU_MODEL, Transcription

TEXTS = (
    "Good morning, and thank you all for coming. I would like to tell you about the village where I grew up. "
    "It lies between a river and a forest, far from any city. My mother worked in the school, and my father repaired "
    "boats. In the winter, the road was often closed for weeks. We read the same books again and again. Nobody thought "
    "that this was a hard life. When I left for the university, I missed the silence most of all. Last summer I went back "
    "with my own children. The school is now a small hotel. They asked me why anyone would want to live there. "
    "By the end of the week, they did not want to leave.",
    "First, wash the vegetables and cut them into small pieces. Heat a little oil in a large pan. Add the onions and wait "
    "until they are soft. Many people make the mistake of using too much salt. You can always add more at the end. "
    "Now pour in the water and cover the pan. While the soup is cooking, we have time to prepare the bread. I learned "
    "this from a friend who owns a restaurant. She never measures anything, and it always tastes the same. If you have "
    "questions, please write them below. Next week we will try something more difficult.",
    "The company announced its results this afternoon. Sales were higher than most people had expected. However, the "
    "cost of energy remains a serious problem. The president said that no factory will be closed this year. Workers in "
    "the north are not convinced. They have asked the government for help. In other news, a strong storm is moving toward "
    "the coast. Several flights have already been delayed. The police ask everyone to stay at home tonight. We will have "
    "more information in the morning. That is all from me, and I wish you a pleasant evening.",
)
_CLIP_S, _BELOW_DB, _WITHOUT_S = 4.0, 15.0, 20.0


@dataclass(frozen=True)
class Spoken:
    """float32 ``audio[N]`` at 16 kHz, its words, and the middle of each pause between sentences in seconds."""

    audio: np.ndarray
    said: Transcript
    pauses_s: list[float]


class _Event(ctypes.Structure):
    _fields_ = (
        *((name, ctypes.c_int) for name in ("kind", "message", "position", "length", "ms", "sample")),
        *((name, ctypes.c_void_p) for name in ("user", "id")),
    )


def speak(text: str, voice: str = "en-us", seed: int = 0) -> Spoken:
    """``text`` read by espeak-ng. Raises ``OSError`` if that is not installed."""
    espeak = ctypes.CDLL(ctypes.util.find_library("espeak-ng") or "libespeak-ng.so.1")
    rate = espeak.espeak_Initialize(2, 0, None, 0)  # 2: samples go to the callback
    samples: list[int] = []
    starts: dict[int, float] = {}

    @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.POINTER(ctypes.c_short), ctypes.c_int, ctypes.POINTER(_Event))  # type: ignore[untyped-decorator]
    def take(wave: Any, count: int, events: Any) -> int:
        samples.extend(wave[:count] if wave else ())
        at = 0
        while events[at].kind:
            if events[at].kind == 1:  # a word
                starts.setdefault(events[at].position - 1, events[at].ms / 1000)
            at += 1
        return 0

    espeak.espeak_SetSynthCallback(take)
    if espeak.espeak_SetVoiceByName(voice.encode()):
        raise OSError(f"espeak-ng has no voice {voice}")
    espeak.espeak_SetParameter(1, 160, 0)  # words per minute
    rng, parts, words, pauses_s = np.random.default_rng(seed), [np.zeros(SOUND_RATE // 2)], [], []
    for sentence in re.split(r"(?<=\.) ", text):
        samples.clear()
        starts.clear()
        espeak.espeak_Synth(sentence.encode(), ctypes.c_size_t(len(sentence.encode()) + 1), 0, 1, 0, 1, None, None)
        sound = resample_poly(np.trim_zeros(np.array(samples), "b") / 2**16, SOUND_RATE, rate)
        zero_s, length_s, pause_s = sum(map(len, parts)) / SOUND_RATE, len(sound) / SOUND_RATE, rng.uniform(0.3, 1.5)
        found = list(re.finditer(r"\S+", sentence))
        # espeak-ng says some pairs, such as "in the", as one word. The start of the second is then interpolated.
        known = {at: s for at, s in starts.items() if at in {word.start() for word in found}} | {
            len(sentence): length_s
        }
        times_s = np.interp([*(word.start() for word in found), len(sentence)], [*known], [*known.values()]) + zero_s
        words += [TimedWord(f" {word[0]}", *times_s[i : i + 2].tolist()) for i, word in enumerate(found)]
        pauses_s.append(zero_s + length_s + pause_s / 2)
        parts += [sound, np.zeros(round(pause_s * SOUND_RATE))]
    return Spoken(np.concatenate(parts).astype(np.float32), Transcript(voice[:2], tuple(words)), pauses_s)


def noise(count: int) -> np.ndarray:
    """``count`` samples of pink noise."""
    spectrum = np.fft.rfft(np.random.default_rng(0).normal(size=count))
    return _level(np.fft.irfft(spectrum / np.sqrt(np.arange(len(spectrum)) + 100), count))


def music(count: int) -> np.ndarray:
    """``count`` samples of a melody with vibrato over plucked chords and a drum."""
    rng, t = np.random.default_rng(0), np.arange(SOUND_RATE * 2 // 5) / SOUND_RATE
    beats = []
    for beat in range(count // len(t) + 1):
        root = 110 * 2 ** ((0, 5, 7, 3)[beat // 4 % 4] / 12)
        lead = 2 * root * 2 ** (rng.choice([0, 3, 5, 7, 10, 12]) / 12) * (t + np.sin(2 * np.pi * 6 * t) / 4000)
        chord = sum(np.sin(2 * np.pi * root * ratio * k * t) / k**2 for ratio in (1, 1.5, 2.4) for k in range(1, 6))
        melody = sum(np.sin(2 * np.pi * k * lead) / k for k in range(1, 9)) * np.minimum(1, 30 * np.minimum(t, t[::-1]))
        beats.append(chord * np.exp(-4 * t) + melody + beat % 2 * rng.normal(size=len(t)) * np.exp(-30 * t))
    return _level(np.concatenate(beats)[:count])


def _level(sound: np.ndarray) -> np.ndarray:
    return np.asarray(0.1 * sound / sound.std(), np.float32)


def plain_words(text: str) -> list[str]:
    """Without case and punctuation."""
    return re.findall(r"[\w']+", text.lower())


def errors(true: str, found: str) -> int:
    """How many words must be replaced, added or removed."""
    words = plain_words(found)
    row = list(range(len(words) + 1))
    for i, word in enumerate(plain_words(true), 1):
        above, row = row, [i]
        for j, other in enumerate(words):
            row.append(min(above[j] + (word != other), above[j + 1] + 1, row[j] + 1))
    return row[-1]


def start_errors_s(true: Sequence[TimedWord], found: Sequence[TimedWord]) -> Iterator[float]:
    """How much too late each word begins that was recognised."""
    a, b = (["".join(plain_words(word.text)) for word in words] for words in (true, found))
    for i, j, count in SequenceMatcher(None, a, b, autojunk=False).get_matching_blocks():
        yield from (found[j + k].start_s - true[i + k].start_s for k in range(count))


def plain_whisper(folder: Path) -> Callable[[np.ndarray], str]:
    """Whisper as transformers runs it."""
    from transformers import WhisperForConditionalGeneration, WhisperProcessor

    model: Any = WhisperForConditionalGeneration.from_pretrained(folder).float()
    processor: Any = WhisperProcessor.from_pretrained(folder)

    def transcribe(audio: np.ndarray) -> str:
        whole = {"truncation": False, "padding": "longest"} if len(audio) > 30 * SOUND_RATE else {}
        given = processor(audio, sampling_rate=SOUND_RATE, return_tensors="pt", return_attention_mask=True, **whole)
        tokens = model.generate(**given, return_timestamps=True, task="transcribe")
        return str(processor.batch_decode(tokens, skip_special_tokens=True)[0])

    return transcribe


def recordings() -> list[Spoken]:
    """The three readings."""
    found = []
    for seed, (voice, behind) in enumerate((("en-us", None), ("en+m3", noise), ("en-us+f3", music))):
        clean = speak(TEXTS[seed], voice, seed)
        gain = clean.audio[clean.audio != 0].std() / 0.1 * 10 ** (-_BELOW_DB / 20)
        audio = clean.audio + gain * behind(len(clean.audio)) if behind else clean.audio
        found.append(Spoken(audio.astype(np.float32), clean.said, clean.pauses_s))
    return found


def main() -> None:
    """Print a row for each model, and one for plain Whisper."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--models", nargs="+", default=[CPU_MODEL], help="folders, or ids on the hub")
    parser.add_argument("--no-plain", action="store_true", help="leave out plain Whisper, which takes longer")
    arguments = parser.parse_args()
    spoken, count = recordings(), round(_WITHOUT_S * SOUND_RATE)
    without = np.zeros(count, np.float32), noise(count), music(count)
    seconds, words = sum(len(s.audio) for s in spoken) / SOUND_RATE, sum(len(s.said.words) for s in spoken)
    print(
        f"{words} words in {seconds:.0f} s\n\n| model | errors | clips | starts | pauses | CPU | invented |\n{'|---' * 7}|"
    )
    for model in arguments.models:
        measure = Transcription(model=model)
        tools, began = measure.load("cpu"), time.process_time()
        found = [
            LazyTranscriber.from_audio(each.audio, 0.0, tools).transcribe(0, len(each.audio) / SOUND_RATE)
            for each in spoken
        ]
        cpu, pairs = (time.process_time() - began) / seconds, list(zip(spoken, found, strict=True))
        wrong = sum(errors(true.said.text, said.text) for true, said in pairs)
        in_clips = sum(
            errors(true.said.between(at, at + _CLIP_S).text, said.between(at, at + _CLIP_S).text)
            for true, said in pairs
            for at in np.arange(0, said.span_s[1], _CLIP_S).tolist()
        )
        off_ms = 1000 * np.abs([s for true, said in pairs for s in start_errors_s(true.said.words, said.words)])
        free = [all(not w.start_s < at < w.end_s for w in said.words) for true, said in pairs for at in true.pauses_s]
        invented = sum(
            len(LazyTranscriber.from_audio(audio, 0.0, tools).transcribe(0, _WITHOUT_S).words) for audio in without
        )
        print(
            f"| {model} | {wrong / words:.1%} | {in_clips / words:.1%} | {np.median(off_ms):.0f} ms, "
            f"{np.percentile(off_ms, 95):.0f} ms | {np.mean(free):.0%} | {cpu:.2f} | {invented} |",
            flush=True,
        )
        if not arguments.no_plain:
            plain, began = plain_whisper(measure._fetch_model_folder()), time.process_time()
            wrong = sum(errors(each.said.text, plain(each.audio)) for each in spoken)
            cpu, invented = (time.process_time() - began) / seconds, sum(len(plain_words(plain(a))) for a in without)
            print(f"| plain | {wrong / words:.1%} | | | | {cpu:.2f} | {invented} |", flush=True)


if __name__ == "__main__":
    main()
