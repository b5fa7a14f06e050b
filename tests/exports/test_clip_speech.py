"""Each clip's role, masks and words in its own time, the pairs of a conversation, and the view of turns."""

import hashlib
import json
import wave

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.audio.clip_speech import SPEECH_KEYS, choose_clip_role
from faceloom.curation.audio.roles import LISTENING_REASON
from faceloom.curation.audio.stored_turns import StoredTurns
from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.curation.rules.table import first_failure
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import find_fragment, store_record
from faceloom.exports.plan import prepare
from faceloom.managing.repack import repack
from faceloom.reading.export_table import ExportTable
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.takedown.findings import Request
from tests import videos
from tests.exports import coded_footage, packed_exports, remote_exports
from tests.exports.coded_footage import Sample
from tests.exports.export_updates import decide, speaking
from tests.exports.take_datasets import INFINITETALK, SIZE, built_for_takes
from tests.takedown.datasets import take

footage, _quick = coded_footage.footage, remote_exports._quick
_small, _no_skeletons = packed_exports._small, coded_footage._no_skeletons
SPEAKS = '[[-0.6,1,"speaking"],[1,1.4,"silent"],[1.4,4.6,"speaking"]]'
LISTENS = SPEAKS.replace("speaking", "listening")
SPEAKS_THEN_LISTENS = '[[-0.6,2,"speaking"],[2,4.6,"listening"]]'


def set_columns(dataset, **columns):
    """Set columns of the first block's ledger."""
    path = ledger_path(dataset, 0)
    table = pq.read_table(path)
    for name, cells in columns.items():
        table = table.drop_columns([name] * (name in table.column_names)).append_column(name, [cells])
    pq.write_table(table, path)
    DatasetRecord.load(dataset).model_copy(update={"ledger": (hashlib.sha256(path.read_bytes()).hexdigest(),)}).save(
        dataset
    )


@pytest.mark.parametrize(
    ("turns", "role"),
    [
        ('[[0,3.4,"speaking"],[3.4,4,"listening"]]', "speaking"),
        ('[[0,3,"speaking"],[3,3.4,"overlap"],[3.4,4,"listening"]]', "mixed"),
        ('[[0,0.2,"speaking"],[0.2,4,"listening"]]', "listening"),
        ('[[0,0.6,"speaking"],[0.6,4,"listening"]]', "mixed"),
        ('[[-1,0,"speaking"],[0,4,"silent"],[4,5,"listening"]]', "silent"),
        ('[[0,4,"mouthing"]]', "mixed"),
        ('[[0,4,"unclear"]]', "mixed"),
    ],
)
def test_a_role_holds_for_the_whole_clip(turns, role):
    assert choose_clip_role(StoredTurns.from_json(turns), 4.0) == role


@pytest.mark.parametrize("late_s", [0.0, 0.3, -0.3])
def test_mask_and_word_begin_with_the_exported_sound_after_any_shift(tmp_path, late_s):
    dataset, flash_s = built_for_takes(tmp_path, INFINITETALK, 5, flash_s=3, late_s=late_s)
    (meta,) = [sample["meta.json"] for sample in faceloom.open(dataset).torch(["meta.json"])]
    click_s = flash_s + late_s
    turns = [[-0.6, click_s, "silent"], [click_s, click_s + 0.8, "speaking"], [click_s + 0.8, 5.6, "silent"]]
    word = TimedWord(" click", meta["pts_s"][0] + click_s, meta["pts_s"][0] + click_s + 0.8)
    set_columns(dataset, turns=[json.dumps(turns)], transcript_words=[Transcript("en", (word,), (0, 6)).to_json()])

    rows, _ = coded_footage.export(dataset, INFINITETALK, "take", size=SIZE)

    (row,) = rows.values()
    with wave.open(str(next((tmp_path / "out").rglob("*.wav")))) as file:
        heard_s = videos.first_click_s(np.frombuffer(file.readframes(10**7), "<i2")[None].astype(float), 16000)
    assert (row["speech_role"], len(row["speaking_mask"])) == ("speaking", row["frames"])
    assert (row["speaking_mask"].index("1"), row["speaking_mask"].count("1")) == (round(25 * heard_s), 20)
    assert json.loads(row["timed_words"])[0]["start_s"] == pytest.approx(heard_s, abs=0.003)

    # The ledger's column of shifts is null here, and must not replace the sample's own shift.
    (sample,) = faceloom.open(dataset).torch([*SPEECH_KEYS, "audio_moved_ms"])
    assert sample["speaking_mask"].shape == sample["other_voice_mask"].shape == (49,)
    assert sample["speaking_mask"].nonzero()[0] == round(12 * heard_s)
    assert json.loads(sample["timed_words"])[0]["start_s"] == pytest.approx(heard_s, abs=0.003)

    (streamed,) = (sample["meta.json"] for sample in faceloom.open(dataset).webdataset([]).decode())
    assert (streamed["speaking_mask"].index("1"), len(streamed["speaking_mask"])) == (round(12 * heard_s), 49)
    assert streamed["timed_words"] == sample["timed_words"]


