"""Copies, splits, takedowns and new thresholds on sources that show several people."""

import hashlib
import json
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

from faceloom.audit.apply import apply
from faceloom.audit.sql import ask
from faceloom.curation.additions import additions
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.exports.kept_samples import KeptSampleReader
from faceloom.managing.relations import relate
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord, index_path, ledger_path
from faceloom.shards.index import read_index
from faceloom.shards.side_tables.signatures import read_signatures
from faceloom.takedown.findings import Request
from tests.curation.ledgers import decided
from tests.shards.layered import add_latents
from tests.takedown.datasets import members, take, texts
from tests.takedown.shared_shots import FACES, ids, make, samples, show
from tests.training.overlaps import overlap_note

SIDES = ["left", "right"]


def would_be_decided(root, *clips):
    write_manifest(clips, manifest := root.with_name("next.parquet"))
    added = additions(open_manifest(manifest), None, root, DatasetRecord.load(root).manifest)
    return [clip for block in added.blocks(9) for clip in block]


def stretches(root):
    found = [each for row in read_ledger(root)["stretches"].drop_null().to_pylist() for each in row]
    return [(each["lane"], each["t0_s"], each["outcome"], each["rule"]) for each in found]


def test_a_reference_picture_is_of_the_same_track_whatever_the_name(tmp_path):
    rows = show("call.mp4", person_id="anna")
    root = make(tmp_path / "one", rows)
    index = read_index(index_path(root, 0))
    assert [clip.entries["reference.jpg"] for clip in KeptSampleReader(root, "a face", None).read(0, None, ())] == [
        index.entry(rows[other].clip.clip_id, "reference.jpg") for other in (2, 3, 0, 1)
    ]


def test_a_copy_of_one_track_marks_and_removes_only_that_track(tmp_path):
    call, alone = show("call.mp4"), show("alone.mp4", 1, {"face_height_px": 900}, person_id="bea")
    root = make(tmp_path / "one", call, alone, copied=[call[1], alone[0]])
    found = relate([root])
    assert (found.clips, found.unsigned, found.copies) == (3, 0, 1)
    copies = ask(root, "SELECT clip_id, copy_of FROM ledger WHERE copy_of IS NOT NULL").rows
    assert dict(copies) == dict.fromkeys(ids(call[1], call[3]), alone[0].track)
    repack(root, tmp_path / "unique", 9, where="copy_of IS NULL")
    assert samples(tmp_path / "unique") == ids(call[0], call[2], *alone)
    take([root], Request(persons=("bea",)))
    assert samples(root) == ids(call[0], call[2])


def test_two_face_tracks_that_move_alike_are_no_copies_and_keep_their_signatures_in_a_repack(tmp_path):
    call = show("call.mp4")
    root = make(tmp_path / "one", call, copied=call)
    assert relate([root]).copies == 0
    repack(root, tmp_path / "right", 9, where="lane = 1")
    assert [table["clip_id"].to_pylist() for table in read_signatures(tmp_path / "right")] == [[call[1].track]]
    assert "| set | unknown | 1 | 1 | 0 | 0 | 2 |" in (tmp_path / "right/README.md").read_text()
    repack(root, tmp_path / "left", 9, where="lane = 0")
    assert stretches(tmp_path / "left") == []


def test_whoever_may_be_in_a_source_is_on_its_side_and_goes_with_it(tmp_path):
    call, anna = show("call.mp4", may_show="anna"), show("anna.mp4", 1, person_id="anna")
    others = show("others.mp4")
    root = make(tmp_path / "one", call, anna, others)
    assert relate([root]).groups == 2
    repack(root, tmp_path / "new", 9, hold_out_people=0.5)
    assert (samples(tmp_path / "new"), samples(tmp_path / "new-held-out")) == (ids(*call, *anna), ids(*others))
    repack(root, tmp_path / "call", 9, where="source_key = 'call.mp4'")
    repack(root, tmp_path / "rest", 9, where="source_key != 'call.mp4'")
    assert "shares 1 person" in overlap_note([tmp_path / "rest"], tmp_path / "call")
    take([root], Request(same_person=(call[3].clip.clip_id,)))
    assert samples(root) == ids(*others)


@pytest.mark.parametrize("name", ["anna", "set/anna"])
def test_all_that_may_show_a_person_goes_and_stays_out(tmp_path, name):
    call, others = show("call.mp4", may_show="anna"), show("others.mp4", may_show="bea")
    root = make(tmp_path / "one", call, others)
    take([root], Request(persons=(name,)))
    assert samples(root) == ids(*others)
    assert "anna" not in texts(root)
    new = Clip("set", "new.mp4", "/new.mp4")
    again = [replace(call[0].clip, may_show=None, t0_s=60), replace(new, t0_s=1, may_show="anna")]
    assert would_be_decided(root, others[0].clip, *again, new) == [new]


def test_of_two_people_in_boxes_the_other_stays_and_may_grow(tmp_path):
    anna, bea = (show("call.mp4", 1, person_id=name, box=box) for name, box in zip(("anna", "bea"), FACES, strict=True))
    root = make(tmp_path / "one", anna, bea)
    relate([root])
    take([root], Request(persons=("anna",)))
    assert samples(root) == ids(*bea)
    later = [replace(rows[0].clip, t0_s=60) for rows in (anna, bea)]
    assert would_be_decided(root, anna[0].clip, bea[0].clip, *later) == later[1:]


