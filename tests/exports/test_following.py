"""An existing export follows drops, restores and captions. Nothing is deleted, and no video is cut twice."""

import json
import os
import shutil
import subprocess
import sys
from itertools import count
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from faceloom.errors import UserError
from faceloom.exports.building.step import sync_existing_export
from faceloom.exports.checks.folder_check import check
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.files import find_exported_file, find_exported_video
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import fragment_path, read_fragment
from faceloom.exports.plan import prepare
from faceloom.exports.record import read_record
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.target import CAPTION
from faceloom.managing.repack import repack
from faceloom.review.export_update import update_export
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.dataset import DatasetRecord, Revision
from faceloom.shards.decisions.decisions import (
    DECISIONS_NAME,
    lease_for_decisions,
    write_decisions,
)
from faceloom.shards.decisions.left_out import DROPPED_REASON, REPLACED_REASON
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.query.selection import parse_sample_quota
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.captions import Caption, read_captions, write_captions
from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import built, ids, video
from tests.exports import coded_footage, empty_exports, export_updates, numbered_footage
from tests.exports.coded_footage import InProcess, Sample, dataset_of, export
from tests.exports.export_updates import decide, for_trainer, prompts, speaking, three, tree, undo
from tests.exports.numbered_footage import two_people
from tests.exports.writing import adapt_to_face_crop, follow_takedowns
from tests.takedown.datasets import take, texts

cut = export_updates.cut

footage, _no_skeletons = coded_footage.footage, coded_footage._no_skeletons
AWKWARD = "=1+2 \"a\" 'b' \\1 {x} $HOME </script><b>\r\n男の人\u2028# end"
ONE_LINE = "=1+2 \"a\" 'b' \\1 {x} $HOME </script><b> 男の人 # end"


@pytest.mark.parametrize("trainer", [name for name, target in TARGETS.items() if not (target.paired or target.packed)])
@pytest.mark.usefixtures("_imagined_face")
def test_every_target_follows_without_cutting(tmp_path, footage, cut, trainer, monkeypatch):
    target, (one, other) = TARGETS[trainer], (Sample("a", 2), Sample("b"))
    dataset, out = speaking(tmp_path, footage, [one, other], with_people=False), tmp_path / "out"
    record = DatasetRecord.load(dataset)  # some trainers take only one size
    record.model_copy(update={"config": record.config | {"export": {"sizes": [coded_footage.WIDE]}}}).save(dataset)
    adapt_to_face_crop(dataset, trainer, monkeypatch)
    frames = next(each for each in count(17) if TARGETS[trainer].accepts_frames(each))
    export(dataset, trainer, frames)
    for part in target.parts & {"pose", "points"}:
        for each in (one, other):
            (out / target.file(part, each.id)).touch()  # these tests draw no skeletons
    shutil.rmtree(tmp_path / "footage")
    before, picture = tree(out), find_exported_video(out, other.id).read_bytes()

    made = decide(dataset, "drop", other.id) + decide(dataset, "caption", one.id, text=AWKWARD)
    with lease_for_decisions(dataset, "review"):
        assert update_export(dataset, out)[0] == "1 clip moved to dropped/, 1 prompt changed"
    assert other.id not in for_trainer(out)
    assert find_exported_video(out, other.id).read_bytes() == picture
    assert (find_exported_file(out, "sound", other.id) is not None) == ("sound" in target.parts)
    words = " ".join(f"w{at}" for at in range(2, 13) if at + 0.15 < 2 + frames / target.fps)
    expected = {
        None: AWKWARD,
        "ltx2": f'{ONE_LINE}. The person says: "{words}"',
        "h3": f"{ONE_LINE}. The person (S1) says: <d>[English] {words}</d>",
    }
    if "caption" in target.parts:
        assert prompts(out) == {one.id: expected[target.speech]}
    else:
        assert (one.id in (out / target.listing).read_text(), "$HOME" in for_trainer(out)) == (True, False)
    assert update_export(dataset, out) == ["the export was already up to date"]

    undo(dataset, made)
    assert update_export(dataset, out)[0] == "1 clip restored, 1 prompt changed"
    assert (tree(out), cut, (out / "dropped").exists()) == (before, [], False)


