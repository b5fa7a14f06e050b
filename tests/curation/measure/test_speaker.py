"""Who speaks, in dialogues of made-up talkers, and what follows from it for rules, transcripts and exports."""

import itertools
from types import SimpleNamespace

import numpy as np
import pyarrow.parquet as pq
import pytest

from faceloom.builder.request import BuildRequest
from faceloom.curation.accounting.words import label_outcome
from faceloom.curation.audio.other_voices import describe_other_voices
from faceloom.curation.audio.roles import LISTENING_REASON, OVERLAP_REASON, TURNS_REVISION
from faceloom.curation.audio.speech import SOUND_RATE
from faceloom.curation.audio.stored_turns import OTHER_VOICE, OWN_VOICE, StoredTurns
from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.curation.measure.loading.own import DeclaredMeasure, LoadedMeasure
from faceloom.curation.measure.speaker import Speaker
from faceloom.curation.measure.transcript import Transcription
from faceloom.curation.measure.view import Shot, SourceWindow
from faceloom.curation.planning.fingerprints import compute_fingerprints
from faceloom.curation.rules.table import first_failure
from faceloom.errors import UserError
from faceloom.exports.clips.extractor import ClipExtractor
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.prompts.words import build_prompt
from faceloom.landmarks.record import LandmarkRecord
from faceloom.shards.dataset import ledger_path
from faceloom.storage.transfers import StorageConfig
from faceloom.video.probe import probe
from tests.curation.ledgers import decided, write_whole_dataset
from tests.curation.pipeline.talking_videos import HEIGHT, POSE, TOOLS, WIDTH, face, video
from tests.curation.talkers import FPS, Talker, talker
from tests.landmarks.synthetic import CANONICAL
from tests.lean import load_lean

SPEAKER = LoadedMeasure(Speaker().using(TOOLS.speech), "speaker_")
REST = np.array([0.1, 5, 11])


def person(seed, *turns, delay_ms=0, mouthing=False):
    """20 s of somebody who is heard in ``turns``. In between, the lips rest but for a smile, or go on moving."""
    whole = talker(20, delay_ms, seed)

    def within(at_s):
        return np.any([(start <= at_s) & (at_s < stop) for start, stop in [(0, 0), *turns]], axis=0)

    smile = REST + np.clip(np.sin(whole.times_s * 1.5), 0, 0.6)[:, None] * [1.5, 2, 0.5]
    lips = whole.lips if mouthing else np.where(within(whole.times_s - delay_ms / 1000)[:, None], whole.lips, smile)
    return Talker(lips, whole.times_s, whole.sound * within(np.arange(whole.sound.shape[1]) / SOUND_RATE))


def scene(folder, seen, unseen=(), audio=True):
    """A function that gives the window of one of the people who are ``seen``, from a time on."""
    sound = sum(each.sound for each in (*seen, *unseen)) if audio else None
    probed, shots = probe(str(video(folder / "x.mp4", seen[0], sound))), []
    for each in seen:
        count, points = len(each.lips), np.stack([*map(face, each.lips)]).astype(np.float32)
        found = np.isfinite(each.lips).all(axis=1)
        record = LandmarkRecord(
            points, np.zeros((count, 52), np.float32), np.tile(POSE, (count, 1, 1)), found, WIDTH, HEIGHT
        )
        shots.append(Shot(probed, each.times_s, FPS, record, CANONICAL))

    def window(who, start_s):
        others = [shot for shot in shots if shot is not shots[who]]
        return SourceWindow(shots[who], round(start_s * FPS), None, np.arange(48), None, None, others=others)

    return window


def role(window):
    return SPEAKER.compute_results(window)[1].get("speaker_role")


@pytest.fixture(scope="module")
def broken(tmp_path_factory):
    """The rule of ``build --for ltx2`` that a window breaks."""
    folder = tmp_path_factory.mktemp("build")
    request = BuildRequest(folder, folder, "ltx2")
    config = request.recipe.make_config()

    def broken(window):
        found = first_failure(LoadedMeasure(config.sound.using(TOOLS))(window) | SPEAKER(window), config)
        return found and found.rule

    return broken


