"""Correct the lip sync of exported clips where curation has not done so, or not as exactly as the model needs.

An export reads the offsets that curation has decided. Only if the dataset has none is a clip's offset measured while it
is extracted. Its sample, a few seconds, is then all the evidence, so fewer offsets are found than in a build.
"""

from dataclasses import replace
from functools import cache
from pathlib import Path

from faceloom.curation.audio.recording_sync import MIN_SHOT_S, decide_sync, measure_evidence
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.sync_network import SyncNetwork, mouth_shape
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.sound import SoundConfig
from faceloom.exports.clips.takes import ClipSpec, KeptSample
from faceloom.exports.targets.target import Target
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.record import dequantise
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.weights.node_models import bring_to_node
from faceloom.weights.own import WeightsConfig

SYNC_MODELS = {"face_landmarker": "the lip sync of exported clips"}
"""The models that are needed, with their purpose, as :func:`bring_to_node` takes them."""


def lacks_sync(target: Target, config: CurationConfig) -> bool:
    """Return whether the clips carry audio whose sync curation has not measured."""
    return target.carries_audio and not config.sound.measure


def plan_sync(
    clips: list[KeptSample], dataset: Path, block: int, target: Target, config: CurationConfig
) -> list[KeptSample]:
    """Return the clips of a block, with what remains to be done about their sync.

    ``lacks_sync`` is set if the sync must still be measured, and ``audio_delay_ms`` if a measured offset must be
    corrected.
    """
    if lacks_sync(target, config):
        return [replace(clip, lacks_sync=True) for clip in clips]
    sound = config.sound
    max_offset_ms = target.max_offset_ms
    if max_offset_ms is None or not sound.fix_sync or sound.refine_offset:
        return clips

    # The model needs exact sync, but the dataset was built without `refine_offset`, which a build for such a model
    # sets. Curation has then left the small offsets that viewers would not notice. The ledger has each measured offset,
    # so correct those that exceed the model's limit.
    (table,) = LedgerTable(dataset, [block]).iter_samples(["sync_offset_ms"])
    delays_ms = {
        row["clip_id"]: round(offset_ms)
        for row in table.to_pylist()
        if abs(offset_ms := row.get("sync_offset_ms") or 0) > max_offset_ms
    }
    return [replace(clip, audio_delay_ms=delays_ms.get(clip.clip_id, 0)) for clip in clips]


def find_audio_delay_ms(spec: ClipSpec, target: Target) -> int:
    """Return the delay that puts a clip's audio in sync with the lips, or 0 to keep the audio as the dataset has it."""
    if not spec.kept.lacks_sync:
        return spec.kept.audio_delay_ms
    start_s = float(spec.landmarks_s[0])
    duration_s = float(spec.landmarks_s[-1]) - start_s
    if spec.meta["audio"] != "kept" or duration_s < MIN_SHOT_S:
        return 0
    audio = read_voice_audio(spec.probed, VoiceSource.from_meta(spec.meta), start_s, duration_s, SOUND_RATE, 1)
    if audio is None:
        return 0

    canonical, lip_sync = _load_models()
    width, height = spec.meta["source_wh"]
    shapes = mouth_shape(metric_landmarks(dequantise(spec.landmarks), width, height, canonical).points)
    (decision,) = decide_sync([measure_evidence(lip_sync, shapes, spec.landmarks_s, audio[0])])
    sound = SoundConfig(fix_sync=True, max_unfixed_ms=target.max_offset_ms)
    return round(sound.choose_delay_ms(decision.get_offset_ms()))


@cache
def _load_models() -> tuple[CanonicalFace, SyncNetwork]:
    """Load the canonical face and the lip-sync model, once per process."""
    canonical = read_geometry(bring_to_node(SYNC_MODELS)["face_landmarker"])
    return canonical, SyncNetwork.read(WeightsConfig().sync_network)
