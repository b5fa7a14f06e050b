"""An export takes its share of silent and listening clips, and marks them."""

import hashlib

import pyarrow.parquet as pq
import pytest

from faceloom.builder.changes import format_rebuild_command
from faceloom.builder.request import BuildRequest
from faceloom.errors import UserError
from faceloom.exports.record import read_record
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.shards.dataset import DatasetRecord, ledger_path
from tests.exports import coded_footage, export_updates
from tests.exports.coded_footage import Sample, export
from tests.exports.export_updates import decide, prompts, speaking
from tests.exports.requested_clips import request_clips

footage, cut = coded_footage.footage, export_updates.cut
SENTENCES = {"silent": "No one speaks.", "listening": "The person listens silently while someone else speaks."}


@pytest.fixture
def talk(tmp_path, footage):
    """A dataset, and the role of each sample. Four speak, four do not, and the last does both."""
    times = [("speaking", 3, 0)] * 4 + [("silent", 0, 0), ("listening", 0, 3)] * 2 + [("listening", 1, 3)]
    samples = [Sample("abc"[at % 3], at, speaking_s=own, listening_s=other) for at, (_, own, other) in enumerate(times)]
    dataset, roles = speaking(tmp_path, footage, samples, with_people=False), [role for role, _, _ in times]
    path, record = ledger_path(dataset, 0), DatasetRecord.load(dataset)
    pq.write_table(pq.read_table(path).append_column("speaker_role", [roles]), path)
    changed = {"config": record.config | {"window": {}}, "ledger": (hashlib.sha256(path.read_bytes()).hexdigest(),)}
    record.model_copy(update=changed).save(dataset)
    return dataset, {each.id: role for each, role in zip(samples[:-1], roles, strict=False)}


@pytest.mark.parametrize("trainer", ["ltx2", "diffsynth:s2v"])
def test_the_share_can_be_changed_and_is_marked_in_prompt_and_table(tmp_path, talk, trainer):
    dataset, roles = talk
    for share, silent in [(0.2, 1), (0.4, 2), (1, 4), (0, 0)]:
        rows, told = export(dataset, trainer, silent_share=share)
        given = prompts(tmp_path / "out")
        assert (len(given), sum(roles[clip] in SENTENCES for clip in given)) == (4 + silent, silent)
        assert f"a fraction of {silent / (4 + silent):.2f}" in told
        for clip, text in given.items():
            marks = [role for role, sentence in SENTENCES.items() if text.endswith(sentence)]
            assert (marks or ["speaking"]) == [rows[clip]["silence"] or "speaking"] == [roles[clip]]
            assert not marks or "says" not in text


@pytest.mark.parametrize("trainer", ["ltx2", "diffsynth:s2v"])
def test_a_new_caption_keeps_the_mark_and_a_drop_changes_no_other_clip(tmp_path, talk, trainer):
    dataset, roles = talk
    export(dataset, trainer, silent_share=0.2)
    before = prompts(tmp_path / "out")
    (silent,), speaker = [clip for clip in before if roles[clip] in SENTENCES], next(iter(roles))
    decide(dataset, "caption", silent, text="Anna nods")
    decide(dataset, "drop", speaker)
    export(dataset, trainer, silent_share=0.2)
    del before[speaker]
    assert prompts(tmp_path / "out") == before | {silent: f"Anna nods. {SENTENCES[roles[silent]]}"}


@pytest.mark.parametrize(
    ("trainer", "share", "begun_with", "told"),
    [("musubi", 0.2, 0.2, "has no audio"), ("ltx2", 15, 15, "from 0 to 1"), ("ltx2", 0.2, None, "without speech")],
)
def test_a_build_refuses_before_it_begins(tmp_path, trainer, share, begun_with, told):
    config = BuildRequest(tmp_path, tmp_path, trainer, {"silent_share": begun_with}).recipe.make_config()
    with pytest.raises(UserError, match=told):
        request_clips(BuildRequest(tmp_path, tmp_path, trainer, {"silent_share": share}), config)


def test_a_build_passes_its_options_to_the_export_and_to_a_second_cut(tmp_path):
    request = BuildRequest(
        tmp_path, tmp_path, "folder", {"frames": 91, "fps": 30, "control": "Landmarks", "silent_share": 0.1}
    )
    options = request_clips(request, config := request.recipe.make_config()).options
    assert (config.export.fps, options.fps, options.control, options.silent_share) == (30, 30, ("landmarks",), 0.1)
    assert "--fps 30 --control landmarks --silent-share 0.1" in format_rebuild_command("f", tmp_path, request.recipe)


def test_a_build_that_has_no_export_yet_keeps_its_rate_and_asks_for_its_share(tmp_path):
    begun = BuildRequest(tmp_path, tmp_path, "webdataset", {"frames": "61,91", "fps": 30})
    config = begun.recipe.make_config()
    assert request_clips(BuildRequest(tmp_path, tmp_path, "webdataset"), config) == request_clips(begun, config)
    plain = BuildRequest(tmp_path, tmp_path).recipe.make_config()
    assert request_clips(BuildRequest(tmp_path, tmp_path, "webdataset"), plain).target.fps == 24
    config = BuildRequest(tmp_path, tmp_path, "ltx2", {"silent_share": 0.2}).recipe.make_config()
    with pytest.raises(UserError, match="pass --silent-share"):
        request_clips(BuildRequest(tmp_path, tmp_path, "ltx2"), config)


@pytest.mark.parametrize("scope", ["takedowns", "review"])
def test_only_chosen_clips_count_when_an_export_follows_its_dataset(tmp_path, talk, scope):
    dataset, roles = talk
    export(dataset, "ltx2", silent_share=0.5, where=f"clip_id not in {tuple(roles)[:3]}")
    sync_with_dataset(dataset, tmp_path / "out", scope)
    assert read_record(tmp_path / "out").complete


def test_a_new_share_is_recorded_though_it_changes_no_clip(tmp_path, talk):
    for share in (0.2, 0.25):
        export(talk[0], "ltx2", silent_share=share)
        assert read_record(tmp_path / "out").silent_share == share
