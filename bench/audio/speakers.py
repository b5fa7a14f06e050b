"""How well the measure `speaker` tells speakers from listeners, and finds people who speak at once.

    python -m bench.speakers --talkers talks/*.mp4 --listeners faces/*.mp4 [--conversations FILE…] [--cache DIR]

Each talker is one person who talks, in one shot. Each listener is one who does not, but may smile, nod or pull faces,
and needs no audio.
Faces are tracked once. Their lips and audio are then mixed into dialogues of 30 s with known turns of 4 to 9 s:

- `dialogue`: two people in the picture. Whoever does not speak has the lips of a listener.
- `off screen`: the same, but only one of them is seen.
- `mouthing`: whoever is not heard goes on moving the lips, as in their own video.
- `offset`: a dialogue whose audio is 400 ms early.
- `overlap`: a dialogue in which the listener joins in for 2 to 4 s of each long turn, 6 dB softer to 3 dB louder.
- `2 s, N dB`: the same for just 2 s, with a second voice that is so much louder than the first.
- `small face`: as `overlap`, but the other person's lips are tracked in a copy in H.264 in which the face is 32 px tall.
- `all the time`: both talk throughout, one of them up to 12 dB softer.
- `dubbed`: one person who talks all the time, with the audio of another. It is only in the second table.

Windows last 4 s, and begin every second. Roles are scored where one person has all the speech of a window, which lasts at
least 1 s. An overlap counts where both people have the floor for 2 s of a window, pauses included, and is found if
`speaker_overlap_s` is above the limit of `faceloom build`. A clean window has the person's own voice alone, and is lost if
it breaks either limit. An overlap that breaks either limit is marked. `beside` counts the clean windows within 1 s of an
overlap again.

The second table has the share of the windows in a person's own turns that pass all rules on audio of `build --for ltx2`,
and the share that would pass its limits on statistics of the whole shot. These windows do not overlap.

`--conversations` are real videos of several people, whose windows are listed. `--cache` keeps the tracked faces.

The recorded set for tuning has six talks, which also served to fit the lip-audio model, and nine silent people from
LivePortrait's examples. The test set has five talkers from SkyReels-A1's driving videos (38 s), and four silent people from
the examples of LivePortrait, X-Portrait, Follow-Your-Emoji and MuseTalk. A model chose the listeners by their pictures;
several pull faces, and the loss depends strongly on the listener.
"""

import argparse
import itertools
import math
import pickle
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import cv2
import numpy as np
from scipy.io import wavfile

from bench.audio.speakers_small import shrunk
from bench.audio.sync import Video, read
from faceloom.builder.recipe import BuildRecipe
from faceloom.config import load
from faceloom.curation.audio.lip_sync import LipSync
from faceloom.curation.audio.roles import LISTENING_COLUMN, MAX_OVERLAP_S, OVERLAP_COLUMN, describe_other_voice
from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.turns import SpeakerTurns
from faceloom.curation.audio.voices import LipTrack
from faceloom.curation.config import CurationConfig, with_measures
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.loading.own import LoadedMeasure
from faceloom.curation.measure.sound import SoundTools
from faceloom.curation.measure.speaker import Speaker, summarise_voices
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.curation.rules.table import first_failure
from faceloom.weights.models import model_path

LEVELS_DB = {"2 s, -12 dB": -12, "2 s, -6 dB": -6, "2 s, 0 dB": 0, "2 s, +6 dB": 6}
OVERLAPPING = ("overlap", *LEVELS_DB, "small face")
KINDS = ("dialogue", "off screen", "mouthing", "offset", *OVERLAPPING, "all the time")
SMALL_PX = 32
LENGTH_S, WINDOW_S, FPS = 30, 4, 12
TIMES_S = np.arange(LENGTH_S * FPS) / FPS


