"""How well audio offsets and other voices are detected on unseen people, and what it costs.

    python -m bench.sync --videos *.mp4 [--fit FILE] [--write]

Each video should show a different person talking, in one shot. Each is left out of the fit in turn. Windows of 4, 8 and
16 s with speech at least half of the time are compared with their own audio, shifted by -400 to +400 ms in steps of 100,
and with the audio of other videos. Errors are relative to the whole video's offset, because published footage is not
always in sync. A window is judged if ``sync_gain`` is at least 0.2. A delay is caught if more than 120 ms are found; the
same in an unshifted video is a false alarm.

``--fit`` also writes the fit to all videos, for `sound.sync_fit`, as `faceloom calibrate --sync` does from a dataset.
``--write`` stores it as a new version of the weights ``lip_sync``.
"""

import argparse
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from bench.fitting.refitting import add_source_option, store_version
from faceloom.curation.analysis.census import census_times
from faceloom.curation.analysis.census_scan import scan_census_frames
from faceloom.curation.analysis.sampling import sample
from faceloom.curation.analysis.track import track_face_in_frames
from faceloom.curation.audio.lip_sync import IN_SYNC_MS, LipSync, lip_features, sound_features
from faceloom.curation.audio.speech import FRAME_S, SOUND_RATE, SPEECH, SPEECH_FILE, SpeechFinder
from faceloom.curation.audio.sync_fit import SpeechRecording, fit, speech_in_steps
from faceloom.curation.audio.sync_network import mouth_shape
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import find_cast
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.model_files import census_weights
from faceloom.landmarks.geometry import metric_landmarks, read_geometry
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from faceloom.weights.models import model_path

LENGTHS_S = (4.0, 8.0, 16.0)
DELAYS_MS = range(-400, 401, 100)
CLEAR_MS = 200
MIN_GAIN = 0.2  # below it, lips and audio match too poorly for their delay to mean anything
LEAST_SPEECH, LEAST_FOUND = 0.5, 0.9
STRANGERS = 20  # other sounds that each window is compared with


@dataclass(frozen=True, eq=False)
class Video:
    """The mouth's shapes ``[T, M]`` at ``times_s[T]``, and the sound from the first of these times on."""

    name: str
    mouths: np.ndarray
    times_s: np.ndarray
    sound: np.ndarray
    speech: np.ndarray

    @property
    def lips(self) -> np.ndarray:
        """The values of ``lip_shape``, ``[T, 3]``."""
        return self.mouths[:, :3]

    def talk(self, start_s: float = 0.0, length_s: float | None = None, delay_ms: float = 0.0) -> SpeechRecording:
        """A part of the video, with lips that come later than they did by ``delay_ms``."""
        length_s = len(self.sound) / SOUND_RATE - start_s if length_s is None else length_s
        first, count = round((start_s + delay_ms / 1000) * SOUND_RATE), round(length_s * SOUND_RATE)
        around = np.pad(self.sound, SOUND_RATE)[first + SOUND_RATE :][:count]
        heard = sound_features(around)
        at_s = self.times_s - self.times_s[0]
        seen = (at_s >= start_s - 0.05) & (at_s < start_s + length_s + 0.05)
        probabilities = self.speech[int(start_s / FRAME_S) :]
        lips = lip_features(self.lips[seen], at_s[seen], start_s, len(heard))
        return SpeechRecording(lips, heard, speech_in_steps(probabilities, len(heard)))


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", nargs="+", type=Path, required=True)
    parser.add_argument("--fit", type=Path, help="file to write the fit to all videos to")
    parser.add_argument("--write", action="store_true", help="store the fit as a new version of the weights")
    add_source_option(parser)
    args = parser.parse_args()
    cv2.setNumThreads(1)

    videos = list(read(args.videos))
    talks = [video.talk() for video in videos]
    print(f"{len(videos)} videos with {sum(talk.speech_s for talk in talks):.0f} s of speech")
    fits = [fit([talk for talk in talks if talk is not own]) for own in talks]
    for video, talk, others in zip(videos, talks, fits, strict=True):
        found = others.delay(talk.lips, talk.sound)
        print(f"  {video.name:<40}{len(talk.speech) / 50:6.1f} s{found.offset_ms:7.0f} ms, gain {found.gain:.2f}")
    print(
        f"{'length':>6}{'windows':>9}{'judged':>8}{'error: median':>15}{'90 %':>8}{'≤ 80 ms':>9}{'caught':>8}{'false':>7}",
        end="",
    )
    print(f"{'other sound: AUC':>18}{'caught at 5 % loss':>20}")
    for length_s in LENGTHS_S:
        print_row(videos, fits, length_s)
    made_from = [{"video": v.name, "speech_s": round(t.speech_s, 1)} for v, t in zip(videos, talks, strict=True)]
    text = fit(talks).to_json(made_from)
    if args.fit:
        args.fit.write_text(text, "utf-8")
    if args.write:
        networks = [*census_weights(CurationConfig()), SPEECH_FILE]
        store_version("lip_sync", lambda path: path.write_text(text), args.videos, args.sources, networks)


