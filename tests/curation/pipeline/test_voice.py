"""The voice of a real man, put into other files, tracks and channels: what is found, kept, exported and checked."""

import json
from dataclasses import replace

import fsspec
import numpy as np
import pytest

from faceloom.audit.prediction.block import _reselect_clip
from faceloom.builder.summary.audio_notes import describe_audio_issues
from faceloom.curation.clock import StepClock
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.ledger import write_fragment
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.exports.checks.folder_check import check
from faceloom.exports.registry import TARGETS
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.transfers import StorageConfig
from faceloom.video.audio.audio_file import with_audio_file
from faceloom.video.audio.voice_source import VoiceSource
from faceloom.video.errors import UnpairedError
from faceloom.video.probe import probe
from faceloom.video.sample_video import read_sound
from tests import fetched
from tests.curation.datasets import record_of
from tests.curation.pipeline.voice_files import (
    FIRST,
    FRAMES,
    MUSIC,
    NOTHING,
    RATE,
    TIME,
    db,
    found,
    likeness,
    read_voice,
    write,
)
from tests.exports.numbered_footage import dataset_of, export
from tests.lean import load_lean


@pytest.fixture(scope="module")
def voice():
    return read_voice()


@pytest.mark.parametrize(
    ("tracks", "expected"),
    [
        (lambda v: [[v]], VoiceSource()),
        (lambda v: [[v, 0.5 * v]], VoiceSource()),
        (lambda v: [[v, -v]], VoiceSource()),
        (lambda v: [[v, NOTHING]], VoiceSource(channel="left")),
        (lambda v: [[0.08 * v, v]], VoiceSource(channel="right")),
        (lambda v: [[2 * MUSIC, v]], VoiceSource(channel="right")),
        (lambda v: [[NOTHING, NOTHING, v, *[NOTHING] * 3]], VoiceSource()),
        (lambda v: [[v, *[NOTHING] * 5]], VoiceSource(inputs=(0,))),
        (lambda v: [[MUSIC, MUSIC], [v]], VoiceSource(track=1)),
        (lambda v: [[0.1 * v], [MUSIC], [v]], VoiceSource(track=2)),
        (lambda v: [[v, v], [2 * v[::-1]]], VoiceSource(track=0)),
        (lambda v: [[MUSIC, MUSIC], [NOTHING, v]], VoiceSource(track=1, channel="right")),
    ],
)
def test_the_voice_is_heard_on_every_channel_wherever_it_was(tmp_path, voice, tracks, expected):
    hearing, sound = found(probe(write(tmp_path / "a.mkv", *tracks(voice))))
    assert hearing == expected
    assert likeness(sound, voice) > 0.999
    assert db(sound[0]) == pytest.approx(-23, abs=3.1)


def test_two_people_with_a_channel_each_are_both_heard(tmp_path, voice):
    first = TIME < 3
    hearing, sound = found(probe(write(tmp_path / "a.mkv", [voice * first, voice * ~first])))
    assert hearing.channel == "both"
    np.testing.assert_allclose(sound[0], voice, atol=1e-3)


def test_quiet_speech_gets_one_gain_that_does_not_clip(tmp_path, voice):
    quiet = probe(write(tmp_path / "a.mkv", [0.03 * voice]))
    hearing, sound = found(quiet)
    assert db(sound) == pytest.approx(-23, abs=2)
    np.testing.assert_allclose(sound[0], 0.03 * voice * 10 ** (hearing.gain_db / 20), atol=2e-3)
    assert found(quiet, quiet_db=None)[0] == VoiceSource()
    click = 0.2 * (np.arange(len(voice)) == 1000)
    hearing, sound = found(probe(write(tmp_path / "b.mkv", [0.03 * voice + click])))
    assert (hearing.gain_db, np.abs(sound).max()) == pytest.approx((12, 0.79), abs=0.11)


def test_what_is_no_speech_stays_as_it_is(tmp_path, voice):
    hiss = np.random.default_rng(0).normal(0, 0.002, len(TIME))
    for sound in ([hiss], [0.02 * MUSIC, NOTHING]):
        assert found(probe(write(tmp_path / "a.mkv", sound)))[0] == VoiceSource()


@pytest.mark.parametrize(
    ("name", "codec"), [("a.wav", "pcm_s16le"), ("a.m4a", "aac"), ("a.webm", "libopus"), ("a.mp3", "libmp3lame")]
)
def test_an_audio_file_begins_with_the_first_frame(tmp_path, voice, name, codec):
    video = probe(write(tmp_path / "a.mkv", clock_s=3))
    hearing, sound = found(with_audio_file(video, write(tmp_path / name, [voice], frames=None, codec=codec)))
    assert hearing == VoiceSource(from_file=True)
    lag = np.correlate(sound[0, RATE - 2400 : 2 * RATE + 2400], voice[RATE : 2 * RATE]).argmax() - 2400
    assert abs(lag) < 0.008 * RATE


def test_an_audio_file_that_does_not_fit_is_refused(tmp_path, voice):
    video = probe(write(tmp_path / "a.mkv"))
    (tmp_path / "text.wav").write_text("no audio")
    for file, why in {
        write(tmp_path / "a.flac", [voice[: 3 * RATE]], frames=None): "lasts 3.0 s, but the video lasts 4.5 s",
        write(tmp_path / "b.mkv", [voice]): "is a video itself",
        str(tmp_path / "text.wav"): "cannot be read",
        str(tmp_path / "gone.wav"): "does not exist",
    }.items():
        with pytest.raises(UnpairedError, match=why):
            with_audio_file(video, file)