def test_roles_alternate_in_one_shot_and_only_own_turns_pass(tmp_path, broken):
    window = scene(tmp_path, [person(0, (0, 5), (11, 20)), person(1, (5, 11))])
    for who, (start_s, speaker) in itertools.product((0, 1), [(0.5, 0), (6, 1), (11.5, 0), (16, 0)]):
        expected = ("speaking", None) if who == speaker else ("listening", "speaker_listens")
        assert (role(window(who, start_s)), broken(window(who, start_s))) == expected
    assert (role(window(0, 3)), broken(window(0, 3))) == (None, "speaker_listens")


def test_a_window_stores_who_speaks_when_from_its_first_frame(tmp_path):
    window = scene(tmp_path, [person(0, (0, 5), (11, 20)), person(1, (5, 11))])
    for who, start_s, change_s, speaks_first in [(0, 3, 2, True), (1, 3, 2, False), (0, 10, 1, False)]:
        SPEAKER(measured := window(who, start_s))
        turns = StoredTurns.from_json(measured.texts["turns"])
        assert (turns.turns[0].start_s, turns.turns[-1].end_s) == pytest.approx((-0.6, 4.6))
        times_s = np.arange(48) / FPS
        is_own = (times_s < change_s) == speaks_first
        is_clear = np.abs(times_s - change_s) > 0.4
        assert not (turns.make_mask(OWN_VOICE, 48, FPS) & ~is_own)[is_clear].any()
        assert not (turns.make_mask(OTHER_VOICE, 48, FPS) & is_own)[is_clear].any()
        assert turns.make_mask(OWN_VOICE, 48, FPS)[is_own & is_clear].mean() > 0.8
        assert turns.make_mask(OTHER_VOICE, 48, FPS)[~is_own & is_clear].mean() > 0.8


def test_of_two_people_whose_lips_move_the_better_match_speaks(tmp_path):
    window = scene(tmp_path, [person(0, (0, 10), mouthing=True), person(1, (10, 20), mouthing=True)])
    assert (role(window(0, 3)), role(window(1, 13))) == ("speaking", "speaking")
    assert {role(window(1, 3)), role(window(0, 13))} - {None} == {"listening"}


def test_two_seconds_of_a_second_voice_are_found(tmp_path, broken):
    window = scene(tmp_path, [person(0, (0, 20)), person(1, (11, 13))])
    assert SPEAKER(window(0, 10))["speaker_overlap_s"] == pytest.approx(2, abs=0.7)
    assert [broken(window(0, start_s)) for start_s in (5, 10, 15)] == [None, "speaker_overlap", None]


def test_a_soft_voice_that_goes_on_for_long_is_found(tmp_path, broken):
    soft = person(1, (0, 20))
    window = scene(tmp_path, [person(0, (0, 20)), soft._replace(sound=soft.sound / 4)])
    assert {broken(window(0, start_s)) for start_s in (0, 4, 8, 12, 16)} == {"speaker_overlap"}


def test_neither_jitter_of_parted_lips_nor_short_smiles_are_a_second_voice(tmp_path):
    quiet = person(1)
    jitter = REST + np.random.default_rng(0).normal(0.4, 0.05, quiet.lips.shape)
    smiles = REST + (quiet.times_s % 1.2 < 0.5)[:, None] * [0.7, 1, 0.3]
    for lips in (jitter, smiles):
        window = scene(tmp_path, [person(0, (0, 20)), quiet._replace(lips=lips)])
        assert {SPEAKER(window(0, start_s))["speaker_overlap_s"] for start_s in (0, 8, 16)} == {0}


def test_a_screen_that_shows_the_speaker_is_no_second_voice(tmp_path):
    speaker = person(0, (0, 20))
    screen = speaker._replace(times_s=speaker.times_s + 1 / FPS, sound=0 * speaker.sound)
    window = scene(tmp_path, [speaker, screen])(0, 8)
    assert (role(window), SPEAKER(window)["speaker_overlap_s"]) == ("speaking", 0)


