"""Read the audio for the videos of the review page.

Audio is float32 ``[1 or 2, N]`` at 48 kHz. The public functions return None if there is no audio, or if it cannot be
read.

A ``VoiceSource`` says from which file, track and channel a voice is read, and with which gain. Its first field,
``from_file``, is true for a separate audio file rather than the video. In a sample's ``meta.json``, ``n_valid`` is the
number of frames before the padding.
"""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom.curation.audio.voice_search import VOICE_KEY, VoiceSearch, load_speech_finder
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.exports.migrations.samples import align_meta_times
from faceloom.exports.record import read_record
from faceloom.exports.timeline import UnfitError, shown_frames
from faceloom.review.media.lookup import MediaLookup
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.longer_span import long_enough
from faceloom.shards.index import DamageError
from faceloom.shards.schema import get_audio_start_s
from faceloom.video.audio.voice_reader import list_voice_sources, read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.errors import SourceChangedError, VideoError
from faceloom.video.probe import Probe
from faceloom.video.sample_video import read_sound

_AUDIO_ERRORS = (av.FFmpegError, ValueError, VideoError, UserError, DamageError, UnfitError)
"""The errors after which a video is shown without audio, which is better than not showing it. ``ValueError`` is raised
for a channel layout that PyAV does not know.
"""


def read_file_audio(path: Path, start_s: float, duration_s: float) -> np.ndarray | None:
    """Return a time span of the audio in a file of the dataset or its export, or None. Time before the file's start is
    silent.
    """
    with suppress(*_AUDIO_ERRORS):
        return read_sound(str(path), start_s, duration_s)
    return None


def read_export_audio(lookup: MediaLookup, duration_s: float) -> np.ndarray | None:
    """Return the audio for an exported video that has no audio track, or None.

    This is the export's audio file if it has one. Otherwise it is the source's audio or, if reading that fails, as much
    as the sample's own video has.

    Raises:
        UserError: If the export's record cannot be read, or a link to its audio file leads out of the export.
    """
    assert lookup.job.export is not None
    record = read_record(lookup.job.export)
    target = record.target

    # For some trainers, the audio file starts ``delay`` frames after the video. The negative start fills these with
    # silence.
    if (audio_file := lookup.find_exported_audio()) is not None:
        return read_file_audio(audio_file, -target.delay / target.fps, duration_s)
    with suppress(*_AUDIO_ERRORS):
        sample_meta = json.loads(lookup.read_sample_field("meta.json"))

        # If the sample is shorter than an exported clip, use the longer span around it, if the metadata records one.
        clip_meta = long_enough(sample_meta, target.fps, target.count_written_frames(record.frames))
        with suppress(*_AUDIO_ERRORS):
            return _read_source_audio(lookup, clip_meta, duration_s)
        return read_file_audio(
            lookup.copy_sample_video(), get_audio_start_s(clip_meta) - get_audio_start_s(sample_meta), duration_s
        )
    return None


def read_sample_audio(lookup: MediaLookup, _duration_s: float) -> np.ndarray | None:
    """Return the source's audio for a sample whose video has no audio track, or None.

    The audio ends where the sample's padding frames begin, so the duration argument is ignored.
    """
    with suppress(*_AUDIO_ERRORS):
        meta = json.loads(lookup.read_sample_field("meta.json"))
        return _read_source_audio(lookup, meta, meta["n_valid"] / meta["fps"])
    return None


def read_stretch_audio(lookup: MediaLookup, probed: Probe, start_s: float, duration_s: float) -> np.ndarray | None:
    """Return a time span of a source's audio, with the file, track and gain that curation would choose, or None.

    Args:
        probed: The source, which must have been opened through ``lookup``.
        start_s: The start on the source's own clock, as in ``probed.pts_s``.
    """
    with suppress(*_AUDIO_ERRORS):
        config = recorded_config(DatasetRecord.load(lookup.job.dataset).config).voice
        voice_source = VoiceSource()

        # Without the setting ``voice.find``, curation neither searches the tracks for speech nor reads a separate audio
        # file.
        if config.find and (probed := lookup.with_audio_file(probed)).has_audio:
            try:
                voice_source = VoiceSearch(probed, config, load_speech_finder(VOICE_KEY)).find(start_s, duration_s)
            except UserError:  # This machine lacks the speech detector, so take the likeliest file.
                voice_source = VoiceSource(next(iter(list_voice_sources(probed)), voice_source).from_file)
        return read_voice_audio(probed, voice_source, start_s, duration_s)
    return None


def _read_source_audio(lookup: MediaLookup, meta: dict[str, Any], duration_s: float) -> np.ndarray | None:
    """Read a sample's audio from its source, with the file, track and gain that are recorded in ``meta``.

    Returns:
        The audio from the first frame of ``meta`` on, or None if the source has none there.

    Raises:
        SourceChangedError: If the source or its separate audio file is not the one that was curated.
    """
    probed = lookup.open_source()
    voice_source = VoiceSource.from_meta(meta)
    meta = align_meta_times(meta, probed)
    shown_frames(probed, meta, 1, 1)  # This raises if the source has other frames than when it was curated.
    if voice_source.from_file:
        probed = lookup.with_audio_file(probed)
        if probed.audio_file is None or Path(probed.audio_file.path).stat().st_size != meta["audio_file_bytes"]:
            raise SourceChangedError
    return read_voice_audio(probed, voice_source, get_audio_start_s(meta), duration_s)
