"""Programmes with a known truth, edited from videos of single talkers."""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
from scenedetect import AdaptiveDetector, ContentDetector, detect

from bench.costs.curation import Video
from faceloom.curation.audio.speech import SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.frames.downscale import shrink_image
from faceloom.video.frame_reader import FrameReader
from faceloom.video.mp4 import AUDIO_RATE, Mp4Writer
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound, sound_blocks
from faceloom.weights.models import model_path

WIDTH, HEIGHT, FPS = 1680, 720, 25
"""Wide enough for three panels that each allow a sample."""
_LEAST_S, _MOST_S = 7.5, 20.0
_LAYOUTS = (1, 1, "cutaway", 2, 1, "title", 3, 1, 2)
_FACE_SHARE = 0.27


@dataclass(frozen=True)
class Talker:
    """One person who talks in ``path`` from ``start_s`` for ``seconds``; ``face`` is x, y and height in px.

    ``cuts_s``, counted from ``start_s``, are faint cuts that only PySceneDetect's more sensitive detector finds.
    """

    path: str
    start_s: float
    seconds: float
    face: tuple[float, float, float]
    cuts_s: tuple[float, ...]


@dataclass(frozen=True)
class Shot:
    """``talkers`` side by side, or a ``title`` or ``cutaway`` without any. ``turns`` say until when which panel is heard."""

    kind: str
    start_s: float
    seconds: float
    talkers: tuple[Talker, ...] = ()
    turns: tuple[tuple[float, int], ...] = ()

    @property
    def end_s(self) -> float:
        """When the next shot begins."""
        return self.start_s + self.seconds

    def edges_s(self, panel: int) -> list[float]:
        """When a panel begins, has a cut of its own, and ends."""
        return [
            self.start_s,
            *(self.start_s + cut for cut in self.talkers[panel].cuts_s if cut < self.seconds),
            self.end_s,
        ]

    def heard(self, time_s: float) -> int:
        """The panel whose voice is heard at a time of the programme."""
        return next((panel for until_s, panel in self.turns if time_s - self.start_s < until_s), self.turns[-1][1])


