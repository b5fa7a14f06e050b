"""Compute and cache the lip shapes and the speaker turns of a shot, which the measures ``speaker`` and ``sound`` share.

The *turns* say who speaks when. ``shot.record`` holds the face's landmarks in each frame, and ``window.others`` has a
shot of its own for each other tracked person in the frame.
"""

import math

import numpy as np

from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.audio.speech import SOUND_RATE, SpeechFinder
from faceloom.curation.audio.sync_network import MOUTH_SIZE, mouth_shape
from faceloom.curation.audio.turns import SpeakerTurns
from faceloom.curation.audio.voices import LipTrack
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.landmarks.geometry import iter_frame_chunks, metric_landmarks


def find_shot_turns(window: SourceWindow, finder: SpeechFinder, version: int) -> SpeakerTurns:
    """Return the speaker turns of the shot that contains ``window``. They are cached for all windows of the shot.

    Args:
        finder: The speech detector.
        version: The version of the ``lip_sync`` weights, with which lips and audio are compared.
    """
    import av

    from faceloom.video.audio.voice_reader import read_voice_audio

    shot = window.shot
    probed = window.shot.probed

    # Read mono audio from ``shot.voice_source``: the file, track and channel that have the voice.
    def read(start_s: float, duration_s: float) -> np.ndarray | None:
        try:
            return (
                read_voice_audio(probed, shot.voice_source, start_s, duration_s, SOUND_RATE, 1)
                if probed.has_audio
                else None
            )
        except av.FFmpegError, ValueError:
            # Audio that cannot be decoded counts as missing, as it does for the sample.
            return None

    if "_turns" not in shot.memo:
        shot_start_s = float(shot.times_s[0])
        shot_stop_s = float(shot.times_s[-1]) + 1 / shot.fps
        lip_sync = LipSync.read(version=version)
        shot.memo["_turns"] = SpeakerTurns(
            measure_shot_lips(shot),
            [*map(measure_shot_lips, window.others)],
            read,
            shot_start_s,
            shot_stop_s,
            finder,
            lip_sync,
        )
    turns: SpeakerTurns = shot.memo["_turns"]
    return turns


def measure_shot_lips(shot: Shot) -> LipTrack:
    """Return the shape of the lips in each analysed frame of ``shot``, and the face's median height. The result is
    cached.

    A shape is the result of ``mouth_shape``, which begins with the gap between the lips in cm. It is NaN where the
    face was lost. The height is in source px, and is infinite if the face was never found.
    """
    from faceloom.curation.character.main_person import face_height_px

    if "_lips" not in shot.memo:
        record = shot.record
        lip_shapes = np.full((len(record), MOUTH_SIZE), np.nan)
        for chunk in iter_frame_chunks(len(record)):  # Work in chunks, because an hour of all landmarks takes 250 MB.
            metric = metric_landmarks(record.points[chunk], record.width, record.height, shot.canonical)
            lip_shapes[chunk] = mouth_shape(metric.points)
        face_heights_px = face_height_px(record.points, record.width, record.height)[record.found]
        shot.memo["_lips"] = LipTrack(
            shot.times_s, lip_shapes, float(np.median(face_heights_px)) if len(face_heights_px) else math.inf
        )
    lips: LipTrack = shot.memo["_lips"]
    return lips