@pytest.mark.parametrize(
    ("turns", "options", "expected"),
    [
        (SPEAKS_THEN_LISTENS, {}, ("left out", LISTENING_REASON, None)),
        (SPEAKS_THEN_LISTENS, {"other_voices": True}, ("exported", None, "mixed")),
        (LISTENS, {}, ("exported", None, "listening")),
        (None, {}, ("left out", LISTENING_REASON, None)),
    ],
)
def test_a_take_with_another_voice_is_a_marked_listener_or_left_out(tmp_path, monkeypatch, turns, options, expected):
    monkeypatch.setattr("faceloom.exports.clips.reference_images.ReferenceImageWriter.write", lambda *_: None)
    dataset, _ = built_for_takes(tmp_path, "folder", 4.4, longer={"other_voice": LISTENING_REASON})
    set_columns(dataset, speaker_listening_s=[2.0], speaker_overlap_s=[0.0], **({"turns": [turns]} if turns else {}))
    (row,) = coded_footage.export(dataset, "folder", "take", size=SIZE, **options)[0].values()
    assert (row["outcome"], row["message"], row["speech_role"]) == expected
    roles = [json.loads(path.read_text())["speech_role"] for path in tmp_path.glob("out/clips/*.json")]
    assert roles == [*filter(None, expected[2:])]


@pytest.mark.parametrize(
    ("overrides", "rule"),
    [
        ([], None),
        (["sound.min_speech_share=0.5"], "speaker_listens"),
        (["measures.speaker.max_listening_s=1"], "speaker_listens"),
    ],
)
def test_a_generic_take_may_be_a_listener_unless_the_user_limits_that(overrides, rule):
    config = BuildRecipe("webdataset", {"frames": "take"}, overrides=overrides).make_config()
    failure = first_failure({"speaker_speaking_s": 0.0, "speaker_listening_s": 3.0}, config)
    assert (failure and failure.rule) == rule
    assert first_failure({"speaker_speaking_s": 5.0, "speaker_listening_s": 10.0}, config).rule == "speaker_listens"


@pytest.fixture
def conversation(tmp_path, footage):
    """Bob listens to Anna, and later to somebody off screen. Another video has a speaker in those seconds."""
    samples = [Sample("a", 1), Sample("a", 2, person="bob"), Sample("a", 7, person="bob"), Sample("b", 7), Sample("c")]
    dataset = speaking(tmp_path, footage, samples)
    set_columns(dataset, turns=[SPEAKS, LISTENS, LISTENS, SPEAKS, None])
    return dataset, tmp_path / "out", [sample.id for sample in samples]


def read_column(folder, name):
    return dict(zip(*faceloom.open(folder).samples(["clip_id", name]).to_pydict().values(), strict=True))


def test_a_listener_names_the_speaker_while_the_export_has_that_clip(conversation):
    from torch.utils.data import default_collate

    dataset, out, ids = conversation
    packed_exports.export(dataset, out, frames=37, fps=12)
    assert read_column(out, "speaker_clip") == dict.fromkeys(ids) | {ids[1]: ids[0]}
    assert read_column(out, "speech_role") == dict(
        zip(ids, ["speaking", "listening", "listening", "speaking", ""], strict=True)
    )

    (listener,) = faceloom.open(out).torch(SPEECH_KEYS, where="speaker_clip is not null")
    assert listener["other_voice_mask"].tolist() == [not 12 <= frame < 17 for frame in range(37)]
    assert not listener["speaking_mask"].any()
    batch = default_collate([dict(sample["meta.json"]) for sample in faceloom.open(out).torch(["meta.json"])])
    assert sorted(map(len, batch["speaking_mask"])) == [0, 37, 37, 37, 37]

    in_mix = ExportTable(out, faceloom.open(out).read_shard_list(), excluded_ids=pa.chunked_array([ids[:1]]))
    assert in_mix.read(["speaker_clip"], None)[0].to_pylist() == [None] * 4

    decide(dataset, "drop", ids[0])
    packed_exports.export(dataset, out, frames=37, fps=12)
    assert read_column(out, "speaker_clip") == dict.fromkeys(ids[1:])


def test_a_stream_ignores_a_users_own_columns_with_the_names_of_turns_and_words(conversation):
    dataset, _, _ = conversation
    set_columns(dataset, turns=["left", "3", "[1]", "", None], transcript_words=[12.0] * 5)
    metas = [sample["meta.json"] for sample in faceloom.open(dataset).webdataset([]).decode()]
    assert [meta[key] for meta in metas for key in SPEECH_KEYS] == [""] * 20