def test_a_voice_off_screen_and_silence(tmp_path, broken):
    window = scene(tmp_path, [person(0, (0, 6))], [person(1, (6, 14))])
    assert [role(window(0, start_s)) for start_s in (1, 8, 15)] == ["speaking", "listening", "silent"]
    assert [broken(window(0, start_s)) for start_s in (1, 8)] == [None, "speaker_listens"]


def test_a_silent_share_lets_silence_and_listening_pass_but_no_mixture_and_no_dubbing(tmp_path):
    config = BuildRequest(tmp_path, tmp_path, "ltx2", {"silent_share": 0.2}).recipe.make_config()

    def broken(window):
        found = first_failure(LoadedMeasure(config.sound.using(TOOLS))(window) | SPEAKER(window), config)
        return found and found.rule

    muted = person(0)
    room = muted._replace(sound=np.random.default_rng(0).normal(0, 1e-3, muted.sound.shape).astype(np.float32))
    assert [broken(scene(tmp_path, [each])(0, 8)) for each in (muted, room)] == ["no_speech", None]
    window = scene(tmp_path, [person(0, (0, 6))], [person(1, (6, 14)), room])
    assert [broken(window(0, start_s)) for start_s in (1, 4, 8, 15)] == [None, "speaker_listens", None, None]
    assert broken(scene(tmp_path, [person(0, mouthing=True)], [person(1, (0, 20))])(0, 8)) == "voice"
    assert broken(scene(tmp_path, [person(0, mouthing=True)], [person(1, (19, 20))])(0, 8)) == "no_speech"


def test_audio_that_is_out_of_sync_is_measured_and_kept_and_makes_no_listener(tmp_path, broken):
    window = scene(tmp_path, [person(0, (0, 10), delay_ms=400), person(1, (10, 20), delay_ms=400)])
    assert (role(window(0, 3)), broken(window(0, 3))) == ("speaking", None)
    sound = BuildRequest(tmp_path, tmp_path, "ltx2").recipe.make_config().sound
    assert LoadedMeasure(sound.using(TOOLS))(window(0, 3))["sync_offset_ms"] == pytest.approx(400, abs=40)


def test_dubbing_is_measured_and_kept_and_makes_no_listener(tmp_path, broken):
    window = scene(tmp_path, [person(0, mouthing=True)], [person(1, (0, 20))])
    for start_s in (0, 8, 16):
        assert broken(window(0, start_s)) == "voice"
        assert role(window(0, start_s)) != "listening"


def test_nothing_is_judged_without_audio_and_a_lost_face_does_not_speak(tmp_path):
    assert SPEAKER.compute_results(scene(tmp_path, [person(0, (0, 20))], audio=False)(0, 0)) == ({}, {})
    lost = person(1)._replace(lips=np.full((240, 3), np.nan))
    window = scene(tmp_path, [person(0, (0, 20)), lost])(0, 8)
    assert (role(window), SPEAKER(window)["speaker_overlap_s"]) == ("speaking", 0)


def test_a_stored_sample_is_judged_by_itself():
    def stored(seen, heard):
        points = np.stack([*map(face, seen.lips[:49])])[..., :2] * [WIDTH, HEIGHT]
        points[:, [33, 263]] = [[260, 200], [360, 200]]
        return SimpleNamespace(length=49, fps=FPS, audio=lambda: heard.sound[0, :65_000], landmarks=lambda _: points)

    speaking = person(0, (0, 20))
    assert (role(stored(speaking, speaking)), role(stored(person(1), speaking))) == ("speaking", "listening")
    assert "speaker_overlap_s" not in SPEAKER(stored(speaking, speaking))


def test_whisper_does_not_hear_a_listener(tmp_path):
    window = scene(tmp_path, [person(0)], [person(1, (0, 20))])(0, 5)
    SPEAKER(window)
    assert set(Transcription()(window).values()) == {None}  # it is not even loaded


