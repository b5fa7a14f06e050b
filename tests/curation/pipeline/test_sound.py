"""What is heard around a window, from real files with made-up talkers."""

from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import cv2
import numpy as np
import pytest

from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.audio.lip_sync import Delay
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.measure.sound import SoundTools, sound_statistics
from faceloom.curation.selection.window_judge import ShotViews
from faceloom.landmarks.record import LandmarkRecord
from faceloom.video.probe import probe
from tests.curation.pipeline.talking_videos import HEIGHT, POSE, TOOLS, WIDTH, face, video
from tests.curation.talkers import FPS, Talker, talker
from tests.landmarks.synthetic import CANONICAL
from tests.videos import number_of, numbered, write


@dataclass
class ClipSound:
    """Measures the audio around the windows of one tracked face."""

    shots: ShotViews
    tools: SoundTools

    def statistics(self, window: Any) -> dict[str, float]:
        shot, start = self.shots.locate_window(window)
        return sound_statistics(shot, start, start + window.stop - window.start, self.tools)


def heard(path: Path, someone: Talker, starts: tuple[int, ...] = (), tools: SoundTools = TOOLS) -> ClipSound:
    """The sound of the video at ``path``, which shows ``someone``; shots begin at the frames ``starts``."""
    count = len(someone.times_s)
    found = np.isfinite(someone.lips).all(axis=1)
    points = np.stack([face(lips) for lips in someone.lips]).astype(np.float32)
    record = LandmarkRecord(
        points, np.zeros((count, 52), np.float32), np.tile(POSE, (count, 1, 1)), found, WIDTH, HEIGHT
    )
    track: Any = SimpleNamespace(record=record, skin=np.zeros((count, 1, 3)), starts=np.isin(np.arange(count), starts))
    sampling = Sampling(np.arange(count), someone.times_s, FPS, count / FPS)
    census: Any = SimpleNamespace(panel=None)
    clip = TrackedFace("clip", sampling, census, np.ones(count, bool), track, CANONICAL)
    return ClipSound(ShotViews(clip, probe(str(path)), 3), tools)


def window(start: int) -> Any:
    return SimpleNamespace(start=start, stop=start + 49)


@pytest.mark.parametrize(
    ("name", "how"), [("x.mp4", {}), ("x.mov", {"sound_codec": "pcm_s16le"}), ("x.mkv", {"sound_codec": "libopus"})]
)
def test_lips_that_come_later_than_the_sound_have_an_offset_above_0(
    tmp_path: Path, name: str, how: dict[str, Any]
) -> None:
    someone = talker(8, 250)
    found = heard(video(tmp_path / name, someone, someone.sound, **how), someone).statistics(window(30))
    assert found["sync_offset_ms"] == pytest.approx(250, abs=70)
    assert found["sync_gain"] > 0.5
    assert found["speech_share"] > 0.9
    assert found["still_lips_share"] < 0.1


def test_a_track_that_begins_late_is_not_out_of_sync(tmp_path: Path) -> None:
    someone = talker(8)
    path = video(tmp_path / "x.mp4", someone, someone.sound[:, SOUND_RATE:], sound_start=SOUND_RATE)
    found = heard(path, someone).statistics(window(0))
    assert found["sync_offset_ms"] == pytest.approx(0, abs=70)


def test_all_of_a_short_shot_is_compared_and_of_a_long_one_what_is_around_the_window(tmp_path: Path) -> None:
    first, second = talker(20, 200), talker(20, -200, seed=1)
    both = Talker(
        np.concatenate([first.lips, second.lips]),
        np.arange(480) / FPS,
        np.concatenate([first.sound, second.sound], axis=1),
    )
    sound = heard(video(tmp_path / "x.mp4", both, both.sound), both)
    offsets = [sound.statistics(window(start))["sync_offset_ms"] for start in (0, 50, 300, 431)]
    assert offsets == pytest.approx([200, 200, -200, -200], abs=70)
    # The window is too short to tell, but the shot is not.
    assert sound.statistics(window(0))["speech_share"] == sound.statistics(window(431))["speech_share"]


def test_a_voice_over_still_lips_is_told_from_speech(tmp_path: Path) -> None:
    someone = talker(12)
    someone.lips[:72] = someone.lips[0]
    sound = heard(video(tmp_path / "x.mp4", someone, someone.sound), someone, starts=(72,))
    assert sound.statistics(window(0))["still_lips_share"] > 0.9
    assert "sync_offset_ms" not in sound.statistics(window(0))
    assert sound.statistics(window(80))["still_lips_share"] < 0.1


def test_a_voice_is_not_judged_with_little_speech_or_where_the_face_is_often_lost(tmp_path: Path) -> None:
    someone = talker(8)
    quiet = someone.sound.copy()
    quiet[:, quiet.shape[1] // 3 :] = 0
    found = heard(video(tmp_path / "quiet.mov", someone, quiet, sound_codec="pcm_s16le"), someone).statistics(window(0))
    assert found.pop("sync_offset_ms") == pytest.approx(0, abs=70)
    assert found == {"speech_share": pytest.approx(1 / 3, abs=0.02), "still_lips_share": pytest.approx(0, abs=0.05)}
    someone.lips[3::5] = np.nan
    path = video(tmp_path / "lost.mp4", someone, someone.sound)
    assert set(heard(path, someone).statistics(window(0))) == {"speech_share", "still_lips_share", "sync_offset_ms"}


def test_a_shot_without_sound_or_with_one_that_cannot_be_decoded_has_no_statistics(tmp_path: Path) -> None:
    someone = talker(10)
    brief = video(tmp_path / "brief.mp4", someone, someone.sound[:, :SOUND_RATE])
    assert heard(brief, someone, starts=(60,)).statistics(window(60)) == {}
    broken = video(tmp_path / "broken.mov", someone, someone.sound, sound_codec="pcm_s16le")
    broken.write_bytes(broken.read_bytes().replace(b"sowt", b"zzzz"))
    assert heard(broken, someone).statistics(window(0)) == {}


class Watcher:
    """Stands in for SyncNet, and keeps what it is shown."""

    def __init__(self, confidence: float) -> None:
        self.confidence = confidence

    def delay(self, faces: Any, sound: np.ndarray) -> Delay:
        self.faces, self.sound = list(faces), sound
        return Delay(-80.0, self.confidence)


def test_syncnet_sees_25_pictures_a_second_of_the_face_with_their_sound(tmp_path: Path) -> None:
    someone, watcher = talker(6.5), Watcher(3.5)
    frames = [cv2.resize(numbered(i // 12), (WIDTH, HEIGHT)) for i in range(78)]
    path = write(tmp_path / "x.mp4", frames, rate=12, sound=someone.sound, sound_rate=SOUND_RATE)
    tools = replace(TOOLS, syncnet=watcher)  # type: ignore[arg-type]
    found = heard(path, someone, (24,), tools).statistics(window(25))
    assert (found["sync_offset_ms"], found["sync_gain"]) == (-80, 3.5)
    # The shot is from 2 to 6.5 s. The frames tell the second, and the made-up face is in the middle of the picture.
    assert (len(watcher.faces), len(watcher.sound)) == (112, 4.5 * SOUND_RATE)
    assert {face.shape for face in watcher.faces} == {(224, 224, 3)}
    assert [number_of(face) for face in watcher.faces[12::25]] == [2, 3, 4, 5]

    watcher.confidence = 2.5
    assert "sync_offset_ms" not in heard(path, someone, (24,), tools).statistics(window(25))