@pytest.mark.parametrize("trainer", [name for name, target in TARGETS.items() if target.paired])
def test_pairs_follow_and_name_the_command_if_one_must_be_cut(tmp_path, trainer):
    (dataset, anna, bob, pairs), out = two_people(tmp_path), tmp_path / "out"
    decide(dataset, "drop", bob.clip_id)
    numbered_footage.export(dataset, out, trainer, 5, pairs=pairs)
    decide(dataset, "drop", anna.clip_id)
    assert update_export(dataset, out)[-1].startswith("note: no clips are left to train on")
    assert (anna.clip_id in for_trainer(out), len(list(out.glob("dropped/*/*"))), prompts(out)) == (False, 3, {})
    decide(dataset, "keep", anna.clip_id, bob.clip_id)
    decide(dataset, "caption", anna.clip_id, text=AWKWARD)
    with pytest.raises(UserError, match=f"faceloom export-clips .* --for {trainer} --frames 5 --pairs PAIRS --out "):
        update_export(dataset, out)
    assert prompts(out) == {anna.clip_id: AWKWARD}


@pytest.mark.parametrize(
    ("trainer", "frames", "voices", "released"),
    [("ltx2", 49, False, False), ("ltx2", 49, False, True), ("musubi:h3", 124, True, True)],
)
def test_a_prompt_with_words_is_what_cutting_would_give(tmp_path, footage, trainer, frames, voices, released):
    one, other = Sample("a", 1), Sample("b")
    dataset, out = speaking(tmp_path, footage, [one, other]), tmp_path / "out"
    write_captions(dataset, 0, {one.id: Caption("A man says w1 w2 and smiles", "file")})
    export(dataset, trainer, frames, voice_references=voices)
    if released:
        pq.write_table(read_fragment(out, 0).drop_columns(["description", "words"]), fragment_path(out, 0))
    assert update_export(dataset, out) == ["the export was already up to date"]
    write_captions(dataset, 0, {one.id: Caption("A man", "file"), other.id: Caption("w0 w1 w2 w3 w4 w5", "file")})
    assert update_export(dataset, out)[0] == "2 prompts changed"
    followed = prompts(out), read_fragment(out, 0).to_pylist()
    shutil.rmtree(out)
    export(dataset, trainer, frames, voice_references=voices)
    assert followed == (prompts(out), read_fragment(out, 0).to_pylist())
    assert followed[1][0]["words"].startswith("w1 w2")


def test_another_default_caption_rewrites_those_without_their_own(tmp_path, footage):
    dataset, out, (a, b, c) = three(tmp_path, footage)
    decide(dataset, "caption", a, text="mine")
    assert prepare(dataset, out, "musubi", ExportOptions(9, caption="ohwx")).finished
    assert (prompts(out), read_record(out).caption) == ({a: "mine", b: "ohwx", c: "ohwx"}, "ohwx")


def test_a_reviewers_caption_wins_but_is_stored_only_in_a_repacked_dataset(tmp_path):
    dataset, (clip,) = built(tmp_path / "set", one := video("one.mp4")), ids(one)
    write_captions(dataset, 0, {clip: Caption("stored", "file")})
    decide(dataset, "caption", clip, text="mine")
    captions = [SampleCaptions(dataset, reviewed=reviewed).read(0, []) for reviewed in (True, False)]
    assert [{clip_id: caption.text for clip_id, caption in each.items()} for each in captions] == [
        {clip: "mine"},
        {clip: "stored"},
    ]
    repack(dataset, tmp_path / "new", 2)
    assert read_captions(tmp_path / "new", 0) == {clip: Caption("mine", "review")}


