from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.audit.calibrate import calibrate
from faceloom.audit.thresholds.calibrate_display import calibration_lines
from faceloom.audit.thresholds.reviews import read_reviews
from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.errors import UserError
from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, append_decisions
from tests.audit.reviews import reviewed, table
from tests.audit.small_ledgers import clip, record_with, write
from tests.curation.datasets import record_of
from tests.curation.ledgers import decided
from tests.curation.rules.example_statistics import GOOD
from tests.lean import lean


def test_a_verdict_says_whether_the_clip_belongs_in_the_dataset(tmp_path: Path) -> None:
    file = table(
        tmp_path / "reviews.csv",
        "a1,a.mp4,0,,kept,,right,",
        "a2,a.mp4,0:02,4.5,kept,,wrong,Occluded: a hand at the mouth",
        "a3,b.mp4,,,kept,,WRONG,hand at the mouth",
        "a4,c.mp4,,,rejected,yaw,right,",
        ",,,,,,,",
        "a5,d.mp4,,,Rejected,yaw,wrong,'=1+1 is fine",
        "a6,e.mp4,,,kept,,,not judged yet",
    )
    found = {review.clip_id: (review.keep, review.rule) for review in read_reviews(file)}
    assert found == {
        "a1": (True, None), "a2": (False, "occluded"), "a3": (False, None), "a4": (False, "yaw"), "a5": (True, None),
    }  # fmt: skip
    second, last = read_reviews(file)[1], read_reviews(file)[-1]
    assert (second.start_s, second.end_s) == (2.0, 4.5)
    assert last.note == "=1+1 is fine"


def test_a_table_is_read_as_other_programs_save_it(tmp_path: Path) -> None:
    plain = table(tmp_path / "plain.csv", "a1,Müller.mp4,1.5,2.5,kept,,right,gut; sehr")
    saved = tmp_path / "saved.csv"
    rows = ["Clip ID;Source;Start;End;Outcome;Reason;Verdict;Note", 'a1;Müller.mp4;1,5;2,5;Kept;;Right;"gut; sehr"']
    saved.write_text("\r\n".join(rows), "utf-16")
    assert read_reviews(saved) == read_reviews(plain)


@pytest.mark.parametrize(
    ("rows", "reason"),
    [
        (["a1,a.mp4,,,kept,,maybe,"], r"line 2, column verdict: 'maybe' is not a verdict; write right"),
        (["a1,a.mp4,,,failed,,right,"], "is not an outcome that can be reviewed"),
        (["a1,a.mp4,,,,,right,"], "column outcome is empty; write kept or rejected"),
        (["a1,a.mp4,,,kept,,right,", "a1,a.mp4,,,kept,,wrong,"], "line 3, column verdict: 'wrong' contradicts"),
        (["a1,a.mp4,,,kept,,,"], "has no verdict; write right or wrong"),
    ],
)
def test_what_is_not_clear_is_refused(tmp_path: Path, rows: list[str], reason: str) -> None:
    with pytest.raises(UserError, match=reason):
        read_reviews(table(tmp_path / "reviews.csv", *rows))


def test_reviews_score_the_rules_and_move_a_limit_no_further_than_they_ask(tmp_path: Path) -> None:
    yaws = [10, 20, 42, 43, 44, 46.1, 46.5, 47.3, 70, 80]
    decisions = [decided(n, until="window", yaw_p95_deg=float(yaw)) for n, yaw in enumerate(yaws)]
    assert [type(decision.outcome) for decision in decisions] == [Kept] * 5 + [Rejected] * 5
    write(tmp_path / "set", decisions)
    found = calibrate(tmp_path / "set", labels=reviewed(tmp_path / "a.csv", decisions, {5: "", 6: "", 7: ""}))
    (score,) = found.scores
    assert (score.rule, score.rejected, score.rightly, score.meant, score.caught) == ("yaw", 5, 2, 2, 2)
    assert (score.precision, score.recall) == (0.4, 1.0)
    assert found.cutoffs == {"motion.max_yaw_deg": 47.3}
    assert "would reject 0 of 8 good examples (now 3)" in found.reasons["motion.max_yaw_deg"]

    stricter = calibrate(
        tmp_path / "set", labels=reviewed(tmp_path / "b.csv", decisions, dict.fromkeys((2, 3, 4), "yaw: away"))
    )
    (score,) = stricter.scores
    assert (score.precision, score.meant, score.caught) == (1.0, 8, 5)
    assert 41.8 < stricter.cutoffs["motion.max_yaw_deg"] < 42

    few = calibrate(tmp_path / "set", labels=reviewed(tmp_path / "few.csv", decisions, {5: "", 6: ""}))
    assert not few.cutoffs
    assert "motion.max_yaw_deg=46.5 is not proposed, because only 2 marks support it; 3 are needed" in few.notes

    content = calibrate(tmp_path / "set", labels=reviewed(tmp_path / "c.csv", decisions, {}))
    assert not content.cutoffs
    assert "nothing to propose: no other threshold agrees better" in "\n".join(calibration_lines(content))


