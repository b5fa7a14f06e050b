"""Lips and turns of a shot, which the measures of audio share."""

import math

import av
import numpy as np

from faceloom.curation._audio.lip_sync import LipSync, lip_shape
from faceloom.curation._audio.speech import SOUND_RATE, SpeechFinder
from faceloom.curation._audio.turns import SpeakerTurns
from faceloom.curation._audio.voices import LipTrack
from faceloom.curation.character._character import face_height_px
from faceloom.curation.footage._soundtrack.hearing import read_voice_audio
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.landmarks.geometry import metric_landmarks, pieces


def find_shot_turns(window: SourceWindow, finder: SpeechFinder, version: int) -> SpeakerTurns:
    """The turns in the shot of ``window``, by this ``version`` of the weights ``lip_sync``. All its windows share them."""
    shot = window.shot
    probed = window.shot.probed

    def read(start_s: float, duration_s: float) -> np.ndarray | None:
        try:
            return (
                read_voice_audio(probed, shot._hearing, start_s, duration_s, SOUND_RATE, 1)
                if probed.has_audio
                else None
            )
        except (av.FFmpegError, ValueError):  # as when the sample's own audio is read
            return None

    if "_turns" not in shot.memo:
        span = float(shot.times_s[0]), float(shot.times_s[-1]) + 1 / shot.fps
        fit = LipSync.read(version=version)
        shot.memo["_turns"] = SpeakerTurns(
            measure_shot_lips(shot), [*map(measure_shot_lips, window.others)], read, *span, finder, fit
        )
    turns: SpeakerTurns = shot.memo["_turns"]
    return turns


def measure_shot_lips(shot: Shot) -> LipTrack:
    """The lips in each analysed frame."""
    if "_lips" not in shot.memo:
        record = shot.record
        shape = np.full((len(record), 3), np.nan)
        for piece in pieces(len(record)):  # because an hour of all points takes 250 MB
            found = metric_landmarks(record.points[piece], record.width, record.height, shot.canonical)
            shape[piece] = lip_shape(found.points)
        heights = face_height_px(record.points, record.width, record.height)[record.found]
        shot.memo["_lips"] = LipTrack(shot.times_s, shape, float(np.median(heights)) if len(heights) else math.inf)
    lips: LipTrack = shot.memo["_lips"]
    return lips