def test_only_a_clip_that_has_no_files_is_cut(tmp_path, footage, cut):
    never, lost, aside, edited = samples = [Sample("a"), Sample("b"), Sample("c"), Sample("c", 6)]
    dataset, out = dataset_of(tmp_path, footage, samples, with_people=False), tmp_path / "out"
    decide(dataset, "drop", never.id)
    assert export(dataset, "musubi")[0][never.id]["message"] == DROPPED_REASON
    assert find_exported_video(out, never.id) is None
    (out / f"videos/{edited.id}.txt").write_text("mine")
    decide(dataset, "drop", lost.id, aside.id)
    update_export(dataset, out)
    find_exported_video(out, lost.id).unlink()
    decide(dataset, "keep", never.id, lost.id)
    assert (update_export(dataset, out)[0], cut) == ("2 clips cut", ["Ray", never.id, lost.id])
    write_decisions(dataset, [])
    assert (update_export(dataset, out)[0], len(cut)) == ("1 clip restored", 3)
    assert prompts(out) == dict.fromkeys([never.id, lost.id, aside.id], CAPTION) | {edited.id: "mine"}


def test_a_clip_that_is_dropped_during_a_run_keeps_its_files(tmp_path, footage):
    dataset, out, (a, _, _) = three(tmp_path, footage)
    fragment_path(out, 1).unlink()
    plan = prepare(dataset, out, "musubi", ExportOptions(9))
    decide(dataset, "drop", a)
    InProcess(plan, lambda _: None).run({})
    assert (a in for_trainer(out), find_exported_video(out, a)) == (False, out / f"dropped/videos/{a}.mp4")


@pytest.mark.parametrize("undone", [False, True])
def test_a_kill_at_any_moment_is_made_up_for(tmp_path, footage, monkeypatch, cut, undone):
    dataset, out, (a, b, c) = three(tmp_path, footage, "ltx2")
    decide(dataset, "drop", b)
    update_export(dataset, out)
    first, start = tree(out), shutil.copytree(out, tmp_path / "start")
    made = decide(dataset, "keep", b) + decide(dataset, "drop", c) + decide(dataset, "caption", a, text="new")
    decisions = (dataset / DECISIONS_NAME).read_bytes()
    update_export(dataset, out)
    expected, rename = first if undone else tree(out), os.replace
    for moment in count():
        shutil.rmtree(out)
        shutil.copytree(start, out)
        (dataset / DECISIONS_NAME).write_bytes(decisions)
        steps = count()

        def dying(source, place, moment=moment, steps=steps):
            rename(source, place)
            if not Path(place).name.startswith(("driver", "build.unfinished")) and next(steps) == moment:
                raise KeyboardInterrupt

        with monkeypatch.context() as patched:
            patched.setattr(os, "replace", dying)
            try:
                update_export(dataset, out)
                break
            except KeyboardInterrupt:
                undo(dataset, made * undone)
        assert not any("edited" in line for line in update_export(dataset, out))
        assert tree(out) == expected, moment
    assert (moment > 10, cut) == (True, [])


@pytest.mark.parametrize(
    ("trainer", "cached", "remedy"),
    [
        ("musubi", "cache/96x64/{}_wan_te.safetensors", "without --skip_existing"),
        ("ltx2", ".precomputed/latents/videos/{}.pt", "with --overwrite"),
        ("ai-toolkit", "videos/_t_e_cache/{}_x.safetensors", None),
    ],
)
def test_latents_go_with_their_clip_and_a_stale_cache_is_told(tmp_path, footage, trainer, cached, remedy):
    dataset, out, (a, b, _) = three(tmp_path, footage, trainer)
    (latents := out / cached.format(a)).parent.mkdir(parents=True)
    latents.touch()
    made = decide(dataset, "drop", a) + decide(dataset, "caption", b, text="new")
    assert [line.endswith(remedy) for line in update_export(dataset, out)[1:]] == [True] * bool(remedy)
    assert not latents.exists()
    undo(dataset, made)
    update_export(dataset, out)
    assert latents.exists()


def test_no_note_tells_of_a_cache_that_was_never_made(tmp_path, footage):
    dataset, out, (a, _, _) = three(tmp_path, footage, "musubi")
    decide(dataset, "drop", a)
    assert update_export(dataset, out) == ["1 clip moved to dropped/"]


