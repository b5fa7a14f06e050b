"""Fit the lip-sync model to the samples of a dataset, for ``faceloom calibrate --sync``.

The model estimates the delay between lips and audio. Fitting it needs no labels, because the samples are assumed to be
in sync. A *talk* holds the lip and audio features of one sample in which somebody speaks.
"""

import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import av
import numpy as np

from faceloom.curation.audio.lip_sync import MARK, LipSync, lip_features, sound_features
from faceloom.curation.audio.speech import SOUND_RATE, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.sync_fit import SpeechRecording, compute_recovered_fraction, fit, speech_in_steps
from faceloom.curation.audio.sync_network import SyncNetwork, mouth_shape
from faceloom.curation.samples import iter_kept_sample_ids
from faceloom.curation.stored_settings import read_weight_versions
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, read_geometry
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.landmarks.record import dequantise
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.whole_files import write_atomic
from faceloom.video.sample_video import read_sound
from faceloom.weights.node_models import bring_to_node

ENOUGH_S = 260.0
"""The seconds of speech that a good fit needs, as measured with ``bench.sync``."""
WANTED_BY = "faceloom calibrate --sync"
"""The command that is named as needing the models, when they are fetched."""
_MIN_SPEECH_S = 60.0
"""With fewer seconds of speech in total, no fit is attempted."""
_MAX_TALKS = 1000
"""The maximum number of samples with speech that are used."""
_MIN_SPEECH_FRACTION = 0.5
"""A sample is used only if at least this fraction of it has speech."""
_NUM_FOLDS = 5
"""The number of folds for cross-validation."""
_NETWORK_CORRELATION = 0.5
"""About how strongly the built-in network's embeddings of lips and audio are correlated during speech."""


class _Talk(NamedTuple):
    """A talk as the input of a fit, and as the output of the built-in network."""

    features: SpeechRecording
    embeddings: SpeechRecording


@dataclass(frozen=True)
class SyncCalibration:
    """The result of :func:`calibrate_sync`.

    Attributes:
        fit: The fitted model.
        num_samples: The number of samples to which it was fitted.
        speech_s: The seconds of speech in them.
        recovered_fraction: The fraction of artificial delays that a fit recovers to within 80 ms, estimated by
            cross-validation.
        found_before: That fraction for Faceloom's built-in model, on the same samples.
    """

    fit: LipSync
    num_samples: int
    speech_s: float
    recovered_fraction: float
    found_before: float


def calibrate_sync(
    dataset: AnyPath, out: AnyPath, report: Callable[[str], None] = lambda _line: None
) -> SyncCalibration:
    """Fit the lip-sync model to the samples in which people talk, and save it. Of a large dataset, only a subset is used.

    Args:
        out: The file to write. Pass it to the setting ``sound.sync_fit``.
        report: Called with a line of progress after each sample.

    Raises:
        UserError: If there is too little speech, if a sample is damaged, or if ``out`` is an existing file of another
            kind.
    """
    dataset = find_dataset(dataset)
    out = location(out)

    # Overwrite only an earlier fit, which begins with `MARK`. Then fetch the speech model, and the reference 3D face
    # with which landmarks are converted to metric units.
    refuse_foreign(out, begins_with(MARK))
    speech_finder = SpeechFinder(bring_to_node({SPEECH_FILE: WANTED_BY})[SPEECH_FILE])
    canonical = read_geometry(landmarker_file(WANTED_BY))

    network = SyncNetwork.read(read_weight_versions(DatasetRecord.load(dataset).config).sync_network)

    talks: list[SpeechRecording] = []
    embedded_talks: list[SpeechRecording] = []
    for num_seen, talk in enumerate(_iter_talks(dataset, speech_finder, canonical, network), 1):
        if talk is not None:
            talks.append(talk.features)
            embedded_talks.append(talk.embeddings)
        report(f"{num_seen} samples, {len(talks)} of them with speech")
        if len(talks) == _MAX_TALKS:
            break
    speech_s = sum(talk.speech_s for talk in talks)
    if speech_s < _MIN_SPEECH_S:
        raise UserError(
            f"the samples of {dataset} have {speech_s:.0f} s of speech, but a fit needs {_MIN_SPEECH_S:.0f} s, "
            f"and is reliable from {ENOUGH_S:.0f} s; curate more footage of people talking, or use the built-in fit"
        )

    # Score the fit by cross-validation, and the built-in model for comparison.
    fold_accuracies = []
    for fold in range(_NUM_FOLDS):
        fold_model = fit([talk for i, talk in enumerate(talks) if i % _NUM_FOLDS != fold])
        fold_accuracies.append(compute_recovered_fraction(fold_model, talks[fold::_NUM_FOLDS]))
    # The network's embeddings are correlated pairs already, so they are scored like a fit's, but without a projection.
    identity = np.eye(embedded_talks[0].lips.shape[1])
    scorer = LipSync(identity, identity, np.full(len(identity), _NETWORK_CORRELATION))
    builtin_accuracy = compute_recovered_fraction(scorer, embedded_talks)

    calibration = SyncCalibration(fit(talks), len(talks), speech_s, float(np.mean(fold_accuracies)), builtin_accuracy)
    provenance = {"dataset": str(dataset), "samples": calibration.num_samples, "speech_s": round(speech_s)}
    write_atomic(out, calibration.fit.to_json(provenance).encode())
    return calibration


