"""The measure ``transcript``, which transcribes speech with Whisper.

During curation, the windows of one shot share a transcriber. Whisper thus hears whole sentences, and overlapping
windows reuse its results.

The text is that of the clip which is exported from the start of a window. The clip lasts ``window.clip_s`` seconds,
which is 0 if that is not known.
"""

import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import SafetensorError, safe_open

from faceloom.curation.audio import whisper_folder
from faceloom.curation.audio.roles import describe_other_voice
from faceloom.curation.audio.speech import SOUND_RATE, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.transcriber import LazyTranscriber, TranscriptionTools
from faceloom.curation.audio.whisper import CHINESE_SCRIPT_PROMPTS, MODEL_KEY, Whisper, WhisperResult
from faceloom.curation.measure.packaged import PackagedMeasure
from faceloom.curation.measure.view import Shot, SourceWindow, Window
from faceloom.errors import UserError
from faceloom.weights import hub
from faceloom.weights.models import file_sha256, model_path
from faceloom.weights.permissions import check_readable

CPU_MODEL = "openai/whisper-small"
GPU_MODEL = "openai/whisper-large-v3-turbo"
_KNOWN_PARAMETER_COUNTS = {CPU_MODEL: 242e6, GPU_MODEL: 809e6}
"""The number of parameters of the two standard models, so that a run can be planned without downloading them."""
_SHOT_MARGIN_S = 1.0
"""How much audio before and after a shot is also transcribed. It keeps words at the edges whole, and allows for a later
shift of the audio.
"""
_MAX_FULLY_TRANSCRIBED_S = 60.0
"""A shot that is longer than this, including its margins, is transcribed only around its windows."""


