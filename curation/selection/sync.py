"""Decide the lip sync of a video once, from all its tracked faces. Windows, samples and exports read that decision.

The evidence of each shot is cached in the store, so that selection can be repeated without the footage.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial

import pyarrow as pa

from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable, NotAnalysed
from faceloom.curation.analysis.store.keys import hash_shot
from faceloom.curation.audio.lip_sync import MAX_STEPS
from faceloom.curation.audio.recording_sync import MIN_SHOT_S, SyncDecision, SyncEvidence, SyncModel, decide_sync
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.packaged import make_voice_key
from faceloom.curation.measure.sound import load_sync_model, measure_shot_sync
from faceloom.curation.measure.view import Shot
from faceloom.curation.selection.candidates import Candidate
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.probe import Probe

SYNC_TABLE: AnalysisTable[SyncEvidence] = AnalysisTable(
    "sync",
    1,
    {"times_s": pa.list_(pa.float64()), "matches": pa.list_(pa.float32()), "weights_s": pa.list_(pa.float64())},
    vars,
    lambda row: SyncEvidence(row["times_s"], row["matches"].reshape(-1, 2 * MAX_STEPS + 1), row["weights_s"]),
)
"""The table of the store that says how well the lips in each shot match the audio, at each delay."""


def needs_video_sync(probed: Probe, config: CurationConfig) -> bool:
    """Return whether the video's sync is decided before any window is judged. SyncNet judges each window instead."""
    return probed.has_audio and config.sound.measure and not config.sound.syncnet


class VideoSync:
    """The lip sync of the faces in one video.

    Args:
        resolve_voice_source: Finds the audio source of a shot's voice, from the file and the shot's start and duration.
    """

    def __init__(
        self,
        store: AnalysisStore,
        config: CurationConfig,
        resolve_voice_source: Callable[[Probe, float, float], VoiceSource],
    ) -> None:
        self._store = store
        self._config = config
        self._resolve_voice_source = resolve_voice_source
        self._shots: list[tuple[str, SyncEvidence]] = []
        """The evidence of each shot, with the name of its face track."""
        self._decisions: dict[str, SyncDecision] = {}

    def decide(self, face_tracks: Iterable[AnalysedFaceTrack]) -> None:
        """Decide for these face tracks, from their own evidence and that of the face tracks of earlier calls.

        A face track gets no decision if its evidence is not stored and there is no footage.
        """
        names = []
        for face_track in face_tracks:
            if face_track.followed and needs_video_sync(face_track.segment.probed, self._config):
                with suppress(NotAnalysed):
                    self._shots += [(face_track.name, evidence) for evidence in self._iter_evidence(face_track)]
                    names.append(face_track.name)

        self._shots.sort(key=lambda shot: shot[1].times_s[0])
        decisions = decide_sync([evidence for _, evidence in self._shots])
        by_name = defaultdict[str, list[SyncDecision]](list)
        for (name, _), decision in zip(self._shots, decisions, strict=True):
            by_name[name].append(decision)
        self._decisions |= {name: SyncDecision.concatenate(by_name[name]) for name in names}

    def find_decision(self, face_track: AnalysedFaceTrack) -> SyncDecision | None:
        """Return the decision for a face track. One that was tracked only for a reviewer's trim is decided now."""
        if face_track.name not in self._decisions:
            self.decide([face_track])
        return self._decisions.get(face_track.name)

    def _iter_evidence(self, face_track: AnalysedFaceTrack) -> Iterator[SyncEvidence]:
        """Yield the evidence of each shot of a tracked face that has any."""
        assert face_track.followed is not None
        tracked_face = face_track.followed
        probed = face_track.segment.probed
        fps = tracked_face.sampling.fps
        for start, stop in tracked_face.shots(self._config.character.max_gap):
            times_s = tracked_face.sampling.times_s[start:stop]
            duration_s = float(times_s[-1] - times_s[0]) + 1 / fps
            if duration_s < MIN_SHOT_S:
                continue
            record = tracked_face.track.record.frames(slice(start, stop))
            voice_source = self._resolve_voice_source(probed, float(times_s[0]), duration_s)
            shot = Shot(probed, times_s, fps, record, tracked_face.canonical, voice_source=voice_source)
            inputs = [hash_shot(shot), *make_voice_key(shot), self._model.fingerprint]
            evidence = self._store.get(SYNC_TABLE, inputs, partial(measure_shot_sync, shot, self._model))
            if len(evidence.times_s):
                yield evidence

    @cached_property
    def _model(self) -> SyncModel:
        """The model that compares lips with audio."""
        return load_sync_model(self._config.sound, self._config.weights)


def get_audio_delay_ms(window: Candidate, config: CurationConfig) -> float:
    """Return the delay that puts the window's audio in sync with the lips, or 0 if the audio is left unchanged.

    A negative delay moves the audio earlier.
    """
    return config.sound.choose_delay_ms(window.statistics.get("sync_offset_ms"))