def load_videos(folder: Path, cache: Path | None, fps: int) -> Iterator[Video]:
    """Yield the videos of a folder, tracked at up to ``fps``. They come from the cache if they are there."""
    for path in sorted(folder.iterdir()):
        file = cache and cache / f"{path.name}.{fps}.npz"
        if file and file.exists():
            yield Video(path.name, **np.load(file))
            continue
        for video in read([path], fps=fps):
            if file:
                file.parent.mkdir(parents=True, exist_ok=True)
                np.savez(file, mouths=video.mouths, times_s=video.times_s, sound=video.sound, speech=video.speech)
            yield video


def read(paths: Sequence[Path], *, mute_too: bool = False, fps: int = 12) -> Iterator[Video]:
    """Follow the face in each video as curation does, and say what lips and sound cost."""
    config = CurationConfig.model_validate({"video": {"fps": fps}})
    task_file = model_path("face_landmarker", "bench.sync")
    finder, canonical = FaceFinder(task_file, config.census), read_geometry(task_file)
    speech = SpeechFinder(model_path(SPEECH_FILE, "bench.sync"))
    fitted = LipSync.read()
    spent = length = 0.0
    for path in paths:
        probed = probe(str(path))
        sampling = sample(probed, Clip("bench", path.name, str(path)), config.video)
        reader, looks = FrameReader(probed), census_times(sampling.times_s, sampling.fps, config)
        frames = reader.frames(np.searchsorted(probed.pts_s, looks), keep=sampling.indices)
        detections = scan_census_frames(frames, looks, finder, None, config.character)
        cast = find_cast(detections.times_s, detections.faces)
        size = probed.width, probed.height
        frames = reader.frames(sampling.indices)
        track = track_face_in_frames(frames, sampling.times_s, sampling.fps, cast, finder, canonical, size, config)

        began = time.process_time()
        start_s, stop_s = float(sampling.times_s[0]), float(sampling.times_s[-1])
        sound = read_sound(str(path), start_s, stop_s - start_s, probed.joined, SOUND_RATE, 1)
        if sound is None and mute_too:
            sound = np.zeros((1, round((stop_s - start_s) * SOUND_RATE)), np.float32)
        lips = mouth_shape(metric_landmarks(track.record.points, *size, canonical).points)
        if sound is None or np.isfinite(lips).all(axis=1).mean() < LEAST_FOUND:
            print(f"{path.name}: no sound, or the face is lost too often; left out")
            continue
        video = Video(path.name, lips, sampling.times_s, sound[0], speech.probabilities([sound]))
        talk = video.talk()
        fitted.delay(talk.lips, talk.sound)
        spent, length = spent + time.process_time() - began, length + stop_s - start_s
        yield video
    if length:
        print(f"speech, lips and sound took {spent / length:.3f} CPU seconds a second of footage")


def print_row(videos: Sequence[Video], fits: Sequence[LipSync], length_s: float) -> None:
    """The row of the table for windows of ``length_s``."""
    random = np.random.default_rng(0)
    errors, caught, false, own, strange = [], [], [], [], []
    talks = [(video, video.talk(start_s, length_s)) for video in videos for start_s in windows(video, length_s)]
    for video, others in zip(videos, fits, strict=True):
        # Published footage is not always in sync. What counts is how well a further delay is found.
        whole = video.talk()
        published_ms = others.delay(whole.lips, whole.sound).offset_ms
        for start_s in windows(video, length_s):
            for delay_ms in DELAYS_MS:
                talk = video.talk(start_s, length_s, delay_ms - published_ms)
                found = others.delay(talk.lips, talk.sound)
                if delay_ms == 0:
                    own.append(found.gain)
                if found.gain < MIN_GAIN:
                    continue
                errors.append(abs(found.offset_ms - delay_ms))
                if abs(delay_ms) >= CLEAR_MS:
                    caught.append(abs(found.offset_ms) > IN_SYNC_MS)
                elif delay_ms == 0:
                    false.append(abs(found.offset_ms) > IN_SYNC_MS)
            lips = video.talk(start_s, length_s).lips
            foreign = [talk.sound for other, talk in talks if other is not video]
            chosen = random.permutation(len(foreign))[:STRANGERS]
            strange.extend(others.delay(lips, foreign[at]).gain for at in chosen)
    if not errors or not strange:
        print(f"{length_s:4.0f} s{len(own):9}")
        return
    above = np.array(own)[:, None] > np.array(strange)
    lost = np.mean(np.array(strange) < np.quantile(own, 0.05))
    middle, most, near = np.median(errors), np.quantile(errors, 0.9), np.mean(np.array(errors) <= 80)
    row = f"{length_s:4.0f} s{len(own):9}{len(false) / len(own):8.0%}{middle:12.0f} ms{most:5.0f} ms{near:9.0%}"
    print(f"{row}{np.mean(caught):8.0%}{np.mean(false):7.0%}{above.mean():18.2f}{lost:20.0%}", flush=True)


def windows(video: Video, length_s: float) -> Iterator[float]:
    """Where windows begin in which somebody speaks for long enough; they overlap by half."""
    for start_s in np.arange(0, len(video.sound) / SOUND_RATE - length_s + 0.1, length_s / 2):
        speech = video.speech[int(start_s / FRAME_S) : int((start_s + length_s) / FRAME_S)]
        if np.mean(speech >= SPEECH) >= LEAST_SPEECH:
            yield float(start_s)


if __name__ == "__main__":
    main()
