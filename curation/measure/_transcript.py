"""The measure ``transcript``: what is said in each window, by Whisper."""

import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import av
import numpy as np
from pydantic import Field
from safetensors import SafetensorError, safe_open

from faceloom.curation._audio import whisper_folder
from faceloom.curation._audio.roles import describe_other_voice
from faceloom.curation._audio.speech import SPEECH_FILE, SpeechFinder
from faceloom.curation._audio.transcribing import LazyTranscriber, TranscriptionTools
from faceloom.curation._audio.whisper import CHINESE_SCRIPT_PROMPTS, MODEL_KEY, Whisper, WhisperResult
from faceloom.curation.footage._soundtrack.hearing import iter_voice_blocks
from faceloom.curation.measure.base import Measure
from faceloom.curation.measure.view import SOUND_RATE, Shot, SourceWindow, Window
from faceloom.errors import UserError
from faceloom.weights import hub
from faceloom.weights.models import file_sha256, model_path

CPU_MODEL = "openai/whisper-small"
GPU_MODEL = "openai/whisper-large-v3-turbo"
_PARAMETERS = {CPU_MODEL: 242e6, GPU_MODEL: 809e6}
"""So that a run can be planned without a download."""
_BEYOND_S = 1.0
"""Audio before and after a shot that is heard, too: words at its edges stay whole, and the audio may be moved."""
_WHOLE_S = 60.0
"""A longer shot is transcribed only around its windows."""