@dataclass(frozen=True, eq=False)
class Mixture:
    """Two people's ``lips`` and the ``sound``. In each frame, who has the ``floor[2, T]`` and who is ``heard[2, T]``."""

    lips: list[LipTrack]
    sound: np.ndarray
    floor: np.ndarray
    heard: np.ndarray

    def read(self, start_s: float, duration_s: float) -> np.ndarray:
        """A part of the audio, ``[1, N]``."""
        return self.sound[None, round(start_s * SOUND_RATE) :][:, : round(duration_s * SOUND_RATE)]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--talkers", nargs="+", type=Path, required=True)
    parser.add_argument("--listeners", nargs="+", type=Path, required=True)
    parser.add_argument("--conversations", nargs="+", type=Path, default=[])
    parser.add_argument("--mixtures", type=int, default=30, help="of each kind; twice as many of `overlap`")
    parser.add_argument("--cache", type=Path, help="folder for the tracked faces")
    args = parser.parse_args()
    cv2.setNumThreads(1)

    talkers, listeners = tracked(args.talkers, args.cache), tracked(args.listeners, args.cache)
    small = [tracked(paths, args.cache, SMALL_PX) for paths in (args.talkers, args.listeners)]
    finder = SpeechFinder(model_path(SPEECH_FILE, "bench.speakers"))
    print(f"{'':<14}{'windows':>8}{'judged':>8}{'right':>7}{'clean':>7}{'lost':>6}", end="")
    print(f"{'beside':>8}{'lost':>6}{'overlaps':>10}{'found':>7}{'marked':>8}")
    began, length_s = time.process_time(), 0
    together: Counter[str] = Counter()
    for kind in KINDS:
        counts: Counter[str] = Counter()
        count = args.mixtures * (2 if kind == "overlap" else 1)
        made = list(mixtures(kind, talkers, listeners, count))
        seen = mixtures(kind, small[0], small[1], count, SMALL_PX) if kind == "small face" else made
        for mixture, other in zip(made, seen, strict=True):
            counts += score(mixture, [] if kind == "off screen" else other.lips, finder)
            length_s += 2 * LENGTH_S
        print(row(kind, counts), flush=True)
        together += counts if kind == "overlap" or kind in LEVELS_DB else Counter()
    print(row("2 to 4 s, all", together))
    print(f"{(time.process_time() - began) / length_s:.3f} CPU seconds for a second of one person")
    print(f"{'':<14}{'windows':>8}{'pass':>7}{'by the shot':>13}")
    for kind in ("dialogue", "off screen", "mouthing", "offset", "dubbed"):
        windows = list(passing(kind, mixtures(kind, talkers, listeners, math.comb(len(talkers), 2)), finder))
        print("{:<14}{:8}{:7.0%}{:13.0%}".format(kind, len(windows), *np.mean(windows, axis=0)), flush=True)
    for path in args.conversations:
        print_conversation(path)


def tracked(paths: Sequence[Path], cache: Path | None, face_px: int | None = None) -> list[Video]:
    """The lips and audio of each video; with ``face_px``, of a copy with a face of that height."""
    videos = []
    for path in paths:
        file = cache and cache / (f"{path.name}.{face_px}px.pkl" if face_px else f"{path.name}.pkl")
        if file and file.exists():
            videos.append(pickle.loads(file.read_bytes()))  # noqa: S301 - written below
            continue
        for video in tracked([path], cache) if face_px else itertools.islice(read([path], mute_too=True), 1):
            videos.append(shrunk(path, video, face_px) if face_px else video)
            if file:
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(pickle.dumps(videos[-1]))
    return videos