def talkers_of(videos: Sequence[Video]) -> list[Talker]:
    """The longest shot of each video of 480 lines or more, if it is long enough, shows one face, and is mostly speech."""
    finder = FaceFinder(model_path("face_landmarker", "census"), CensusConfig())
    speech, talkers = SpeechFinder(model_path(SPEECH_FILE, "bench.yields")), []
    for video in videos:
        path = video.clip.path
        if min(video.width, video.height) < 480 or video.duration_s < _LEAST_S:
            continue
        probed = probe(path)
        faces = finder.census(next(FrameReader(probed).frames([len(probed.pts_s) // 2])))
        heard = speech.probabilities(sound_blocks(path, 0, video.duration_s, False, 16_000, 1))
        if (
            len(faces) != 1
            or faces[0].box.height < 0.1 * video.height
            or not len(heard)
            or (heard >= SPEECH).mean() < 0.6
        ):
            continue
        scenes = detect(path, ContentDetector(), start_in_scene=True)
        start, end = max(((a.frame_num, b.frame_num) for a, b in scenes), key=lambda scene: scene[1] - scene[0])
        times_s = probed.pts_s[start:end]
        (face, *_) = finder.census(next(FrameReader(probed).frames([(start + end) // 2])))
        if (seconds := min(_MOST_S, float(times_s[-1] - times_s[0]))) >= _LEAST_S:
            faint = (first.frame_num for first, _ in detect(path, AdaptiveDetector(min_content_val=10)))
            cuts_s = tuple(float(probed.pts_s[cut] - times_s[0]) for cut in faint if start < cut < end)
            talkers.append(Talker(path, float(times_s[0]), seconds, (*face.box.centre, face.box.height), cuts_s))
    return talkers


def frames_of(talker: Talker, most_s: float = _MOST_S) -> tuple[list[np.ndarray], int]:
    """Every frame of the first ``most_s``, at most 1280 px wide and with even sides, and the rate."""
    probed, end_s = probe(talker.path), talker.start_s + min(talker.seconds, most_s)
    shown = np.flatnonzero((talker.start_s <= probed.pts_s) & (probed.pts_s < end_s))
    small = (shrink_image(frame, 1280) for frame in FrameReader(probed).frames(shown))
    return [frame[: len(frame) // 2 * 2, : frame.shape[1] // 2 * 2].copy() for frame in small], round(probed.fps)


def written(path: Path, frames: Sequence[np.ndarray], fps: int) -> Path:
    """``path``, after ``frames`` (uint8 RGB ``[H, W, 3]``) were written to it without sound."""
    with Mp4Writer(str(path), fps, iter(()), crf=20, preset="ultrafast") as writer:
        for frame in frames:
            writer.add(frame)
    return path


def plan(talkers: Sequence[Talker], seconds: float, seed: int) -> list[Shot]:
    """The shots of a programme of at least ``seconds``."""
    random, shots, at_s = np.random.default_rng(seed), [], 0.0
    cast = itertools.cycle([talkers[i] for i in random.permutation(len(talkers))])
    for layout in itertools.cycle(_LAYOUTS):
        if at_s >= seconds:
            break
        if isinstance(layout, str):
            shot = Shot(layout, at_s, round(random.uniform(2, 5) * FPS) / FPS)
        else:
            shown = tuple(itertools.islice(cast, layout))
            longest = min(talker.seconds for talker in shown)
            lasts = int(random.uniform(0.7 if layout == 1 else 0.95, 1) * longest * FPS) / FPS
            speakers = random.permutation(layout)[: max(2, int(lasts / 6))].tolist()
            turns = tuple((lasts * (number + 1) / len(speakers), panel) for number, panel in enumerate(speakers))
            shot = Shot("talk", at_s, lasts, shown, turns)
        shots.append(shot)
        at_s = round(shot.end_s, 2)
    return shots


def write(shots: Sequence[Shot], path: Path) -> None:
    """Write the programme. Seams are in turn a white line, a black gutter, and nothing but the change of the picture."""
    seams = itertools.cycle([(255, 3), (0, 8), (0, 0)])
    with Mp4Writer(str(path), FPS, map(_sound, shots), crf=20, preset="ultrafast") as writer:
        for shot in shots:
            colour, half = next(seams) if len(shot.talkers) > 1 else (0, 0)
            for frame in _frames(shot):
                for seam in range(1, len(shot.talkers)):
                    x = seam * WIDTH // len(shot.talkers)
                    frame[:, x - half : x + half] = colour
                writer.add(frame)


def _sound(shot: Shot) -> np.ndarray:
    sound, at_s = np.zeros((1, round(shot.seconds * AUDIO_RATE)), np.float32), 0.0
    for until_s, panel in shot.turns:
        talker = shot.talkers[panel]
        voice = read_sound(talker.path, talker.start_s, shot.seconds, max_channels=1)
        assert voice is not None
        turn = slice(round(at_s * AUDIO_RATE), round(until_s * AUDIO_RATE))
        sound[:, turn], at_s = voice[:, turn], until_s
    return sound


def _frames(shot: Shot) -> Iterator[np.ndarray]:
    count = round(shot.seconds * FPS)
    if shot.talkers:
        panels = [_panel(talker, count, WIDTH // len(shot.talkers)) for talker in shot.talkers]
        yield from map(np.hstack, zip(*panels, strict=True))
        return
    hills = np.random.default_rng(count).integers(0, 256, (18, 48, 3), np.uint8)
    landscape = cv2.resize(hills, (WIDTH + 2 * count, HEIGHT), interpolation=cv2.INTER_CUBIC)
    title = np.full((HEIGHT, WIDTH, 3), (20, 40, 110), np.uint8)
    cv2.putText(title, "After the break", (420, 380), cv2.FONT_HERSHEY_SIMPLEX, 3, (255, 255, 255), 6)
    for number in range(count):
        yield title if shot.kind == "title" else landscape[:, 2 * number : 2 * number + WIDTH]


def _panel(talker: Talker, count: int, width: int) -> Iterator[np.ndarray]:
    """The talker, cut to fill a panel. Alone in the picture, a narrow video has black bars instead."""
    probed, (x, y, face_px) = probe(talker.path), talker.face
    scale = max(_FACE_SHARE * HEIGHT / face_px, HEIGHT / probed.height, width / probed.width * (width < WIDTH))
    wide, tall = min(probed.width, int(width / scale)), min(probed.height, int(HEIGHT / scale))
    left = int(np.clip(x - wide / 2, 0, probed.width - wide))
    top = int(np.clip(y - 0.36 * tall, 0, probed.height - tall))
    shown = width if width < WIDTH else min(width, round(wide * scale / 2) * 2)
    bar = (width - shown) // 2
    indices = np.searchsorted(probed.pts_s, talker.start_s + np.arange(count) / FPS - 0.5 / probed.fps)
    for frame in FrameReader(probed).frames(indices):
        picture = cv2.resize(frame[top : top + tall, left : left + wide], (shown, HEIGHT))
        yield cv2.copyMakeBorder(picture, 0, 0, bar, bar, cv2.BORDER_CONSTANT)