def _iter_talks(
    dataset: Path, speech_finder: SpeechFinder, canonical: CanonicalFace, network: SyncNetwork
) -> Iterator[_Talk | None]:
    """Yield the features of each kept sample, or None for a sample that has no usable audio or too little speech."""
    samples = list(iter_kept_sample_ids(dataset, None))
    # The caller may stop early, and the dataset may be ordered by source, so visit it in evenly spaced passes.
    stride = -(-len(samples) // _MAX_TALKS)
    samples = [sample for offset in range(stride) for sample in samples[offset::stride]]
    try:
        # A sample is found by the number of its block and its id (`key`).
        for block, key in samples:
            index = read_index(index_path(dataset, block))
            tar = tar_path(dataset, block)
            fields = {
                name: read_field(tar, index.entry(key, name))
                for name in ("video.mp4", "landmarks.u16.npy", "meta.json")
            }
            yield _extract_talk(fields, speech_finder, canonical, network)
    except (DamageError, LookupError, ValueError) as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None


def _extract_talk(
    fields: dict[str, bytes], speech_finder: SpeechFinder, canonical: CanonicalFace, network: SyncNetwork
) -> _Talk | None:
    """Compute the lip and audio features of a sample, or return None if it has no usable audio or too little speech.

    Args:
        fields: The sample's encoded video, landmarks and metadata, by field name.
    """
    meta = decode_field("meta.json", fields["meta.json"])

    # A short sample is padded by repeating its last frame. `n_valid` counts the frames without that padding.
    num_valid_frames = meta["n_valid"]
    with tempfile.NamedTemporaryFile(suffix=".mp4") as file:
        file.write(fields["video.mp4"])
        file.flush()
        try:
            audio = read_sound(file.name, 0.0, num_valid_frames / meta["fps"], rate=SOUND_RATE, max_channels=1)
        except av.FFmpegError, ValueError:
            return None
    if audio is None:
        return None

    # The audio is mono, `[1, N]`. Its features set the time steps, to which speech flags and lip shapes are resampled.
    audio_features = sound_features(audio[0])
    is_speech = speech_in_steps(speech_finder.probabilities([audio]), len(audio_features))
    if is_speech.mean() < _MIN_SPEECH_FRACTION:
        return None

    points = dequantise(decode_field("landmarks.u16.npy", fields["landmarks.u16.npy"]))[:num_valid_frames]
    width, height = meta["source_wh"]
    mouths = mouth_shape(metric_landmarks(points, width, height, canonical).points)
    times_s = np.array(meta["pts_s"][:num_valid_frames])
    embeddings = network.embed(mouths, times_s, audio[0])
    return _Talk(
        SpeechRecording(lip_features(mouths, times_s, times_s[0], len(audio_features)), audio_features, is_speech),
        SpeechRecording(embeddings.lips, embeddings.audio, is_speech[: len(embeddings.audio)]),
    )