def test_an_edited_text_stays_until_it_is_deleted(tmp_path, footage):
    dataset, out, (a, _, _) = three(tmp_path, footage, "ai-toolkit")
    (mine := out / f"videos/{a}.txt").write_text("mine")
    decide(dataset, "caption", a, text="new")
    for action in ("drop", "keep", "keep"):
        decide(dataset, action, a)
        assert (str(mine) in update_export(dataset, out)[-1]) == (action == "keep")
    assert mine.read_text() == "mine"
    mine.unlink()
    assert (update_export(dataset, out), mine.read_text()) == (["1 prompt changed"], "new")


def test_an_edited_list_is_kept_until_a_takedown(tmp_path, footage):
    dataset, out, (a, b, _) = three(tmp_path, footage, "ltx2")
    mine = (out / "dataset.json").read_text().replace("portrait", "fine")
    (out / "dataset.json").write_text(mine)
    (out / f"videos/{a}.txt").write_text("not read")
    decide(dataset, "caption", a, text="new")
    assert str(out / "dataset.json.edited-1") in update_export(dataset, out)[2]
    assert json.loads((out / "dataset.json").read_text())[0]["caption"].startswith("new")
    decide(dataset, "drop", b)
    update_export(dataset, out)
    assert [path.read_text() for path in out.glob("*.edited-*")] == [mine]
    take([dataset], Request(sources=("b",)))
    assert follow_takedowns(dataset, out) == 1
    assert b not in texts(out) + " ".join(tree(out))


def test_an_edited_configuration_stays_and_a_moved_one_gets_its_new_paths(tmp_path, footage):
    dataset, out, (a, b, _) = three(tmp_path, footage, "musubi")
    written = (out / "dataset.toml").read_text()
    moved = shutil.copytree(out, tmp_path / "moved")
    assert update_export(dataset, moved) == [
        "updated the paths in the export's file lists, because the folder was moved"
    ]
    assert (moved / "dataset.toml").read_text() == written.replace(str(out), str(moved))
    assert update_export(dataset, moved) == ["the export was already up to date"]

    (out / "dataset.toml").write_text(mine := f"{written}num_repeats = 5\n")
    decide(dataset, "drop", a)
    update_export(dataset, out)
    assert ((out / "dataset.toml").read_text(), list(out.glob("*.edited-*"))) == (mine, [])

    both = shutil.move(out, tmp_path / "both")
    update_export(dataset, both)
    assert (both / "dataset.toml").read_text() == mine.replace(str(out), str(both))

    decide(dataset, "drop", b)
    released = shutil.copytree(
        both, tmp_path / "released", ignore=shutil.ignore_patterns("relocate.py", "*places.json", ".configuration")
    )
    assert "dataset.toml.edited-1" in " ".join(update_export(dataset, released))
    assert (released / "dataset.toml.edited-1").read_text() == (both / "dataset.toml").read_text()
    assert str(released) in (released / "dataset.toml").read_text()
    assert (released / "relocate.py").exists()


def test_a_takedown_deletes_the_reference_of_a_dropped_clip(tmp_path, footage, cut):
    own, lender = Sample("a"), Sample("b")
    dataset, out = dataset_of(tmp_path, footage, [own], [lender]), tmp_path / "out"
    assert export(dataset)[0][own.id]["reference_sample"] == lender.id
    decide(dataset, "drop", own.id, lender.id)
    update_export(dataset, out)
    take([dataset], Request(sources=("b",)))
    follow_takedowns(dataset, out)
    assert {each.name for each in out.glob("dropped/*/*")} == {f"{own.id}.{end}" for end in ("mp4", "json", "wav")}
    assert lender.id not in texts(out)


def test_a_clip_that_needs_another_reference_is_cut_alone_and_its_edits_are_kept(tmp_path, footage, cut):
    own, lender, other = Sample("a"), Sample("b"), Sample("c", person="bob")
    dataset, out = dataset_of(tmp_path, footage, [own, lender, other]), tmp_path / "out"
    export(dataset)
    (out / f"clips/{own.id}.json").write_text('{"caption": "mine"}')
    lender.chosen = False
    coded_footage.write_people(dataset, [own, lender, other])
    assert update_export(dataset, out)[0] == "1 clip moved to dropped/, 1 cut"
    assert (cut, (out / f"{own.id}.json.edited-1").read_text()) == (["Ray", own.id], '{"caption": "mine"}')