@pytest.mark.parametrize("lane", [0, 1])
def test_one_track_goes_without_a_trace_and_the_other_stays(tmp_path, run, lane):
    call, other = show("call.mp4"), show("other.mp4", 1)
    gone, left = call[lane::2], call[1 - lane :: 2]
    root = add_latents(make(tmp_path / "dataset", call, other))
    write_manifest([call[0].clip, other[0].clip], tmp_path / "manifest.parquet")
    relate([root])
    repack(root, shuffled := tmp_path / "shuffled", 2, shuffle=1)
    before = members(root)

    code, out, _ = run("takedown", root, "--track", gone[1].clip.clip_id)

    assert code == 0
    assert "1 other track stays" in out
    assert samples(root) == ids(*left, *other)
    assert members(root).items() <= before.items()
    assert not [word for word in ids(*gone) if word in texts(root)]
    assert str(list(FACES[lane])) not in str(pq.read_table(ledger_path(root, 0)).to_pylist())
    assert [each[2:] for each in stretches(root)[:6] if each[0] == lane] == [("unused", "taken_down")] * 3
    assert [each[2] for each in stretches(root)[:6] if each[0] != lane] == ["kept", "kept", "rejected"]
    assert "| set | unknown | 2 | 2 | 0 | 0 | 4 |" in (root / "README.md").read_text()
    assert ask(root, "SELECT count(person_group) FROM ledger").rows == ((4,),)
    assert pq.read_table(tmp_path / "manifest.parquet")["source_key"].to_pylist() == ["other.mp4"]
    assert would_be_decided(root, call[0].clip, other[0].clip, replace(call[0].clip, t0_s=2)) == []
    # The receipt alone finds the track elsewhere, and never the one beside it.
    for _ in range(2):
        take([root, shuffled], Request())
        assert samples(shuffled) == samples(root) == ids(*left, *other)
    take([root], Request(tracks=(left[0].clip.clip_id,)))
    assert samples(root) == ids(*other)


def test_a_user_learns_how_to_name_one_person_and_what_stays_of_them(tmp_path, run):
    call = show("calls/call.mp4")
    root = make(tmp_path / "dataset", call, show("other.mp4", 1))
    left, right = (
        f"--track {row.track}: {side}, 0:00.0 to 0:08.0, 2 samples" for row, side in zip(call, SIDES, strict=False)
    )

    assert "did you mean --source calls/call.mp4?" in run("takedown", root, "--source", "footage/call.mp4")[2]
    assert "--track" not in run("takedown", root, "--source", "other.mp4", "--plan")[1]
    told = run("takedown", root, "--source", "calls/call.mp4", "--plan")[1]
    assert all(line in told for line in (left, right, f"inspect {root} calls/call.mp4", "nothing was changed"))
    assert "voice" not in told

    (answer,) = json.loads(run("takedown", root, "--track", call[1].track, "--plan", "--json")[1])
    assert [(each["place"], each["removed"]) for each in answer["tracks"]] == [("left", False), ("right", True)]
    told = run("takedown", root, "--track", call[1].track)[1]
    assert all(line in told for line in (f"{left} (stays)", f"{right} (removed)"))
    assert "nothing was changed" not in told


def test_new_thresholds_reach_the_stretches_and_the_card(tmp_path):
    call = show("call.mp4", first={"yaw_p95_deg": 30})
    apply(make(tmp_path / "one", call), new := tmp_path / "new", overrides=["motion.max_yaw_deg=25"])
    assert samples(new) == ids(*call[1:])
    rule = read_ledger(new)["rule"][0].as_py()
    assert stretches(new)[:4] == [
        (0, 0, "rejected", rule),
        (0, 4, "kept", None),
        (0, 8, "rejected", "blurred"),
        (1, 0, "kept", None),
    ]
    assert [read_ledger(new)["stretches"][0][0][name].as_py() for name in ("value", "threshold")] == [30, 25]
    assert "| set | unknown | 1 | 1 | 0 | 0 | 3 |" in (new / "README.md").read_text()
    assert relate([new]).unsigned == 0


def test_a_source_that_lost_a_track_is_not_listed_to_be_curated_again(tmp_path):
    call, boxed = (
        show(name, first={"yaw_p95_deg": 30}, box=box, face_tracks=2 - bool(box))
        for name, box in (("call.mp4", None), ("box.mp4", FACES[1]))
    )
    root = make(tmp_path / "one", call, boxed, show("other.mp4", 1))
    take([root], Request(tracks=(call[1].track,)))
    apply(root, strict := tmp_path / "strict", overrides=["motion.max_yaw_deg=25"])
    applied = apply(strict, loose := tmp_path / "loose", overrides=["motion.max_yaw_deg=35"])
    assert next(open_manifest(applied.recompute.manifest).blocks(9)) == [boxed[0].clip]
    assert [each[2:] for each in stretches(loose)[:2]] == [("unused", "to_recompute")] * 2


def test_a_released_dataset_that_has_grown_is_repacked_and_taken_down(tmp_path):
    old, call = [decided(7)], show("call.mp4")
    root = make(tmp_path / "one", [replace(old[0], track=old[0].clip.clip_id)], call)
    path, record = ledger_path(root, 0), DatasetRecord.load(root)
    pq.write_table(pq.read_table(path).drop_columns(["box", "may_show", "track", "lane", "stretches"]), path)
    record.model_copy(update={"ledger": (hashlib.sha256(path.read_bytes()).hexdigest(), record.ledger[1])}).save(root)
    assert relate([root]).unsigned == 0
    repack(root, tmp_path / "new", 9)
    assert samples(tmp_path / "new") == ids(*old, *call)
    take([root], Request(tracks=tuple(ids(old[0], call[0]))))
    assert samples(root) == ids(call[1], call[3])
