"""Where the time went: the account, and the commands that print it."""

import json
import re
from collections import Counter
from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from faceloom.audit.sql import ask
from faceloom.builder.display import describe_yield
from faceloom.builder.request import BuildRequest
from faceloom.builder.result import compute_build_result
from faceloom.curation.accounting.account import compute_time_breakdown
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.accounting.table import build_stretch_table
from faceloom.curation.accounting.words import describe_stretch_outcome
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed, Kept, Rejected
from faceloom.curation.rules.table import RULES
from faceloom.curation.stored_settings import store_config
from faceloom.shards.format.source_identity import format_video_time
from tests.curation.datasets import blank_sample, write_dataset
from tests.curation.ledgers import _FILES, decided, table_of, write_whole_dataset
from tests.curation.shows import show
from tests.lean import lean

TALK = Clip("set", "talk.mp4", "/talk.mp4")
PLAIN = {"duration_s": 19.96, "source_fps": 25.0, "analysis_fps": 12.0, "single_run_s": 19.9, "face_height_px": 90.0}


def spent(*batches):
    return {cost.rule or cost.outcome: round(cost.seconds, 4) for cost in compute_time_breakdown(batches).costs}


def stretches(rows):
    return build_stretch_table(table_of(rows), 49, {})


@st.composite
def face_tracks(draw):
    """Source, clip, face track, start, end and cause; clips of a source overlap."""
    told = []
    for source, clip, face_track in draw(st.sets(st.tuples(*[st.integers(0, 1)] * 3), min_size=1)):
        times = sorted(draw(st.sets(st.integers(0, 12), min_size=2, max_size=5)))
        for start, end in pairwise(times):
            told.append(
                (source, clip, face_track, start, end, draw(st.sampled_from(["kept", "yaw", "frozen", "limit"])))
            )
    return told


@given(face_tracks())
@settings(max_examples=40, deadline=None)
def test_each_second_counts_once_as_kept_or_in_equal_parts_for_those_who_lose_it(told):
    rows, expected, people = [], Counter(), Counter()
    for source, clip in {each[:2] for each in told}:
        own = [each[2:] for each in told if each[:2] == (source, clip)]
        rows += show(Clip("set", f"{source}.mp4", "/", t1_s=20.0 + clip), *own)
    for source in (0, 1):
        for second in range(12):
            causes = [each[5] for each in told if each[0] == source and each[3] <= second < each[4]]
            people.update(causes)
            for cause in causes:
                expected[cause] += (cause == "kept") / causes.count("kept") if "kept" in causes else 1 / len(causes)
    costs = compute_time_breakdown([stretches(rows)]).costs
    assert {cost.rule or "kept": cost.seconds for cost in costs} == pytest.approx(dict(expected), abs=1e-5)
    assert {cost.rule or "kept": cost.person_seconds for cost in costs} == pytest.approx(dict(people))


def test_a_sample_that_failed_or_was_removed_or_decided_again_is_not_kept_time():
    first, failed, rejected, _ = show(TALK, *((0, t, t + 4, "kept") for t in (0, 4, 8, 12)))
    failed, rejected = (
        replace(failed, outcome=Failed("flow", "Died", "")),
        replace(rejected, outcome=Rejected("yaw", 9, 5)),
    )
    assert spent(stretches([first, failed, rejected])) == {"kept": 4, "Died": 4, "yaw": 4, "removed": 4}
    assert spent(stretches(show(TALK, (0, 0, 4, "kept"), (0, 4, 7, "kept"))[1:])) == {"kept": 3}
    repacked = replace(first, stretches=None, statistics=PLAIN)
    assert spent(stretches([repacked])) == {"kept": 4.0833, "removed": 15.9167}


def test_rows_without_stretches_count_as_far_as_their_length_is_known():
    rows = [
        Decision(TALK, Rejected("yaw", 61, 45), PLAIN),
        Decision(Clip("set", "piece.mp4", "/", 60.0, 90.0), Failed("face", "Died", "")),
        Decision(Clip("set", "short.mp4", "/", 60.0, 9e9), Failed("probe", "SpanError", "")),
        Decision(Clip("set", "empty.mp4", "/"), Failed("probe", "Empty", "")),
    ]
    # As a release wrote it.
    table = build_stretch_table(table_of(rows).drop_columns(["stretches", "lane", "of_clip"]), 49, {})
    assert spent(table) == {"Died": 30, "yaw": 20, "SpanError": 0, "Empty": 0}
    assert compute_time_breakdown([table]).unmeasured == 2