@pytest.mark.parametrize("cells", [["left", "3", "[1]", '[["a","b"]]', None], [0.5, 1.0, 2.0, 3.0, None]])
def test_sql_and_exports_ignore_a_users_own_column_turns(conversation, cells):
    dataset, out, ids = conversation
    set_columns(dataset, turns=cells)
    assert faceloom.open(dataset).sql("SELECT count(turns) AS n FROM ledger")["n"].to_pylist() == [4]
    assert not len(faceloom.open(dataset).sql("SELECT * FROM turns"))
    packed_exports.export(dataset, out, frames=9)
    assert read_column(out, "speech_role") == dict.fromkeys(ids, "")


def test_a_users_own_column_frames_does_not_change_the_length_of_a_mask(conversation):
    dataset, _, _ = conversation
    set_columns(dataset, frames=[100.0] * 5)
    sample = faceloom.open(dataset).torch(["speaking_mask", "frames"])[0]
    assert (sample["speaking_mask"].shape, sample["frames"]) == ((49,), 100)


@pytest.mark.parametrize(
    "columns",
    [
        {"turns": [SPEAKS, LISTENS, '[[-0.6,0,"listening"],[0,4,"speaking"],[4,4.6,"listening"]]', LISTENS, SPEAKS]},
        {"turns": [None, '[[-0.6,4.5,"speaking"],[4.5,8.6,"listening"]]', None, None, None]},  # in the longer window
        {"speaker_listening_s": [0.0, 3.0, 0.4, 3.0, 0.0]},
    ],
)
def test_no_training_clip_has_the_voice_of_a_held_out_person(tmp_path, footage, columns):
    """Anna listens to Bob in their video, and to a stranger in another. Only Bob fits into the fraction."""
    samples = [Sample("a", 0, person="bob"), Sample("a", 4.25), Sample("a", 8.5), Sample("b"), Sample("c")]
    dataset = speaking(tmp_path, footage, samples)
    bob, _, *others = (sample.id for sample in samples)
    set_columns(dataset, **columns)

    def read_ids(folder):
        return set(faceloom.open(folder).samples(["clip_id"])["clip_id"].to_pylist())

    packed_exports.export(dataset, tmp_path / "out", frames=9, hold_out_people=0.2)
    assert (read_ids(tmp_path / "out"), read_ids(tmp_path / "out/validation")) == (set(others), {bob})

    packed = repack(dataset, tmp_path / "pack", 9, hold_out_people=0.2)
    assert (read_ids(tmp_path / "pack"), read_ids(packed.held_out.path)) == (set(others), {bob})
    assert "1 sample in which a held-out person may be heard" in " ".join(packed.notes)


def test_an_export_that_began_without_speech_keeps_its_keys_and_reads_as_unknown(conversation):
    dataset, out, ids = conversation
    store_record(out, prepare(dataset, out, "webdataset", ExportOptions(9)).record.model_copy(update={"speech": False}))
    packed_exports.export(dataset, out, frames=9)

    assert not {*SPEECH_KEYS} & {*find_fragment(out, 0).column_names, *faceloom.open(out).sample(0)["meta.json"]}
    assert read_column(out, "speech_role") == read_column(out, "speaker_clip") == dict.fromkeys(ids)
    sample = faceloom.open(out).torch(SPEECH_KEYS)[0]
    assert (sample["speech_role"], sample["speaking_mask"].tolist()) == ("", [False] * 9)


def test_sql_lists_the_turns_in_the_time_of_the_source_also_after_a_repack_and_a_takedown(conversation, tmp_path):
    dataset, _, _ = conversation

    def list_turns(folder):
        query = "SELECT source_key, t0_s, t1_s FROM turns WHERE state = 'speaking' ORDER BY ALL"
        return [tuple(row.values()) for row in faceloom.open(folder).sql(query).to_pylist()]

    expected = [("a", 1, 2), ("a", 2.4, 5.083), ("b", 7, 8), ("b", 8.4, 11.083)]
    repack(dataset, tmp_path / "pack", 2, shuffle=1)
    assert list_turns(dataset) == list_turns(tmp_path / "pack") == expected
    listeners = faceloom.open(dataset).sql("SELECT DISTINCT person FROM turns WHERE state = 'listening'")
    assert listeners["person"].to_pylist() == ["bob"]

    take([dataset], Request(sources=("a",)))
    assert list_turns(dataset) == expected[2:]
    assert "listening" not in str(pq.read_table(ledger_path(dataset, 0))["turns"].to_pylist())