def mixtures(
    kind: str, talkers: Sequence[Video], listeners: Sequence[Video], count: int, face_px: float = math.inf
) -> Iterator[Mixture]:
    """``count`` of them, of each pair of talkers in turn. A video that is too short is repeated."""
    random, fit = np.random.default_rng(OVERLAPPING.index(kind) if kind in OVERLAPPING else 0), LipSync.read()
    # People in one picture share their delay. Only the montage keeps those of the videos.
    talks = {} if kind == "mouthing" else {video: video.talk() for video in talkers}
    late_s = {video: fit.delay(talk.lips, talk.sound).offset_ms / 1000 for video, talk in talks.items()}
    for pair in itertools.islice(itertools.cycle(itertools.combinations(talkers, 2)), count):
        floor, gains = _floor(random, kind)
        if kind == "dubbed":
            floor, gains = np.ones_like(floor), np.ones_like(gains) * [[0], [1]]
        if kind == "all the time":
            floor, gains = np.ones_like(floor), np.ones_like(gains) * [[1], [10 ** (random.uniform(-12, 0) / 20)]]
        lips, sound, heard = [], np.zeros(LENGTH_S * SOUND_RATE, np.float32), []
        for video, has_floor, gain in zip(pair, floor, gains, strict=True):
            begin_s = random.uniform(0, len(video.sound) / SOUND_RATE)
            shape = _looped(video, begin_s + late_s.get(video, 0.0))
            if kind != "mouthing":
                rest = _looped(listeners[random.integers(len(listeners))], random.uniform(0, LENGTH_S))
                rest += np.nanpercentile(video.lips, [5, 50, 5], axis=0).diagonal() - np.nanmedian(rest, axis=0)
                shape = np.where(has_floor[:, None], shape, rest)
            lips.append(LipTrack(TIMES_S + 0.4 * (kind == "offset"), shape, face_px))
            at = (round(begin_s * SOUND_RATE) + np.arange(len(sound))) % len(video.sound)
            loudness = gain[np.arange(len(sound)) * FPS // SOUND_RATE]
            sound += video.sound[at] * loudness * 0.05 / video.sound.std()
            frames = at[(TIMES_S * SOUND_RATE).astype(int)] // round(FRAME_S * SOUND_RATE)
            heard.append(has_floor & (video.speech[frames] >= SPEECH))
        yield Mixture(lips, sound, floor, np.array(heard))


def _floor(random: np.random.Generator, kind: str) -> tuple[np.ndarray, np.ndarray]:
    """Who talks in each frame, ``[2, T]``, and how loud."""
    gains, start_s, who = np.zeros((2, len(TIMES_S))), 0.0, int(random.integers(2))
    while start_s < LENGTH_S:
        turn_s = random.uniform(4, 9)
        gains[who, (start_s <= TIMES_S) & (start_s + turn_s > TIMES_S)] = 1
        if kind in OVERLAPPING and turn_s > 6:
            both_s = 2 if kind in LEVELS_DB else random.uniform(2, 4)
            first_s = start_s + random.uniform(1, turn_s - both_s)
            level_db = LEVELS_DB[kind] if kind in LEVELS_DB else random.uniform(-6, 3)
            gains[1 - who, (first_s <= TIMES_S) & (first_s + both_s > TIMES_S)] = 10 ** (level_db / 20)
        start_s, who = start_s + turn_s, 1 - who
    return gains > 0, gains


def _looped(video: Video, begin_s: float) -> np.ndarray:
    """The lips at :data:`TIMES_S`, from ``begin_s`` of the video on."""
    at_s = (begin_s + TIMES_S) % (len(video.sound) / SOUND_RATE) + video.times_s[0]
    nearest = np.abs(video.times_s - at_s[:, None]).argmin(axis=1)  # interpolation would hide the tracker's noise
    return np.asarray(video.lips[nearest])


def score(mixture: Mixture, seen: Sequence[LipTrack], finder: SpeechFinder) -> Counter[str]:
    """Count the windows of both people. ``seen`` has the lips of each as the other's windows see them, or nothing."""
    counts: Counter[str] = Counter()
    both = mixture.floor.all(axis=0)
    for own, other in ((0, 1), (1, 0)):
        turns = SpeakerTurns(
            mixture.lips[own], seen[other : other + 1], mixture.read, 0, LENGTH_S, finder, LipSync.read()
        )
        for start_s in range(LENGTH_S - WINDOW_S + 1):
            frames = slice(start_s * FPS, (start_s + WINDOW_S) * FPS)
            found = summarise_voices(turns.between(start_s, start_s + WINDOW_S))
            heard_s = mixture.heard[:, frames].sum(axis=1) / FPS
            marked = (
                describe_other_voice({LISTENING_COLUMN: found["listening_s"], OVERLAP_COLUMN: found["overlap_s"]})
                is not None
            )
            if both[frames].sum() >= 2 * FPS:
                counts.update(overlaps=1, found=found["overlap_s"] > MAX_OVERLAP_S, marked=marked)
            if heard_s.min() > 0 or heard_s.max() < 1:
                continue
            role = "speaking" if heard_s[own] else "listening"
            counts.update(windows=1, judged=found["role"] is not None, right=found["role"] == role)
            if role == "speaking":
                beside = bool(both[max(0, frames.start - FPS) : frames.stop + FPS].any())
                counts.update(clean=1, lost=marked, beside=beside, lost_beside=marked and beside)
    return counts


def passing(kind: str, made: Iterable[Mixture], finder: SpeechFinder) -> Iterator[tuple[bool, bool]]:
    """For each window in a person's own turn, whether it passes the rules of `build`, and the same by the whole shot."""
    with tempfile.TemporaryDirectory() as folder:
        config, file = BuildRecipe("ltx2").make_config(), Path(folder) / "sound.wav"
        tools = SoundTools(finder, LipSync.read())
        by_turn, by_shot = (
            LoadedMeasure(config.sound.model_copy(update={"own_turns": each}).using(tools)) for each in (True, False)
        )
        speaker = LoadedMeasure(Speaker().using(finder), "speaker_")
        probed: Any = SimpleNamespace(path=str(file), joined=False, has_audio=True)
        unused: Any = None  # there are no pictures, and the lips are known
        for mixture in made:
            wavfile.write(file, SOUND_RATE, mixture.sound)
            shots = [Shot(probed, lips.times_s, FPS, unused, unused, {"_lips": lips}) for lips in mixture.lips]
            for own, start in itertools.product(
                range(1 if kind == "dubbed" else 2), range(0, len(TIMES_S), FPS * WINDOW_S)
            ):
                frames = np.arange(start, start + FPS * WINDOW_S)
                if frames[-1] < len(TIMES_S) and mixture.floor[own, frames].all():
                    others = [] if kind in ("off screen", "dubbed") else [shots[1 - own]]
                    window = SourceWindow(shots[own], start, unused, frames, unused, unused, others=others)
                    found = by_turn(window) | speaker(window), by_shot(window)
                    yield first_failure(found[0], config) is None, first_failure(found[1], config) is None


def row(kind: str, counts: Counter[str]) -> str:
    """A row of the table."""

    def share(part: str, whole: str) -> str:
        return f"{counts[part] / counts[whole]:.0%}" if counts[whole] else "-"

    roles = f"{counts['windows']:8}{share('judged', 'windows'):>8}{share('right', 'judged'):>7}"
    clean = f"{counts['clean']:7}{share('lost', 'clean'):>6}"
    beside = f"{counts['beside']:8}{share('lost_beside', 'beside'):>6}"
    overlaps = f"{counts['overlaps']:10}{share('found', 'overlaps'):>7}{share('marked', 'overlaps'):>8}"
    return f"{kind:<14}{roles}{clean}{beside}{overlaps}"


def print_conversation(path: Path) -> None:
    """Curate every person of a real video, and list the samples."""
    settings = ["character.each=true", "window.most=16", "occlusion.hands=false", "sample_video.preset=ultrafast"]
    config = with_measures(load(CurationConfig, None, settings), ["speaker"])
    print(path.name)
    for decision, draft in FaceWork(config).decide(Clip("bench", path.name, str(path))):
        if draft is None:
            print(f"  no sample: {decision.outcome}")
            continue
        where = f"x = {draft.meta['crop_xywh'][0]:4.0f} px, from {draft.meta['pts_s'][0]:4.1f} s"
        seconds = (f"{name} {decision.statistics.get(f'speaker_{name}_s')} s" for name in ("listening", "overlap"))
        print(f"  {where}: {decision.texts.get('speaker_role')}; {', '.join(seconds)}")


if __name__ == "__main__":
    main()