@pytest.mark.parametrize("origin_s", [0.0, 1.4])
def test_the_first_of_the_best_windows_is_found_in_its_sample_or_else_estimated(tmp_path, monkeypatch, origin_s):
    further = replace(TALK, t0_s=8.0, t1_s=8 + 49 / 12)
    rows = [Decision(TALK, Kept(), PLAIN), Decision(further, Kept(), PLAIN, of_clip=TALK.clip_id, window=1)]
    samples = {clip: blank_sample(clip) | _FILES for clip in (TALK, further)}
    for clip, start_s in ((TALK, 6), (further, 8)):
        samples[clip]["meta.json"]["pts_s"] = [origin_s + start_s + i / 12 for i in range(49)]
    write_dataset(tmp_path, [rows], samples)
    (table,) = iter_stretch_batches(tmp_path)
    assert table["t0_s"].to_pylist() == pytest.approx([0, 6, 8, 8 + 49 / 12])
    assert spent(table) == {"kept": 6.0833, "not_chosen": 13.9167}
    assert not compute_time_breakdown([table]).estimated
    monkeypatch.setattr("faceloom.curation.accounting.stretch_reader.MAX_SPAN_LOOKUPS", 0)
    assert spent(*iter_stretch_batches(tmp_path)) == {"kept": 8.1667, "not_chosen": 11.8333}
    assert compute_time_breakdown(iter_stretch_batches(tmp_path)).estimated == 1


@pytest.fixture
def built(tmp_path):
    """A video in two segments, with others between them, and a second person who was chosen by a box."""
    blocks = [
        show(
            replace(TALK, t1_s=60.0), (0, 0, 40, "kept"), (1, 0, 20, "kept"), (1, 20, 60, "yaw"), (0, 40, 60, "frozen")
        ),
        show(Clip("set", "[b]title.mp4", "/t.mp4"), (None, 0, 30, "no_face")),
        [Decision(Clip("set", "empty.mp4", "/e.mp4"), Failed("probe", "EmptyFileError", "/e.mp4 has zero bytes; fix"))],
        show(replace(TALK, t0_s=60.0), (0, 60, 66, "limit"), (0, 66, 90, "yaw")),
        show(replace(TALK, t0_s=80.0, box=(0, 0, 9, 9)), (0, 80, 90, "kept")),
    ]
    write_whole_dataset(tmp_path / "dataset", blocks)
    return tmp_path / "dataset"


SPENT = {"kept": 50, "no_face": 30, "yaw": 24, "frozen": 10, "limit": 6, "EmptyFileError": 0}


def test_a_source_is_counted_as_a_whole_however_far_apart_its_clips_are(built, monkeypatch):
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 1)
    batches = list(iter_stretch_batches(built))
    assert [set(batch["source_key"].to_pylist()) for batch in batches] == [
        {"[b]title.mp4"},
        {"empty.mp4"},
        {"talk.mp4"},
    ]
    assert list(spent(*batches).items()) == list(SPENT.items())


def test_status_and_sql_agree(built, run, monkeypatch):
    time = json.loads(run("status", built, "--json")[1])["time"]
    assert {row["because"] or "kept": row["seconds"] for row in time["spent"]} == SPENT
    assert (time["sources"], time["seconds"], time["kept_seconds"], time["clips_of_unknown_length"]) == (3, 120, 50, 1)
    assert dict(ask(built, "SELECT coalesce(rule, outcome), sum(seconds) FROM stretches GROUP BY 1").rows) == SPENT
    full = ask(
        built, "SELECT coalesce(rule, outcome), sum(greatest(seconds, person_seconds)) FROM stretches GROUP BY 1"
    )
    assert dict(full.rows) == SPENT | {"kept": 70, "yaw": 64, "frozen": 20}
    assert dict(full.rows) == {row["because"] or "kept": row["full_seconds"] for row in time["spent"]}
    joined = "SELECT sum(person_seconds) FROM stretches JOIN ledger ON sample = ledger.clip_id"
    assert ask(built, joined).rows == ((70,),)
    monkeypatch.setenv("COLUMNS", "200")
    cells = [[cell.strip() for cell in line.split("│")[1:-1]] for line in run("status", built)[1].splitlines()]
    assert ["rejected", "yaw", "head turned to the side", "24.0 s", "20.0 %", "64.0 s"] in cells


def test_a_build_ends_with_the_same_account_by_video(built):
    result = compute_build_result(BuildRequest(built.parent, built.parent), None)
    assert {reason.name: reason.seconds for reason in result.reasons} | {"kept": result.seconds_out} == SPENT
    patterns = [
        r"Input: +3 videos, 120\.0 s .*1 video of unknown length.*",
        r"Kept: +50\.0 s \(42 ?% of the readable footage\)",
        rf"Output: +3 samples in {re.escape(str(built))}, 70\.0 s in total.*",
        "Not used:",
        r" +30\.0 s  No face.* \(no_face\), 1 video",
        r" +e\.g\. \[b\]title\.mp4: .*61 s.*45 s.*",
        r" +24\.0 s  Head turned.* \(yaw\), 1 video \(64\.0 s .*people.*",
        r" +e\.g\. talk\.mp4 at 0:20\.0: .*61°.*45°.*",
        r" +10\.0 s  .* \(frozen\), 1 video \(20\.0 s .*people.*",
        r" +e\.g\. talk\.mp4 at 0:40\.0: .*6100.*4500.*",
        r" +6\.0 s  .* \(limit\), 1 video",
        r" +limited by window\.most=4",
        r"Failed: +1 video \(EmptyFileError\)",
        r" +empty\.mp4: has zero bytes",
    ]
    for pattern, line in zip(patterns, filter(None, describe_yield(result, lean())), strict=True):
        assert re.fullmatch(pattern, line), line