def test_only_a_target_that_trains_on_audio_leaves_other_voices_out(tmp_path):
    dataset = tmp_path / "dataset"
    write_whole_dataset(dataset, [[decided(number) for number in range(4)]])
    ledger = pq.read_table(ledger_path(dataset, 0)).append_column("speaker_listening_s", [[0.4, 3.0, 0.0, None]])
    pq.write_table(ledger.append_column("speaker_overlap_s", [[0.0, 0.0, 2.0, None]]), ledger_path(dataset, 0))

    def clips(target, out, **options):
        plan = prepare(dataset, tmp_path / out, target, ExportOptions(caption="a person", **options))
        ((_, kept),) = plan.blocks_left()
        return plan, kept

    plan, kept = clips("ltx2", "own")
    assert [clip.exclusion_reason for clip in kept] == [None, LISTENING_REASON, OVERLAP_REASON, None]
    extractor = ClipExtractor(str(dataset), str(plan.out), plan.target, plan.record.frames, StorageConfig())
    assert extractor.extract(kept[1])[0].exclusion_reason == LISTENING_REASON
    for _, kept in (clips("musubi", "pictures"), clips("ltx2", "all", other_voices=True)):
        assert [clip.exclusion_reason for clip in kept] == [None] * 4
    with pytest.raises(UserError, match=r"contains a different export: .* without --other-voices"):
        clips("ltx2", "own", other_voices=True)


def test_the_user_is_told_how_many_samples_have_another_voice(tmp_path):
    write_whole_dataset(tmp_path, [[decided(number) for number in range(4)]])
    assert describe_other_voices(tmp_path) is None
    ledger = pq.read_table(ledger_path(tmp_path, 0)).append_column("speaker_listening_s", [[0.4, 3.0, 0.0, 1.0]])
    ledger = ledger.append_column("speaker_overlap_s", [[0.0, 0.0, 2.0, 2.0]])
    pq.write_table(ledger, ledger_path(tmp_path, 0))
    assert (
        describe_other_voices(tmp_path)
        == f"3 samples with another voice (2 × {OVERLAP_REASON}, 1 × {LISTENING_REASON})"
    )
    request = BuildRequest(tmp_path, tmp_path, "ltx2")
    assert label_outcome("rejected", "speaker_overlap", request.recipe.make_config()) == OVERLAP_REASON


def test_even_with_other_voices_no_prompt_quotes_them(tmp_path):
    dataset = tmp_path / "dataset"
    write_whole_dataset(dataset, [[decided(number) for number in range(2)]])
    words = Transcript("en", (TimedWord(" Hello", 0.5, 1.0),), (0.0, 4.0)).to_json()
    ledger = pq.read_table(ledger_path(dataset, 0))
    for name, cells in {
        "speaker_listening_s": [0.0] * 2,
        "speaker_overlap_s": [0.0, 2.0],
        "transcript_words": [words] * 2,
    }.items():
        ledger = ledger.append_column(name, [cells])
    pq.write_table(ledger, ledger_path(dataset, 0))
    ((_, kept),) = prepare(
        dataset, tmp_path / "out", "ltx2", ExportOptions(caption="A face.", other_voices=True)
    ).blocks_left()
    assert [build_prompt("ltx2", clip.caption, clip.transcript) for clip in kept] == [
        'A face. The person says: "Hello"',
        "A face.",
    ]


def test_a_run_that_began_with_other_turns_does_not_go_on(monkeypatch):
    configs = [load_lean(None, [f"sound.own_turns={on}", "sound.measure=true"]) for on in ("true", "false")]
    before = [compute_fingerprints(config)["video"] for config in configs]
    monkeypatch.setattr("faceloom.curation.measure.sound.TURNS_REVISION", TURNS_REVISION + 1)
    assert [compute_fingerprints(config)["video"] == was for config, was in zip(configs, before, strict=True)] == [
        False,
        True,
    ]
    assert DeclaredMeasure.from_measure(Speaker()).declaration.revision == str(TURNS_REVISION)


def test_a_build_always_says_who_speaks_but_has_limits_only_where_its_export_would_leave_clips_out(tmp_path):
    def limit(target, **options):
        request = BuildRequest(tmp_path, tmp_path, target, options)
        return request.recipe.make_config().measures["speaker"]["max_overlap_s"]

    assert [limit(None), limit("musubi"), limit("ltx2"), limit("ltx2", other_voices=True)] == [None, None, 0.7, None]