def test_remote_audio_is_fetched_and_is_part_of_the_sources_identity(tmp_path, voice):
    video, url, identities = write(tmp_path / "a.mkv"), f"memory://{tmp_path.name}/a.flac", set()
    for sound in (voice, -voice):
        fsspec.filesystem("memory").put_file(write(tmp_path / "a.flac", [sound], frames=None), url)
        sources = LastSourceCache(StorageConfig())
        probed = sources.with_audio(Clip("set", "a", video, audio_path=url), sources.probe(video), StepClock())
        assert likeness(found(probed)[1], sound) > 0.999
        identities |= {sources.get_combined_checksum(probed), sources.get_combined_checksum(sources.probe(video))}
        sources.close()
    assert len(identities) == 3


def test_a_worker_measures_and_keeps_the_voice_and_names_what_it_cannot_use(tmp_path, voice):
    sets = ["voice.find=true", "sound.required=true", "sound.min_speech_share=0.2", "sample_video.preset=ultrafast"]
    settings = load_lean("demo", [*sets, "run.store_analysis=true"])
    work, frames = FaceWork(settings), list(fetched.frames("demo/two_men.mp4")[FIRST : FIRST + FRAMES, :144, 124:])
    audio = write(tmp_path / "audio.webm", [MUSIC, MUSIC], [0.03 * voice, NOTHING], frames=None, codec="libopus")
    clip = Clip("set", "a", write(tmp_path / "a.mkv", frames=frames), audio_path=audio)

    ((kept, draft),) = work.decide(clip)
    assert kept.outcome == Kept()
    hearing = VoiceSource.from_meta(json.loads(json.dumps(draft.meta)))
    assert hearing == VoiceSource(True, 1, "left", kept.statistics["audio_gain_db"])
    (tmp_path / "sample.mp4").write_bytes(draft.fields["video.mp4"])
    assert db(read_sound(str(tmp_path / "sample.mp4"), 0, 4)) == pytest.approx(-23, abs=3)
    (again,) = _reselect_clip(clip, work._analysis, settings).chosen  # without the footage
    assert (again.window.voice_source, again.guessed_measures) == (hearing, frozenset())

    short = write(tmp_path / "short.flac", [voice[:RATE]], frames=None)
    ((mute, _),) = work.decide(replace(clip, source_key="b", audio_path=short))
    assert mute.outcome == Rejected("no_audio", 1, 0)
    ((alone, _),) = work.decide(Clip("set", "c", audio))
    assert alone.outcome == Rejected("audio_only", 1, 0)
    (tmp_path / "ledger").mkdir()
    write_fragment(tmp_path, 0, [kept, mute, alone], "run")
    record_of(3).save(tmp_path)
    unused, raised = describe_audio_issues(tmp_path)
    assert f"b was read without its audio file: {short} lasts 1.0 s, but the video lasts 4.5 s" in unused
    assert f"most of all in a ({hearing.gain_db:.0f} dB)" in raised


def test_an_export_hears_what_the_sample_records(tmp_path, voice):
    quiet = np.pad(0.1 * voice, (0, RATE // 2))
    audio = tmp_path / "a.mka"
    write(audio, [0 * quiet], [0 * quiet, quiet], frames=None)
    meta = {"audio": "kept", "audio_file_bytes": audio.stat().st_size, **VoiceSource(True, 1, "right", 20.0).to_meta()}
    meta["framed"] = {"crop_xywh": [0, 0, 96, 64], "size": [96, 64]}
    clip = Clip("set", "talk", str(tmp_path / "source.mp4"), audio_path=str(audio))
    dataset = dataset_of(tmp_path, clips=[clip], more=meta)
    record = DatasetRecord.load(dataset)
    record.model_copy(update={"config": {"export": {"sizes": [(96, 64)]}}}).save(dataset)
    (row,), _ = export(dataset, tmp_path / "out", "ltx2", 49, size="96x64")
    sound = read_sound(str(tmp_path / f"out/videos/{row['clip_id']}.mp4"), 0, 2)
    expected = voice[round(0.4 * RATE) :][: 2 * RATE]
    assert (len(sound), likeness(sound, expected)) == (2, pytest.approx(1, abs=0.02))
    assert db(sound) == pytest.approx(db(expected), abs=0.3)
    write(audio, [quiet], frames=None)
    (row,), _ = export(dataset, tmp_path / "later", "ltx2", 49, size="96x64")
    assert "a.mka is not the audio file" in row["message"]


@pytest.mark.parametrize(
    ("tracks", "caption", "fault"),
    [
        (lambda v: [[v, v]], "a man", None),
        (lambda v: [[v, NOTHING]], "a man", "has the voice only on the left channel"),
        (lambda v: [[0.03 * v]], "a man", "has speech at only -5"),
        (
            lambda v: [[MUSIC, MUSIC], [v]],
            "a man",
            "has no speech: the trainer learns a face without its voice; keep only",
        ),
        (lambda v: [[MUSIC]], "A man. No one speaks.", None),
    ],
)
def test_the_check_notices_what_is_wrong_with_the_voice(tmp_path, voice, tracks, caption, fault):
    write(tmp_path / "a.mkv", *tracks(voice))
    (tmp_path / "dataset.json").write_text(json.dumps([{"video": "a.mkv", "caption": caption}]))
    (row,) = check(tmp_path, TARGETS["ltx2"], 49, speech=True)
    assert [fault in str(each) for each in row.faults] == ([True] if fault else [])