@pytest.mark.parametrize("has_stretches", [False, True])
@pytest.mark.parametrize("made_by", [(None, "0.8.0"), (None, None), ("0.8.0", "0.8.0")])
def test_head_angles_of_an_older_version_are_not_pooled_with_newer_ones(tmp_path, made_by, has_stretches):
    yaws = [46.1, 46.5, 47.3, 10.0, 20.0]
    decisions = [decided(n, until="window", yaw_p95_deg=yaw) for n, yaw in enumerate(yaws)]
    if has_stretches:
        decisions[:3] = [
            replace(decision, stretches=[Stretch(0, 0.0, 4.0, "rejected", "yaw", yaw, 45.0)])
            for decision, yaw in zip(decisions[:3], yaws, strict=False)
        ]
    root = tmp_path / "set"
    for block_number, (block, version) in enumerate(zip((decisions[:3], decisions[3:]), made_by, strict=True)):
        write_fragment(root, block_number, block, "run")
        if version:
            rows = pq.read_table(ledger_path(root, block_number))
            pq.write_table(
                rows.append_column("made_by", pa.repeat(version, len(rows))), ledger_path(root, block_number)
            )
    record_of(5, 2, config=record_with(5).config).save(root)

    if has_stretches:
        places = [FaceSpan(dataset="set", source=f"{n}.mp4", t0_s=0.0, t1_s=4.0) for n in range(3)]
        append_decisions(root, [ReviewDecision(action="keep", of="stretch", places=(place,)) for place in places])
        found = calibrate(root)
    else:
        found = calibrate(root, labels=reviewed(tmp_path / "a.csv", decisions, {0: "", 1: "", 2: ""}))
    rows = {row.statistic.name: row for row in found.statistics}
    is_mixed = len(set(made_by)) > 1
    assert rows["yaw_p95_deg"].percentiles[50] == (15 if is_mixed else 46.1)
    assert {rows[name].clips for name in ("head_range_deg", "pose_p95", "speed_p95_deg_s")} == {2 if is_mixed else 5}
    assert rows["face_height_px"].clips == 5
    assert found.cutoffs == ({} if is_mixed else {"motion.max_yaw_deg": 47.3})
    assert any("head angles leave out 3 videos of 5" in note for note in found.notes) == is_mixed
    assert not any("are missing" in note for note in found.notes)


def test_a_lower_limit_moves_down_but_not_into_the_noise(tmp_path: Path) -> None:
    heights = [30, 50.4, 55, 60, 80]
    decisions = [decided(n, until="window", face_height_px=float(height)) for n, height in enumerate(heights)]
    write(tmp_path / "set", decisions)
    found = calibrate(tmp_path / "set", labels=reviewed(tmp_path / "a.csv", decisions, {1: "", 2: "", 3: ""}))
    assert found.cutoffs["character.min_face_px"] == 50.4


def test_a_spreadsheet_that_spoilt_an_id_spoils_no_review(tmp_path: Path) -> None:
    decisions = [decided(n, until="window", yaw_p95_deg=50.0) for n in range(2)]
    write(tmp_path / "set", decisions)
    rows = (f"1.23E+15,{n}.mp4,0,,rejected,yaw,{verdict}," for n, verdict in enumerate(("right", "wrong")))
    found = calibrate(tmp_path / "set", labels=table(tmp_path / "a.csv", *rows))
    assert [review.keep for _, _, review in found.reviewed] == [False, True]
    with pytest.raises(UserError, match="matches none of the videos"):
        calibrate(tmp_path / "set", labels=table(tmp_path / "b.csv", "ff,other.mp4,,,kept,,right,"))


def test_without_reviews_only_noise_is_a_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    spread = [
        Decision(clip(n), Kept(), {**GOOD, "upscale": 1 + n / 100, "occluded_share": n / 130}) for n in range(120)
    ]
    write(tmp_path, spread)
    found = calibrate(tmp_path)
    assert not found.cutoffs
    assert "nothing to propose: no minimum is within the noise" in "\n".join(calibration_lines(found))
    default = lean()
    low = default.model_copy(update={"motion": default.motion.model_copy(update={"min_head_range_deg": 2.0})})
    monkeypatch.setattr("faceloom.audit.calibrate.recorded_config", lambda _: low)
    noise = STATISTICS["head_range_deg"].noise
    assert noise is not None
    assert calibrate(tmp_path).cutoffs == {"motion.min_head_range_deg": pytest.approx(3 * noise, rel=0.01)}
