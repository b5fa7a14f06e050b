"""The sound that belongs to the videos of the review page, float32 ``[1 or 2, N]`` at 48 kHz; None where there is none."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import av
import numpy as np

from faceloom._review.media.lookup import MediaLookup
from faceloom.curation._audio.finding import VOICE_KEY, VoiceConfig, find_voice, load_speech_finder
from faceloom.curation._pipeline.fetch import SourceChangedError
from faceloom.curation.footage._soundtrack.hearing import VoiceSource, list_voice_sources, read_voice_audio
from faceloom.curation.footage.sample_video import read_sound
from faceloom.curation.footage.video import Probe, VideoError
from faceloom.errors import UserError
from faceloom.exports._cutting.timeline import UnfitError, align_meta_times, get_sound_start_s, shown_frames
from faceloom.exports.cutting import long_enough
from faceloom.exports.plan import read_record
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.index import DamageError

# Pictures without sound are better than none. ValueError: a layout that PyAV does not know.
_UNHEARD = (av.FFmpegError, ValueError, VideoError, UserError, DamageError, UnfitError)


def read_file_audio(path: Path, start_s: float, duration_s: float) -> np.ndarray | None:
    """That of a file of the dataset or its export. Before the file begins, there is silence."""
    with suppress(*_UNHEARD):
        return read_sound(str(path), start_s, duration_s)
    return None


def read_export_audio(lookup: MediaLookup, duration_s: float) -> np.ndarray | None:
    """For an exported video without a track: the export's audio file, the source's audio, or as much as the sample has."""
    assert lookup.job.export is not None
    record = read_record(lookup.job.export)
    target = record.target
    if (file := lookup.find_exported_audio()) is not None:
        return read_file_audio(file, -target.delay / target.fps, duration_s)
    with suppress(*_UNHEARD):
        sample = json.loads(lookup.read_sample_field("meta.json"))
        meta = long_enough(sample, target.fps, target.written(record.frames))
        with suppress(*_UNHEARD):
            return _of_source(lookup, meta, duration_s)
        return read_file_audio(
            lookup.copy_sample_video(), get_sound_start_s(meta) - get_sound_start_s(sample), duration_s
        )
    return None


def read_sample_audio(lookup: MediaLookup, _duration_s: float) -> np.ndarray | None:
    """For a sample's video without a track. It ends where the padding begins."""
    with suppress(*_UNHEARD):
        meta = json.loads(lookup.read_sample_field("meta.json"))
        return _of_source(lookup, meta, meta["n_valid"] / meta["fps"])
    return None


def read_stretch_audio(lookup: MediaLookup, probed: Probe, start_s: float, duration_s: float) -> np.ndarray | None:
    """From ``start_s`` on the clock of the source ``probed``, with the file, track and gain that curation would take."""
    with suppress(*_UNHEARD):
        config = VoiceConfig(**DatasetRecord.load(lookup.job.dataset).config.get("voice", {}))
        hearing = VoiceSource()
        if config.find and (probed := lookup.with_audio_file(probed)).has_audio:
            try:
                hearing = find_voice(probed, start_s, duration_s, config, load_speech_finder(VOICE_KEY))
            except UserError:  # this machine lacks the detector
                hearing = VoiceSource(any(each.from_file for each in list_voice_sources(probed)[:1]))
        return read_voice_audio(probed, hearing, start_s, duration_s)
    return None


def _of_source(lookup: MediaLookup, meta: dict[str, Any], duration_s: float) -> np.ndarray | None:
    probed = lookup.open_source()
    hearing = VoiceSource.from_meta(meta)
    meta = align_meta_times(meta, probed)
    shown_frames(probed, meta, 1, 1)  # raises if it is another file now
    if hearing.from_file:
        probed = lookup.with_audio_file(probed)
        if probed._audio_file is None or Path(probed._audio_file.path).stat().st_size != meta["audio_file_bytes"]:
            raise SourceChangedError
    return read_voice_audio(probed, hearing, get_sound_start_s(meta), duration_s)