def test_a_dropped_sample_lends_no_image_where_the_export_does_not_say_whose_it_has(tmp_path, footage, cut):
    own, near, other = samples = Sample("a"), Sample("a", 6), Sample("b")
    dataset, out = dataset_of(tmp_path, footage, samples, with_people=False), tmp_path / "out"
    export(dataset)
    image, before = out / f"clips/{own.id}.png", tree(out)
    assert coded_footage.shown(image)[1] == 6
    made = decide(dataset, "drop", own.id, near.id, other.id)
    update_export(dataset, out)
    undo(dataset, made)
    assert (update_export(dataset, out), tree(out), cut) == (["3 clips restored"], before, [])
    decide(dataset, "drop", own.id, near.id)
    update_export(dataset, out)
    decide(dataset, "keep", own.id)
    assert (update_export(dataset, out), coded_footage.shown(image)[1]) == (["1 clip cut"], 0)
    decide(dataset, "keep", near.id)
    assert update_export(dataset, out) == ["1 clip restored"]
    decide(dataset, "drop", own.id)
    assert update_export(dataset, out) == ["1 clip moved to dropped/, 1 cut"]
    assert coded_footage.shown(out / f"clips/{near.id}.png")[1] == 6


@pytest.mark.parametrize("trainer", ["musubi", "ltx2", "folder", "ai-toolkit"])
def test_check_counts_no_dropped_clip(tmp_path, footage, trainer):
    dataset, out, clips = three(tmp_path, footage, trainer)
    decide(dataset, "drop", clips[0])
    update_export(dataset, out)
    assert len(list(check(out, TARGETS[trainer], 9))) == 2
    if trainer == "ai-toolkit":
        (out / "train.yaml").write_text((out / "train.yaml").read_text().replace("/videos", ""))
        assert DROPPED_REASON in [fault.what for row in check(out, TARGETS[trainer], 9) for fault in row.faults]
    decide(dataset, "drop", *clips)
    assert "no clips are left to train on" in export(dataset, trainer)[1]
    assert not any(clip in for_trainer(out) for clip in clips)


def test_a_later_build_copies_what_is_set_aside_and_what_was_cut_late(tmp_path, footage):
    samples = Sample("a"), Sample("b"), Sample("c")
    dataset, out = dataset_of(tmp_path, footage, samples, with_people=False), tmp_path / "export"
    write_analysis(dataset, 0, [], b"")
    late = decide(dataset, "drop", samples[0].id)
    InProcess(prepare(dataset, out, "musubi", ExportOptions(9)), lambda _: None, ExportChecksums.load(dataset)).run({})
    undo(dataset, late)
    decide(dataset, "drop", samples[1].id)
    assert sync_existing_export(dataset, None)[0] == f"{out}: 1 clip moved to dropped/, 1 cut"
    write_decisions(dataset, [])
    plan = prepare(dataset, tmp_path / "new", "musubi", ExportOptions(9))
    (runner := InProcess(plan, lambda _: None, ExportChecksums.load(dataset, {dataset: out}))).run({})
    assert runner.copied == 3


def test_a_drop_changes_nothing_else_of_a_selection(tmp_path):
    videos = [video(f"{at}.mp4", (at, at + 8), (at + 1,)) for at in range(0, 32, 8)]
    dataset, out, selection = built(tmp_path / "set", *videos), tmp_path / "export", parse_sample_quota(take="2samples")
    one, other = empty_exports.export(dataset, selection=selection)[0]
    made = decide(dataset, "drop", one)
    assert update_export(dataset, out) == ["1 clip moved to dropped/"]
    assert list(prompts(out)) == [other]
    undo(dataset, made)
    assert update_export(dataset, out) == ["1 clip restored"]

    shutil.rmtree(out)
    made, selection = decide(dataset, "drop", one), parse_sample_quota(take="4samples")
    assert empty_exports.export(dataset, selection=selection)[0] == {*ids(*videos)} - {one}
    undo(dataset, made)
    assert empty_exports.export(dataset, selection=selection)[0] == {*ids(*videos)}


