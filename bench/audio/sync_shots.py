"""Whether the correction of the lip sync helps or harms short shots, alone and within their videos.

    python -m bench.sync_shots FOLDER [--cache FOLDER] [--fps 25]

Each video in the folder should show a different person talking, in one recording. It is tracked once and divided into
shots of 3 to 6 s, of which those with speech at least half of the time are counted. Offsets, splices and dubbing are
made from the audio. Each case is decided as in a build, and for comparison by the linear model's best delay for each
shot on its own, which is how 0.8.0 decided.

Published footage is often out of sync, so a video's true offset is taken to be the best delay of the whole video, by
the linear model at 25 frames per second. The network took its zero from that model, so a bias of both goes unnoticed. A
video is left out if its halves disagree by more than 40 ms, because its offset is then unknown. Only the rows on
rejected voices count all videos.
"""

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import cv2
import numpy as np

from bench.audio.sync import Video, load_videos
from bench.fitting.refitting import choose_newest
from faceloom.curation.audio.lip_sync import MAX_STEPS, STEPS_PER_S, LipSync, lip_features, sound_features
from faceloom.curation.audio.recording_sync import SyncEvidence, decide_sync, measure_evidence
from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH
from faceloom.curation.audio.sync_network import SyncNetwork
from faceloom.curation.config import DEFAULT_SOUND
from faceloom.curation.measure.sound import SoundConfig
from faceloom.curation.measure.sound_limits import AUDIO_LIMITS

LINEAR_MODEL = LipSync.read()
NETWORK = SyncNetwork.read(choose_newest().sync_network)
SOUND = SoundConfig.model_validate(DEFAULT_SOUND)
REFERENCE_FPS = 25
"""The rate at which a video is tracked to find its true offset."""
FRAME_MS = 40
MIN_VIDEO_SPEECH_S = 15


@dataclass(frozen=True, eq=False)
class Shot:
    """A part of a video with some audio. ``offset_ms`` is the true offset between them, or NaN if it is unknown."""

    video: Video
    start_s: float
    stop_s: float
    audio: np.ndarray
    offset_ms: float

    @property
    def speech_s(self) -> float:
        """For how long the video's own audio has speech."""
        return FRAME_S * np.sum(self.video.speech[int(self.start_s / FRAME_S) : int(self.stop_s / FRAME_S)] >= SPEECH)

    @property
    def has_speech(self) -> bool:
        """Whether the shot is counted."""
        return self.speech_s >= (self.stop_s - self.start_s) / 2

    @cached_property
    def lips(self) -> tuple[np.ndarray, np.ndarray]:
        """The lip shapes, and their times from the start of the video."""
        times_s = self.video.times_s - self.video.times_s[0]
        is_inside = (self.start_s <= times_s) & (times_s < self.stop_s)
        return self.video.mouths[is_inside], times_s[is_inside]

    @cached_property
    def evidence(self) -> SyncEvidence:
        """What a build stores for the shot."""
        return measure_evidence(NETWORK, *self.lips, self.audio)

    @cached_property
    def features(self) -> tuple[np.ndarray, np.ndarray]:
        """The features of lips and audio."""
        audio_features = sound_features(self.audio)
        return lip_features(*self.lips, self.start_s, len(audio_features)), audio_features


type Method = Callable[[Sequence[Shot]], list[tuple[float, float]]]
"""Returns the shift in ms and the gain of each shot of a video."""


def decide_pooled(shots: Sequence[Shot]) -> list[tuple[float, float]]:
    """Decide as a build does."""
    decisions = decide_sync([shot.evidence for shot in shots])
    return [(SOUND.choose_delay_ms(decision.get_offset_ms()), float(decision.gains.mean())) for decision in decisions]


def decide_each(shots: Sequence[Shot]) -> list[tuple[float, float]]:
    """Decide for each shot on its own, with the thresholds of 0.8.0."""
    delays = [LINEAR_MODEL.delay(*shot.features) for shot in shots]
    return [(ms * (gain >= 0.2 and abs(ms) > (80 if gain >= 0.3 else 120)), gain) for ms, gain in delays]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--cache", type=Path, help="folder in which the tracked videos are kept for the next run")
    parser.add_argument("--fps", type=int, default=25, help="frames per second to analyse (default: %(default)s)")
    args = parser.parse_args()
    cv2.setNumThreads(1)

    videos_by_fps = {fps: [*load_videos(args.folder, args.cache, fps)] for fps in {REFERENCE_FPS, args.fps}}
    offsets_ms = {video.name: find_published_offset_ms(video) for video in videos_by_fps[REFERENCE_FPS]}
    cases = make_cases(videos_by_fps[args.fps], offsets_ms)
    columns = [dict(score(cases, method)) for method in (decide_each, decide_pooled)]
    print(f"{'':<62}{'each shot':>20}{'pooled':>20}")
    for label in columns[0]:
        cells = (f"{sum(row := column[label])}/{len(row)} {np.mean(row or [0]):6.1%}" for column in columns)
        print(f"{label:<62}" + "".join(f"{cell:>20}" for cell in cells))