class Transcription(PackagedMeasure):
    """A measure that transcribes the speech of each window, with its language and the time of each word."""

    model: str = CPU_MODEL
    """A Whisper model in the transformers format: a folder, or an id on the Hugging Face Hub."""
    language: str | None = None
    """The code of the spoken language, such as `en` or `pt`. For Chinese, `zh-Hans` and `zh-Hant` also select the
    script. By default, the language is detected."""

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
    displayed_meanings = {
        "text": "the transcript",
        "language": "code of the spoken language",
        "words": "JSON with the start and end time of each word in the source video",
    }

    @property
    def memory_gib(self) -> float:  # type: ignore[override]
        """The memory for PyTorch, the float32 weights, and the file from which they are read."""
        return round(0.75 + 6.5 * self._count_parameters() / 2**30, 1)

    @property
    def window_s(self) -> float:  # type: ignore[override]
        """The time in seconds that one slow core needs for three chunks of 30 s."""
        return round(30 + self._count_parameters() / 1e6)

    def fetch(self) -> None:
        """Download Whisper if necessary. The default model takes 1 GB."""
        self._fetch_model_folder()

    def weight_hashes(self) -> list[str]:
        """Return the hashes of the speech detector and of Whisper's files.

        A Whisper model whose revision Faceloom pins is identified by that revision, and needs no download.
        """
        if known_model := hub.recorded(self.model):
            return [*super().weight_hashes(), known_model.revision]
        folder = self._fetch_model_folder()
        files = (*sorted(folder.glob("*.safetensors")), *whisper_folder.list_model_files(folder))
        return [*super().weight_hashes(), *map(file_sha256, files)]

    def load(self, device: str) -> TranscriptionTools:
        """Load the speech detector and Whisper."""
        return self.make_tools(Whisper(self._fetch_model_folder(), device))

    def make_tools(self, whisper: Callable[[np.ndarray, str | None], WhisperResult]) -> TranscriptionTools:
        """Load the speech detector, and bundle it with the language setting and a function that runs Whisper."""
        return TranscriptionTools(SpeechFinder(model_path(SPEECH_FILE, "measures.transcript")), whisper, self.language)

    def __call__(self, window: Window) -> dict[str, Any]:
        """Return the text, language and confidence of the clip that starts with ``window``, and the timed words around
        it.

        All results are None if there is no audio, or if the measure ``speaker`` has found another voice.
        """
        # Times are on the source's clock, and allow for any correction of the lip sync. ``clip_span`` is the span of
        # the text, and ``stored_span`` is that of the timed words.
        start_s = window.audio_start_s()
        length_s = window.length / window.fps
        clip_span = stored_span = start_s, start_s + length_s

        # ``window.known_statistics`` holds the results of earlier measures, from which ``describe_other_voice`` tells
        # whether somebody else is heard.
        if isinstance(window, SourceWindow):
            transcriber = None if describe_other_voice(window.known_statistics) else self._get_transcriber(window.shot)
            clip_span = start_s, start_s + (window.clip_s or length_s)
            # Also store the words of any longer window around this one (``window.longer_s``). Such a window has a frame
            # at both of its ends, and its number of frames is rounded.
            extension_s = max(0.0, (round(window.longer_s * window.fps) + 1 - window.length) / window.fps)
            stored_span = start_s - extension_s, max(clip_span[1], stored_span[1] + extension_s)
        else:
            audio = None if describe_other_voice(window.known_statistics) else window.audio()
            transcriber = None if audio is None else LazyTranscriber.from_audio(audio, start_s, self.loaded)
        if transcriber is None:
            return dict.fromkeys([*self.statistics, *self.text_columns])

        # The text has the words whose middle lies in the clip. Confidence and language come from all words that overlap
        # it.
        stored_transcript = transcriber.transcribe(
            max(stored_span[0], transcriber.start_s), min(stored_span[1], transcriber.end_s)
        )
        clip_transcript = stored_transcript.between(*clip_span)
        overlapping_transcript = transcriber.transcribe(*clip_span)
        return {
            "confidence": overlapping_transcript.confidence if clip_transcript.covers_all_speech else 0.0,
            "text": clip_transcript.text,
            "language": overlapping_transcript.language or stored_transcript.language or None,
            "words": stored_transcript.to_json(),
        }

    def find_word_spans(self, shot: Shot) -> np.ndarray | None:
        """Return the start and end times ``[N, 2]`` of the words in ``shot``, or None if it has no audio that can be
        decoded.

        Speech that Whisper missed is included. In a long shot, each run of speech between two pauses counts as one
        word, which avoids running Whisper. Curation uses these spans to place clips so that they split no word.
        """
        transcriber = self._get_transcriber(shot)
        if transcriber is None:
            return None
        if transcriber.end_s - transcriber.start_s > _MAX_FULLY_TRANSCRIBED_S:
            return transcriber.speech_runs
        transcript = transcriber.transcribe(transcriber.start_s, transcriber.end_s)
        return np.array(sorted([*(word[1:] for word in transcript.words), *transcript.missed]), float).reshape(-1, 2)

    def _get_transcriber(self, shot: Shot) -> LazyTranscriber | None:
        """Return the transcriber of ``shot``, which is created on first use, or None if the shot has no audio that can
        be decoded.
        """
        import av

        from faceloom.video.audio.voice_reader import iter_voice_blocks

        probed = shot.probed

        # Read mono audio from ``shot.voice_source``: the file, track and channel that have the voice.
        def read(start_s: float, duration_s: float) -> Iterator[np.ndarray]:
            return iter_voice_blocks(probed, shot.voice_source, start_s, duration_s, SOUND_RATE, 1)

        if self.name not in shot.memo:
            audio_start_s = float(shot.times_s[0]) - _SHOT_MARGIN_S
            audio_end_s = float(shot.times_s[-1]) + 1 / shot.fps + _SHOT_MARGIN_S
            try:
                shot.memo[self.name] = (
                    LazyTranscriber(read, audio_start_s, audio_end_s, self.loaded) if probed.has_audio else None
                )
            except av.FFmpegError, ValueError:
                # Audio that cannot be decoded counts as missing, as it does for the sample.
                shot.memo[self.name] = None
        transcriber: LazyTranscriber | None = shot.memo[self.name]
        return transcriber

    def _count_parameters(self) -> float:
        """Return the number of Whisper's parameters. Any but the two standard models is fetched for this.

        Raises:
            UserError: If such a model cannot be fetched, or its files are damaged.
        """
        if self.model in _KNOWN_PARAMETER_COUNTS:
            return _KNOWN_PARAMETER_COUNTS[self.model]
        num_parameters = 0
        for file in hub.weights_in(self._fetch_model_folder()):
            check_readable(file)
            try:
                with safe_open(file, "np") as tensors:
                    num_parameters += sum(math.prod(tensors.get_slice(name).get_shape()) for name in tensors.keys())  # noqa: SIM118
            except (SafetensorError, OSError) as error:
                raise UserError(f"{MODEL_KEY}: {file} is damaged ({error}); download it again") from None
        return num_parameters

    def _fetch_model_folder(self) -> Path:
        """Return Whisper's folder, after downloading the model if necessary and checking it.

        Raises:
            UserError: If files are missing, the settings are damaged, the model is not Whisper, or it does not know the
                configured language.
        """
        # ``hub.fetch`` returns None if the setting is not a hub id.
        folder = hub.fetch(self.model, wanted_by=MODEL_KEY) or Path(self.model)
        remedy = f"use a folder with a Whisper model in the transformers format, or an id such as {CPU_MODEL}"
        missing_files = [file.name for file in whisper_folder.list_model_files(folder) if not file.is_file()]
        if missing_files or not any(folder.glob("*.safetensors")):
            raise UserError(f"{MODEL_KEY}: {self.model!r} has no {[*missing_files, '*.safetensors'][0]}; {remedy}")
        try:
            model_type = whisper_folder.read_generation_config(folder).get("model_type")
            languages = [*whisper_folder.read_language_tokens(folder)]
            hub.weights_in(folder)  # This raises ValueError if the index of the weight files is damaged.
        except (ValueError, AttributeError, KeyError, TypeError) as error:
            raise UserError(
                f"{MODEL_KEY}: the configuration of {self.model!r} is damaged ({error}); {remedy}"
            ) from None
        if model_type != "whisper":
            raise UserError(f"{MODEL_KEY}: {self.model!r} is a model of the type {model_type}; {remedy}")
        languages = sorted([*languages, *(CHINESE_SCRIPT_PROMPTS if "zh" in languages else ())]) or ["en"]
        if self.language is not None and self.language not in languages:
            raise UserError(
                f"measures.transcript.language: {self.model} does not support {self.language!r}; choose one of: "
                f"{', '.join(languages)}"
            )
        return folder
