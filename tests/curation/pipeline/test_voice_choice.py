"""One video offers several recordings: numbered channels, further tracks, a file beside it. Which one is heard?"""

import json
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest

from faceloom.builder.summary.voice_notes import describe_voice_sources
from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable
from faceloom.curation.audio.config import VoiceConfig
from faceloom.curation.audio.voice_search import VoiceSearch, load_speech_finder
from faceloom.curation.clock import StepClock
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.ledger import write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.curation.selection.voice_sources import StoredVoiceSearch
from faceloom.storage.transfers import StorageConfig
from faceloom.video.audio.voice_reader import read_voice_audio
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from faceloom.weights.models import sha256_of
from tests import fetched
from tests.curation.datasets import record_of
from tests.curation.pipeline.voice_files import (
    FIRST,
    FRAMES,
    GREY,
    MUSIC,
    NOTHING,
    RATE,
    SECONDS,
    TIME,
    found,
    likeness,
    read_voice,
    write,
)
from tests.lean import load_lean

PCM = "pcm_s16le"
NOISE = np.random.default_rng(0).normal(0, 1, len(TIME))
_BITS = np.random.default_rng(1).integers(0, 2, len(TIME) // 20)
TIMECODE = 0.1 - 0.2 * (np.cumsum(np.stack([np.ones_like(_BITS), _BITS], axis=1)) % 2).repeat(10)
"""2400 bits a second. The level flips before each bit, and in the middle of a 1."""


@pytest.fixture(scope="module")
def voice():
    return read_voice()


@pytest.fixture(scope="module")
def other():
    """Other words."""
    return read_voice(start_s=0)


def delayed(sound, seconds):
    return np.pad(sound, (round(seconds * RATE), 0))[: len(sound)]


def in_room(sound):
    echoes = zip((0.023, 0.041, 0.067, 0.097, 0.139), (0.6, 0.5, 0.4, 0.3, 0.2), strict=True)
    return sound + sum(gain * delayed(sound, seconds) for seconds, gain in echoes) + 0.02 * NOISE


def channels(count, **used):
    return [used.get(f"c{index}", NOTHING) for index in range(count)]


def paired(video, audio, **fields):
    sources = LastSourceCache(StorageConfig())
    return sources.with_audio(Clip("set", "a", video, audio_path=audio, **fields), probe(video), StepClock())


def search_shots(path, count):
    """The source of each of the video's shots, and its audio."""
    probed = probe(path)
    search = VoiceSearch(probed, VoiceConfig(), load_speech_finder("this test"))
    sources = [search.find(index * SECONDS, SECONDS) for index in range(count)]
    return sources, [read_voice_audio(probed, each, index * SECONDS, SECONDS) for index, each in enumerate(sources)]


@pytest.mark.parametrize(
    ("track", "codec", "expected"),
    [
        (lambda v: channels(8, c3=v), PCM, 3),
        (lambda v: channels(16, c3=v), PCM, 3),
        (lambda v: channels(9, c8=v), PCM, 8),
        (lambda v: channels(4, c0=v, c2=TIMECODE), PCM, 0),
        (lambda v: channels(4, c0=in_room(v), c1=in_room(v), c2=0.3 * v, c3=TIMECODE), PCM, 2),
        (lambda v: channels(8, c3=v), "flac", 3),  # FLAC calls this channel the subwoofer's
        (lambda v: channels(4, c0=v, c2=TIMECODE), "flac", 0),
    ],
)
def test_only_the_channel_with_the_cleanest_voice_is_heard(tmp_path, voice, track, codec, expected):
    probed = probe(write(tmp_path / "a.mkv", track(voice), codec=codec))
    source, stereo = found(probed)
    assert source == VoiceSource(inputs=(expected,))
    assert likeness(stereo, voice) > 0.999
    assert likeness(read_voice_audio(probed, source, 0, SECONDS, max_channels=1), voice) > 0.999


@pytest.mark.parametrize(
    "track",
    [
        lambda v: channels(6, c0=MUSIC + 0.1 * v, c1=MUSIC + 0.1 * v, c2=v, c3=0.1 * NOISE, c4=0.3 * MUSIC),
        lambda v: channels(6, c0=v + MUSIC, c1=v, c4=MUSIC),
    ],
)
def test_a_surround_mix_stays_whole(tmp_path, voice, track):
    assert found(probe(write(tmp_path / "a.mkv", track(voice))))[0] == VoiceSource()


@pytest.mark.parametrize("crosstalk", [0, 0.1, 0.35])
def test_two_lavaliers_are_both_heard_without_the_room_microphone(tmp_path, voice, other, crosstalk):
    first = np.concatenate([voice, NOTHING])
    second = np.concatenate([NOTHING, other])
    timecode = np.tile(TIMECODE, 2)
    room = np.concatenate([in_room(voice), in_room(other)])
    track = [room, first + crosstalk * second, second + crosstalk * first, timecode]
    probed = probe(write(tmp_path / "a.mkv", track, codec=PCM, frames=GREY * 2))
    source = VoiceSearch(probed, VoiceConfig(), load_speech_finder("this test")).find(0, 2 * SECONDS)
    assert source == VoiceSource(inputs=(1, 2))
    assert likeness(read_voice_audio(probed, source, 0, 2 * SECONDS), first + second) > 0.999


def test_a_shot_follows_the_voice_to_another_channel(tmp_path, voice, other):
    shots = channels(4, c0=voice, c1=TIMECODE), channels(4, c0=TIMECODE, c3=other)
    sources, sounds = search_shots(write(tmp_path / "a.mkv", np.hstack(shots), codec=PCM, frames=GREY * 2), 2)
    assert [source.inputs for source in sources] == [(0,), (3,)]
    assert min(map(likeness, sounds, (voice, other), strict=True)) > 0.999


@pytest.mark.parametrize("count", [2, 4])
def test_a_shot_without_speech_gets_the_videos_channel_and_no_timecode(tmp_path, voice, count):
    shots = channels(count, c0=TIMECODE, c1=voice), channels(count, c0=TIMECODE, c1=0.002 * NOISE)
    sources, sounds = search_shots(write(tmp_path / "a.mkv", np.hstack(shots), codec=PCM, frames=GREY * 2), 2)
    assert sources[0] == sources[1]
    assert likeness(sounds[1], NOISE) > 0.99


@pytest.mark.parametrize(
    ("tracks", "codec"),
    [
        ([channels(4, c0=TIMECODE, c2=MUSIC)], PCM),
        ([channels(4, c0=MUSIC, c2=TIMECODE)], "flac"),
        ([channels(2, c0=TIMECODE, c1=0.1 * MUSIC)], PCM),
        ([[TIMECODE], [MUSIC]], PCM),
    ],
)
def test_a_video_without_speech_gets_no_timecode(tmp_path, tracks, codec):
    assert likeness(found(probe(write(tmp_path / "a.mkv", *tracks, codec=codec)))[1], MUSIC) > 0.999


def test_a_cleaner_dub_is_not_heard_even_where_the_original_is_silent(tmp_path, voice, other):
    original = np.concatenate([voice, voice, NOTHING]) + np.tile(0.01 * NOISE, 3)
    path = write(tmp_path / "a.mkv", [original], [np.tile(other, 3)], frames=GREY * 3)
    assert search_shots(path, 3)[0] == [VoiceSource(track=0)] * 3


def test_a_cleaner_track_with_the_same_words_wins(tmp_path, voice):
    assert found(probe(write(tmp_path / "a.mkv", [in_room(voice)], [voice])))[0] == VoiceSource(track=1)


def test_ordinary_stereo_is_decoded_only_in_its_shots(tmp_path, voice, monkeypatch):
    monkeypatch.setattr("faceloom.curation.audio.voice_search.choose_voice", None)
    track = np.hstack([[voice, 0.7 * voice + 0.3 * MUSIC], [MUSIC, 0.05 * NOISE]])
    assert search_shots(write(tmp_path / "a.mkv", track, frames=GREY * 2), 2)[0] == [VoiceSource()] * 2


@pytest.mark.parametrize(
    ("name", "beside", "options"),
    [
        ("a.wav", lambda own, v: in_room(v), {"codec": PCM}),
        ("a_audio.wav", lambda own, v: in_room(v), {"codec": PCM}),
        ("a.wav", lambda own, v: MUSIC, {"codec": PCM}),
        ("a.wav", lambda own, v: own, {"codec": PCM, "rate": 8000}),
        ("a.wav", lambda own, v: 10 * own, {"codec": PCM}),
        ("a.opus", lambda own, v: own, {"codec": "libopus"}),
        ("a.mp3", lambda own, v: own, {"codec": "libmp3lame"}),
    ],
)
def test_a_backup_or_an_extract_does_not_displace_the_track(tmp_path, voice, name, beside, options):
    own = 0.2 * (voice + 0.003 * NOISE)
    audio = write(tmp_path / name, [beside(own, voice)], frames=None, **options)
    assert found(paired(write(tmp_path / "a.mkv", [own]), audio))[0] == VoiceSource()


def test_the_extract_of_a_track_that_starts_late_does_not_make_the_voice_early(tmp_path, voice):
    track = [voice[round(0.4 * RATE) :]]
    video = write(tmp_path / "a.mkv", track, audio_start_s=0.4)
    source, sound = found(paired(video, write(tmp_path / "a.flac", track, frames=None)))
    assert source == VoiceSource()
    assert likeness(sound[:, RATE:], voice[RATE:]) > 0.999


@pytest.mark.parametrize(("gain", "rate", "lag_s"), [(1, RATE, 0), (0.15, 44_100, 0), (1, RATE, 0.32)])
def test_a_recorder_beats_a_noisy_camera_and_is_aligned_with_it(tmp_path, voice, gain, rate, lag_s):
    camera = in_room(voice)
    camera[RATE : RATE + 2000] += 0.5 * NOISE[:2000]  # a knock
    audio = write(tmp_path / "a.flac", [gain * delayed(voice, lag_s)], frames=None, rate=rate)
    source, sound = found(paired(write(tmp_path / "a.mkv", [camera]), audio))
    assert source.from_file
    lag = np.correlate(sound[0, RATE - 2400 : 2 * RATE + 2400], voice[RATE : 2 * RATE]).argmax() - 2400
    assert abs(lag) <= 0.024 * RATE  # the echoes make the camera seem a little late
    assert likeness(sound[:, RATE + lag : 3 * RATE], voice[RATE:]) > 0.99


@pytest.mark.parametrize(("name", "fields"), [("a.flac", {"prefer_audio_file": True}), ("room.flac", {})])
def test_a_file_that_the_user_names_is_obeyed(tmp_path, voice, name, fields):
    audio = write(tmp_path / name, [in_room(delayed(voice, 0.2))], frames=None)
    assert found(paired(write(tmp_path / "a.mkv", [voice]), audio, **fields))[0] == VoiceSource(from_file=True)


def test_a_former_choice_is_read_without_the_footage_and_made_again_with_it(tmp_path, voice):
    columns = {"from_file": pa.bool_(), "track": pa.int32(), "channel": pa.string(), "gain_db": pa.float64()}
    former = AnalysisStore("a", "checksum")
    former.record_result(
        AnalysisTable("hearings", 1, columns, dict, dict),
        [0.0, SECONDS, -40.0, sha256_of("silero_vad")],
        {"from_file": False, "track": None, "channel": "left", "gain_db": 3.0},
    )
    probed = probe(write(tmp_path / "a.mkv", channels(8, c3=voice), codec=PCM))

    def resolve(tables, footage):
        store = AnalysisStore("a", "checksum", tables, footage=footage)
        return StoredVoiceSearch(store, VoiceConfig(), prefers_file=False).resolve(probed, 0.0, SECONDS), store

    assert resolve(former.to_tables(), False)[0] == VoiceSource(channel="left", gain_db=3.0)
    source, store = resolve(former.to_tables(), True)
    assert source == resolve(store.to_tables(), False)[0] == VoiceSource(inputs=(3,))


def test_samples_have_the_chosen_voice_and_the_summary_counts_the_files(tmp_path, voice):
    work = FaceWork(load_lean("demo", ["voice.find=true", "sample_video.preset=ultrafast"]))
    frames = list(fetched.frames("demo/two_men.mp4")[FIRST : FIRST + FRAMES, :144, 124:])
    decisions = []
    for name, track, beside, expected in (
        ("deck", channels(8, c2=TIMECODE, c3=voice), in_room(voice), VoiceSource(inputs=(3,))),
        ("camera", [in_room(voice)], voice, VoiceSource(from_file=True)),
    ):
        video = write(tmp_path / f"{name}.mkv", track, frames=frames, codec=PCM)
        audio = write(tmp_path / f"{name}.flac", [beside], frames=None)
        ((decision, draft),) = work.decide(Clip("set", name, video, audio_path=audio))
        meta = json.loads(json.dumps(draft.meta))
        assert replace(VoiceSource.from_meta(meta), lag_ms=0) == expected
        (tmp_path / "sample.mp4").write_bytes(draft.fields["video.mp4"])
        start = round((meta["pts_s"][0] + meta.get("audio_lag_ms", 0) / 1000) * RATE)
        assert likeness(read_sound(str(tmp_path / "sample.mp4"), 0, 4), voice[start:]) > 0.98
        decisions.append(decision)
    unmerged = write(tmp_path / "Talk[01].mp4", [voice], frames=None, codec="aac")
    decisions += [decision for decision, _ in work.decide(Clip("set", "Talk[01].mp4", unmerged))]

    (tmp_path / "ledger").mkdir()
    write_fragment(tmp_path, 0, decisions, "run")
    record_of(3).save(tmp_path)
    replaced, unused, audio_only = describe_voice_sources(tmp_path)
    assert "replaced the audio of 1 video (camera)" in replaced
    assert "1 video (deck) was not used" in unused
    assert "Talk[01].mp4" in audio_only