def cut_shot(video: Video, start_s: float, stop_s: float, published_ms: float, added_ms: float = 0.0) -> Shot:
    """Return a shot whose lips come later than in the published video by ``added_ms``."""
    first = round((1 + start_s + added_ms / 1000) * SOUND_RATE)
    audio = np.pad(video.sound, SOUND_RATE)[first : first + round((stop_s - start_s) * SOUND_RATE)]
    return Shot(video, start_s, stop_s, audio, published_ms + added_ms)


def find_published_offset_ms(video: Video) -> float:
    """Return the best delay of the whole video, or NaN if its halves disagree."""
    length_s = len(video.sound) / SOUND_RATE
    spans_s = (0, length_s), (0, length_s / 2), (length_s / 2, length_s)
    whole, first, second = (
        (LINEAR_MODEL.scores(*cut_shot(video, *span_s, 0).features).argmax() - MAX_STEPS) * 1000 / STEPS_PER_S
        for span_s in spans_s
    )
    return float(whole) if abs(first - second) <= 40 else np.nan


def make_cases(videos: Sequence[Video], offsets_ms: Mapping[str, float]) -> dict[str, list[list[Shot]]]:
    """Return the videos of each case, as lists of shots. ``offsets_ms`` has each video's published offset by its name."""
    random = np.random.default_rng(0)
    published = []
    for video in videos:
        # A shot begins at an analysed frame, as it does in a build.
        times_s = video.times_s - video.times_s[0]
        offset_ms = offsets_ms.get(video.name, np.nan)
        shots = []
        start_s = 0.0
        while (wanted_s := start_s + random.uniform(3, 5.9)) < times_s[-1]:
            stop_s = float(times_s[times_s.searchsorted(wanted_s)])
            shots.append(cut_shot(video, start_s, stop_s, offset_ms))
            start_s = stop_s
        if any(shot.has_speech for shot in shots):
            published.append(shots)
    known = [shots for shots in published if np.isfinite(shots[0].offset_ms)]
    print(f"{len(published)} videos with speech, {len(known)} of them with a known offset")

    def shift(shots: Sequence[Shot], offset_ms: float) -> list[Shot]:
        return [cut_shot(s.video, s.start_s, s.stop_s, s.offset_ms, offset_ms - s.offset_ms) for s in shots]

    def dub(shot: Shot) -> Shot:
        others = (other for shots in published for other in shots if other.video is not shot.video)
        voices = [other.audio for other in others if other.has_speech and len(other.audio) >= len(shot.audio)]
        voice = voices[random.integers(len(voices))] if voices else shot.audio[::-1]
        return replace(shot, audio=voice[: len(shot.audio)], offset_ms=np.nan)

    # Of each video, take only as many shots as are needed for that much speech.
    counts = (np.cumsum([shot.speech_s for shot in shots]).searchsorted(MIN_VIDEO_SPEECH_S) + 1 for shots in known)
    long = [shots[:count] for shots, count in zip(known, counts, strict=True) if count <= len(shots)]
    in_sync, late, early = ([shift(shots, offset_ms) for shots in long] for offset_ms in (0, 200, -200))
    dubbed = [[*map(dub, shots)] for shots in published]
    return {
        "published": published,
        "in sync": [shift(shots, 0) for shots in known],
        "offset": late + early,
        "spliced": [
            first[index - 1] + second[index]
            for first, second in ((in_sync, late), (early, in_sync), (late, early))
            for index in range(len(long))
        ],
        "dubbed": dubbed,
        "voice-over": [
            [*shots[:index], other, *shots[index + 1 :]]
            for shots, others in zip(published, dubbed, strict=True)
            for index, other in enumerate(others)
        ],
    }


def score(cases: dict[str, list[list[Shot]]], method: Method) -> Iterator[tuple[str, list[bool]]]:
    """Yield the label of each row of the table, and whether it applies to each shot."""
    for name, videos in cases.items():
        groupings = {"in videos": videos}
        if name not in ("spliced", "voice-over"):
            groupings["alone"] = [[shot] for shots in videos for shot in shots]
        for grouping, groups in groupings.items():
            results = [
                (shot, *result)
                for shots in groups
                for shot, result in zip(shots, method(shots), strict=True)
                if shot.has_speech
            ]
            if name == "voice-over":
                dubbed_shots = {shot for shots in cases["dubbed"] for shot in shots}
                results = [result for result in results if result[0] in dubbed_shots]
            label = f"{name}, {grouping}: "
            errors_ms = [(abs(s.offset_ms), abs(s.offset_ms - ms)) for s, ms, _ in results if np.isfinite(s.offset_ms)]
            if errors_ms:
                for limit_ms in 80, 200:
                    yield label + f"worse by over {limit_ms} ms", [new - old > limit_ms for old, new in errors_ms]
            if name in ("offset", "spliced"):
                yield label + "ends within one frame", [new <= FRAME_MS for _, new in errors_ms]
            if name in ("published", "dubbed", "voice-over"):
                yield label + "rejected for the voice", [gain < AUDIO_LIMITS["min_sync_gain"] for *_, gain in results]
            if name == "dubbed":
                yield label + "shifted", [bool(ms) for _, ms, _ in results]


if __name__ == "__main__":
    main()
