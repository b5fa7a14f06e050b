"""How wrong the words are that prompts quote, by Whisper's confidence, on real speech whose words are known.

    python -m bench.quotations ~/labelled

The folder has audio or video files, each with its true words in a `.txt` of the same name. Each subfolder is a group, such
as a language. Every file is transcribed as a shot is, without naming its language, and is cut into clips of 5 s.
The transcript of a whole file is aligned with the true words letter by letter, and each error counts for the clip in which
it occurs. Case, spaces and punctuation do not count; "20" for "twenty" does.

Columns:
  clips       clips with speech
  errors      letters that must be replaced, added or removed, as a share of the true letters
  wrong       clips with more than 15 % of errors
  quoted      clips whose prompt gets words; "before" is without the limit and without the test for skipped speech

The recorded result has 17 recordings of 391 s: sentences from FLEURS in English, French, German, Portuguese, Spanish,
Japanese and Chinese, from Common Voice in Hindi, and one from IndicF5's examples in Punjabi. Seven recordings, in the first
five languages, got pink noise 0 or 5 dB below their own level.
"""

import argparse
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import numpy as np

from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.transcriber import LazyTranscriber
from faceloom.curation.audio.transcript import MIN_CONFIDENCE, Transcript
from faceloom.curation.measure.transcript import CPU_MODEL, Transcription
from faceloom.video.containers import open_footage
from faceloom.video.sample_video import read_sound

_CLIP_S, _WRONG = 5.0, 0.15
_BANDS = (0.0, 0.6, 0.7, 0.75, 0.8, 0.85, 0.9, 1.0)


@dataclass(frozen=True)
class Scored:
    """What is ``said`` in a clip, the number of its true ``letters``, and its ``errors``."""

    group: str
    said: Transcript
    letters: int
    errors: int


def letters_of(text: str) -> str:
    """The letters, digits and vowel signs of ``text``, without case."""
    return "".join(
        each for each in unicodedata.normalize("NFKC", text).casefold() if unicodedata.category(each)[0] in "LNM"
    )


def aligned(true: str, found: str) -> Iterator[tuple[int, bool, bool]]:
    """The steps of the shortest edit, backwards: the place in ``found``, whether a true letter is used, whether it errs."""
    cost = np.add.outer(np.arange(len(true) + 1), np.arange(len(found) + 1))
    places, codes = np.arange(len(found) + 1), np.array([*map(ord, found)])
    for i, letter in enumerate(true, 1):
        cost[i, 1:] = np.minimum(cost[i - 1, 1:] + 1, cost[i - 1, :-1] + (codes != ord(letter)))
        cost[i] = np.minimum.accumulate(cost[i] - places) + places
    i, j = len(true), len(found)
    while i or j:
        if i and j and cost[i, j] == cost[i - 1, j - 1] + (true[i - 1] != found[j - 1]):
            i, j = i - 1, j - 1
            yield j, True, true[i] != found[j]
        elif i and cost[i, j] == cost[i - 1, j] + 1:
            i -= 1
            yield max(j - 1, 0), True, True
        else:
            j -= 1
            yield j, False, True


def scored(group: str, true: str, said: Transcript) -> Iterator[Scored]:
    """The clips of a file in which there is speech."""
    owners = [int((word.start_s + word.end_s) / 2 // _CLIP_S) for word in said.words for _ in letters_of(word.text)]
    letters, errors = np.zeros((2, int(said.span_s[1] // _CLIP_S) + 1), int)
    for place, is_true, errs in aligned(letters_of(true), "".join(letters_of(word.text) for word in said.words)):
        clip = owners[place] if owners else 0
        letters[clip] += is_true
        errors[clip] += errs
    for clip in range(len(letters)):
        part = said.between(clip * _CLIP_S, min((clip + 1) * _CLIP_S, said.span_s[1]))
        if part.speech:
            yield Scored(group, part, int(letters[clip]), int(errors[clip]))


def cells(clips: Sequence[Scored]) -> str:
    """Their number, their errors, and how many are wrong."""
    share = f"{sum(c.errors for c in clips) / max(1, sum(c.letters for c in clips)):.0%}" if clips else ""
    return f"{len(clips)} | {share} | {sum(c.errors > _WRONG * c.letters for c in clips)}"


def main() -> None:
    """Print a table by confidence, and one by group."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="recordings of up to a few minutes, each beside its .txt in UTF-8")
    parser.add_argument("--model", default=CPU_MODEL, help="a folder, or an id on the hub")
    parser.add_argument("--language", help="as measures.transcript.language")
    parser.add_argument("--device", default="cpu", choices=("cpu", "cuda"))
    arguments = parser.parse_args()
    files = [p for p in sorted(arguments.folder.rglob("*.*")) if p.suffix != ".txt" and p.with_suffix(".txt").is_file()]
    if not files:
        parser.error(f"{arguments.folder} has no recording with a .txt of the same name")
    tools = Transcription(model=arguments.model, language=arguments.language).load(arguments.device)
    clips: list[Scored] = []
    seconds = 0.0
    for file in files:
        with open_footage(str(file)) as container:
            start_s, length_s = (container.start_time or 0) / 1e6, (container.duration or 0) / 1e6
        audio = read_sound(str(file), start_s, length_s, False, SOUND_RATE, 1)
        if audio is None:
            parser.error(f"{file} has no audio")
        said = LazyTranscriber.from_audio(audio[0], 0.0, tools).transcribe(0, length_s)
        clips += scored(file.parent.name, file.with_suffix(".txt").read_text("utf-8-sig"), said)
        seconds += length_s
    print(f"{len(files)} files, {seconds:.0f} s; words are quoted from a confidence of {MIN_CONFIDENCE}\n")
    print(f"| confidence | clips | errors | wrong |\n{'|---' * 4}|")
    for low, high in pairwise(_BANDS):
        band = [
            c for c in clips if c.said.covers_all_speech and c.said.words and low < (c.said.confidence or 0) <= high
        ]
        print(f"| {low} to {high} | {cells(band)} |")
    print(f"\n| group | clips | quoted before | errors | wrong | quoted | errors | wrong |\n{'|---' * 8}|")
    for group in [*dict.fromkeys(c.group for c in clips), None]:
        own = [c for c in clips if group in (None, c.group)]
        before, now = [c for c in own if c.said.complete and c.said.words], [c for c in own if c.said.reliable_text]
        print(f"| {group or 'all'} | {len(own)} | {cells(before)} | {cells(now)} |")


if __name__ == "__main__":
    main()