@pytest.mark.parametrize(
    ("fate", "failed", "expected"),
    [
        ("kept", [], "(100 % of the footage)"),
        ("kept", [Clip("set", "gone.mp4", "/")], "(all of the readable footage)"),
        ("kept", [Clip("set", "brief.mp4", "/", 1.0, 2.0)], "(nearly all of the footage)"),
        ("yaw", [Clip("set", "gone.mp4", "/")], "in all of the readable footage"),
    ],
)
def test_no_summary_says_100_percent_beside_a_failed_video(tmp_path, run, monkeypatch, fate, failed, expected):
    rows = [*show(TALK, (0, 0, 5000, fate)), *(Decision(clip, Failed("face", "Died", "died")) for clip in failed)]
    write_whole_dataset(tmp_path / "dataset", [rows])
    summary = "\n".join(describe_yield(compute_build_result(BuildRequest(tmp_path, tmp_path), None), lean()))
    assert expected in summary
    monkeypatch.setenv("COLUMNS", "200")
    assert ("100 %" in summary) == ("100.0 %" in run("status", tmp_path / "dataset")[1]) == (not failed)


def test_the_audit_page_does_not_say_100_percent_beside_an_unread_video(tmp_path, run, visit):
    gone = Decision(Clip("set", "gone.mp4", "/gone.mp4"), Failed("probe", "NotAFileError", "gone"))
    write_whole_dataset(tmp_path / "dataset", [[*show(TALK, (0, 0, 5, "kept")), gone]])
    assert run("audit", tmp_path / "dataset", "--out", tmp_path / "audit.html")[0] == 0
    visit.open(tmp_path / "audit.html")
    assert "all of what could be read, in 1 sample" in visit.page.locator(".figure.out").inner_text()


def test_explain_lists_the_stretches_of_a_clip(built, run, monkeypatch):
    clip_id = replace(TALK, t1_s=60.0).clip_id
    told = json.loads(run("explain", built, clip_id, "--json")[1])["stretches"]
    assert [(each["lane"], each["t0_s"], each["rule"]) for each in told] == [
        (0, 0, None),
        (1, 0, None),
        (1, 20, "yaw"),
        (0, 40, "frozen"),
    ]
    monkeypatch.setenv("COLUMNS", "200")
    assert "the head turns 61° to the side (maximum 45°)" in run("explain", built, clip_id)[1]


def test_a_face_that_is_seen_too_briefly_is_not_called_no_face():
    table = stretches(show(TALK, (0, 0, 3, "no_face"), (None, 0, 8, "no_face")))
    assert spent(table) == {"face_lost": 3, "no_face": 5}
    assert describe_stretch_outcome(table.to_pylist()[1], None).startswith("the person turns away, is hidden or leaves")


@pytest.mark.parametrize(
    ("length_s", "value", "told"),
    [
        (3.3, 3.217, "the shot lasts only 3.3 s, too short for a sample"),
        (6.3, 2.5, "at least one cut or transition, near 0:13.8; a sample needs a shot of 5.1 s"),
        (0.083, 0.0, "at least one cut or transition, near 0:10.1; a sample needs a shot of 5.1 s"),
    ],
)
def test_only_a_single_shot_is_told_by_its_length(length_s, value, told):
    stretch = Stretch(None, 10, 10 + length_s, "rejected", "shot_too_short", value, 5.083)
    assert describe_stretch_outcome(vars(stretch), None) == told


def test_every_rule_has_plain_words_and_times_have_a_fitting_unit():
    assert all(rule.display.label for rule in RULES)
    assert [format_video_time(time_s) for time_s in (0, 59.97, 3725.5)] == ["0:00.0", "1:00.0", "1:02:05.5"]


def test_what_if_counts_every_sample_and_the_time_that_looser_rules_cost(tmp_path, run):
    rows = show(TALK, (0, 0, 4, "kept"), (1, 2, 6, "kept"), (0, 4, 9, "yaw"), (0, 9, 13, "kept"))
    rows = [
        replace(row, statistics=decided(yaw_p95_deg=yaw).statistics) for row, yaw in zip(rows, (5, 30, 5), strict=True)
    ]
    record = write_whole_dataset(tmp_path / "set", [rows])
    record.model_copy(update={"config": store_config(lean())}).save(tmp_path / "set")

    def time(yaw):
        return [
            *json.loads(run("what-if", tmp_path / "set", "--json", f"--set=motion.max_yaw_deg={yaw}")[1])[
                "time"
            ].values()
        ]

    assert time(20) == [3, 2, 10, 8, 0]
    assert time(80) == [3, 3, 10, 10, 3]