def test_an_update_waits_for_no_other_run_and_changes_nothing_then(tmp_path, footage):
    dataset, out, clips = three(tmp_path, footage)
    decide(dataset, "drop", *clips)
    before = tree(out)
    for busy in (dataset, out):
        with Lease(lease_path(busy), "build"), pytest.raises(UserError, match="is in use"):
            update_export(dataset, out)
    with pytest.raises(UserError, match="is not an export; create one with: faceloom export-clips"):
        update_export(dataset, tmp_path / "none")
    assert (tree(out), find_exported_video(tmp_path / "none", clips[0])) == (before, None)


def test_a_replaced_clip_is_set_aside_for_good_and_never_cut_again(tmp_path, footage):
    dataset, out, (old, *others) = three(tmp_path, footage)
    record, revision = DatasetRecord.load(dataset), Revision(replaced=(old,), parts=(0,))
    record.model_copy(update={"revisions": (revision,), "continues": (record.checksum,)}).save(dataset)
    prepare(dataset, out, "musubi", ExportOptions(9))
    assert old not in for_trainer(out)
    decide(dataset, "keep", old)
    for is_new in (False, True):
        export(dataset, "musubi", 9)
        assert set(prompts(out)) == set(others)
        assert any(old in name for name in tree(out)) != is_new
        assert read_fragment(out, 0)["message"].to_pylist() == [REPLACED_REASON, None]
        shutil.rmtree(out)


def test_a_takedown_deletes_what_a_killed_script_was_writing(tmp_path, footage):
    dataset, out, _ = three(tmp_path, footage)
    out = out.rename(tmp_path / "new")
    dying = "import os, pathlib, relocate; pathlib.Path.replace = lambda *_: os._exit(1); relocate.main()"
    subprocess.run([sys.executable, "-BESc", dying], cwd=out)
    (left,) = out.glob(".*")
    take([dataset], Request(sources=("b",)))
    follow_takedowns(dataset, out)
    assert not left.exists()


@pytest.mark.parametrize("released", [False, True])
def test_an_edited_configuration_outlasts_takedowns_and_is_copied_when_it_must_change(tmp_path, footage, released):
    dataset, out, _ = three(tmp_path, footage)
    if released:
        (out / "outcomes/.configuration").unlink(missing_ok=True)
    (out / "dataset.toml").write_text(mine := (out / "dataset.toml").read_text() + "num_repeats = 5\n")
    for source, name in (("a", "dataset.toml"), ("b", "dataset.toml.edited-1"), ("c", "dataset.toml.edited-1")):
        take([dataset], Request(sources=(source,)))  # only b is square
        follow_takedowns(dataset, out)
        assert [path.name for path in out.glob("dataset.toml*") if path.read_text() == mine] == [name]


def test_a_condition_follows_captions_and_drops(tmp_path, footage):
    a, b, c = samples = [Sample(name) for name in "abc"]
    dataset, out = dataset_of(tmp_path, footage, samples, with_people=False), tmp_path / "out"
    where = "left_out IS NULL AND caption IS NULL"
    export(dataset, "musubi", where=where)
    captioned = decide(dataset, "caption", b.id, text="new")
    decide(dataset, "drop", a.id)
    export(dataset, "musubi", where=where)
    follow_takedowns(dataset, out)  # it does not know the condition
    assert set(prompts(out)) == {c.id}
    undo(dataset, captioned)
    export(dataset, "musubi", where=where)
    assert set(prompts(out)) == {b.id, c.id}


def test_a_state_is_not_read_from_its_message(tmp_path, footage):
    dataset, out = dataset_of(tmp_path, footage, [clip := Sample("a")], with_people=False), tmp_path / "out"
    made = decide(dataset, "drop", clip.id)
    export(dataset, "musubi")
    pq.write_table(read_fragment(out, 0).set_column(5, "message", [["in other words"]]), fragment_path(out, 0))
    undo(dataset, made)
    assert update_export(dataset, out) == ["1 clip cut"]