class Transcription(Measure):
    """Transcribes the speech of each window, with its language and the time of each word."""

    model: str = CPU_MODEL
    """Whisper in the format of transformers: a folder, or an id on the Hugging Face hub."""
    language: str | None = None
    """The code of the language that is spoken, such as `en` or `pt`; `zh-Hans` and `zh-Hant` also choose the script of
    Chinese. By default it is detected."""
    keep_signs: bool = Field(False, exclude_if=lambda keep_signs: not keep_signs)
    """Whether a sign after a space, as in `Et vous ?` or `50 %`, stays with the word before it. New builds turn it on."""

    name = "transcript"
    statistics = {
        "confidence": ("score", "Whisper's mean probability of the words; 0 if some speech could not be transcribed")
    }
    text_columns = {
        "text": "what is said",
        "language": "the code of the language that is spoken",
        "words": "JSON with the start and end of each word, on the clock of the source",
    }
    models = (SPEECH_FILE,)
    uses_gpu = True

    @property
    def memory_gib(self) -> float:  # type: ignore[override]
        """PyTorch, and the weights as float32 beside the file that they are read from."""
        return round(0.75 + 6.5 * self._count_parameters() / 2**30, 1)

    @property
    def window_s(self) -> float:  # type: ignore[override]
        """Three pieces of 30 s on one slow core."""
        return round(30 + self._count_parameters() / 1e6)

    def fetch(self) -> None:
        """Whisper; the default has 1 GB."""
        self._fetch_model_folder()

    def weight_hashes(self) -> list[str]:
        """A model that Faceloom knows by its revision need not be downloaded for this."""
        if row := hub.recorded(self.model):
            return [*super().weight_hashes(), row.revision]
        folder = self._fetch_model_folder()
        files = (*sorted(folder.glob("*.safetensors")), *whisper_folder.list_model_files(folder))
        return [*super().weight_hashes(), *map(file_sha256, files)]

    def load(self, device: str) -> TranscriptionTools:
        """The speech detector and Whisper."""
        return self._make_tools(Whisper(self._fetch_model_folder(), device, keep_signs=self.keep_signs))

    def _make_tools(self, whisper: Callable[[np.ndarray, str | None], WhisperResult]) -> TranscriptionTools:
        return TranscriptionTools(SpeechFinder(model_path(SPEECH_FILE, "measures.transcript")), whisper, self.language)

    def __call__(self, window: Window) -> dict[str, Any]:
        """All is None without audio, and if the measure ``speaker`` has found another voice."""
        start_s = window._audio_start_s()
        length_s = window.length / window.fps
        clip = around = start_s, start_s + length_s
        if isinstance(window, SourceWindow):
            recording = None if describe_other_voice(window._statistics) else self._recording(window.shot)
            clip = start_s, start_s + (window.clip_s or length_s)
            # The longer window has a frame at both of its ends, and a rounded number of them.
            more_s = max(0.0, (round(window.longer_s * window.fps) + 1 - window.length) / window.fps)
            around = start_s - more_s, max(clip[1], around[1] + more_s)
        else:
            audio = None if describe_other_voice(window._statistics) else window.audio()
            recording = None if audio is None else LazyTranscriber.from_audio(audio, start_s, self.loaded)
        if recording is None:
            return dict.fromkeys([*self.statistics, *self.text_columns])
        stored = recording.transcribe(max(around[0], recording.start_s), min(around[1], recording.end_s))
        said = stored.between(*clip)
        touched = recording.transcribe(*clip)
        return {
            "confidence": touched.confidence if said.covers_all_speech else 0.0,
            "text": said.text,
            "language": touched.language or stored.language or None,
            "words": stored.to_json(),
        }

    def _find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """In a long shot, each run of words between two pauses counts as one word, which needs no Whisper."""
        recording = self._recording(shot)
        if recording is None:
            return None
        if recording.end_s - recording.start_s > _WHOLE_S:
            return recording.speech_runs
        said = recording.transcribe(recording.start_s, recording.end_s)
        return np.array(sorted([*(word[1:] for word in said.words), *said.missed]), float).reshape(-1, 2)

    def _recording(self, shot: Shot) -> LazyTranscriber | None:
        """None if the shot has no audio that can be decoded."""
        probed = shot.probed

        def read(start_s: float, duration_s: float) -> Iterator[np.ndarray]:
            return iter_voice_blocks(probed, shot._hearing, start_s, duration_s, SOUND_RATE, 1)

        if self.name not in shot.memo:
            span = float(shot.times_s[0]) - _BEYOND_S, float(shot.times_s[-1]) + 1 / shot.fps + _BEYOND_S
            try:
                shot.memo[self.name] = LazyTranscriber(read, *span, self.loaded) if probed.has_audio else None
            except (av.FFmpegError, ValueError):  # as when the sample's own audio is read
                shot.memo[self.name] = None
        recording: LazyTranscriber | None = shot.memo[self.name]
        return recording

    def _count_parameters(self) -> float:
        if self.model in _PARAMETERS:
            return _PARAMETERS[self.model]
        count = 0
        for file in hub.weights_in(self._fetch_model_folder()):
            try:
                with safe_open(file, "np") as stored:
                    count += sum(math.prod(stored.get_slice(name).get_shape()) for name in stored.keys())  # noqa: SIM118
            except (SafetensorError, OSError) as error:
                raise UserError(f"{MODEL_KEY}: {file} is damaged ({error}); download it again") from None
        return count

    def _fetch_model_folder(self) -> Path:
        folder = hub.fetch(self.model, wanted_by=MODEL_KEY) or Path(self.model)
        remedy = f"give a folder with Whisper in the format of transformers, or an id such as {CPU_MODEL}"
        lacking = [file.name for file in whisper_folder.list_model_files(folder) if not file.is_file()]
        if lacking or not any(folder.glob("*.safetensors")):
            raise UserError(f"{MODEL_KEY}: {self.model!r} has no {[*lacking, '*.safetensors'][0]}; {remedy}")
        try:
            kind = whisper_folder.read_generation_config(folder).get("model_type")
            known = [*whisper_folder.read_language_tokens(folder)]
            hub.weights_in(folder)
        except (ValueError, AttributeError, KeyError, TypeError) as error:
            raise UserError(f"{MODEL_KEY}: the settings of {self.model!r} are damaged ({error}); {remedy}") from None
        if kind != "whisper":
            raise UserError(f"{MODEL_KEY}: {self.model!r} is a model of the type {kind}; {remedy}")
        known = sorted([*known, *(CHINESE_SCRIPT_PROMPTS if "zh" in known else ())]) or ["en"]
        if self.language is not None and self.language not in known:
            raise UserError(
                f"measures.transcript.language: {self.model} does not know {self.language!r}; choose one of: "
                f"{', '.join(known)}"
            )
        return folder
