import json
import shlex
import tarfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import HealthCheck, given, settings

from faceloom.audit.explain import explain
from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.rules.outcome import Failed, Rejected
from faceloom.curation.rules.table import RULES
from faceloom.errors import UserError
from faceloom.shards.dataset import ledger_path
from tests.curation.ledgers import decided, decisions, write_whole_dataset
from tests.lean import lean

Run = Callable[..., tuple[int, str, str]]


def verdicts(root: Path, clip: str) -> dict[str, str]:
    return {asked.rule: asked.verdict for asked in explain(root, clip).rules}


def test_every_rule_is_told_with_value_threshold_and_margin(dataset: Path) -> None:
    story = explain(dataset, "3.mp4")
    assert [asked.rule for asked in story.rules] == [rule.name for rule in RULES]
    asked = {asked.rule: asked for asked in story.rules}
    assert (asked["yaw"].value, asked["yaw"].threshold, asked["yaw"].margin) == (44.0, 45.0, 1.0)
    assert (asked["face_too_small"].value, asked["face_too_small"].margin) == (200.0, 136.0)
    assert {each.verdict for each in story.rules} <= {"passed", "off"}
    assert story.statistics["yaw_p95_deg"] == 44.0


def test_what_comes_after_the_rule_that_decided_was_not_reached(tmp_path: Path) -> None:
    rows = [decided(0, until="census", face_height_px=60.0), decided(1, face_height_px=60.0, until="window")]
    write_whole_dataset(tmp_path / "dataset", [rows])
    told = verdicts(tmp_path / "dataset", "0.mp4")
    assert (told["second_face"], told["face_too_small"], told["face_lost"]) == ("passed", "failed", "not reached")
    assert explain(tmp_path / "dataset", "0.mp4").outcome["rule"] == "face_too_small"
    # Of a clip that was measured on, for an audit, the later rules are told too.
    assert verdicts(tmp_path / "dataset", "1.mp4")["face_lost"] == "passed"


def test_a_rule_that_is_off_has_no_other_verdict(dataset: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    default = lean()
    # Copies are not validated, so it does not matter which limits may be None.
    motion = default.motion.model_copy(update={"max_yaw_deg": None})
    off = default.model_copy(update={"motion": motion})
    monkeypatch.setattr("faceloom.audit.explain.recorded_config", lambda _: off)
    story = explain(dataset, "3.mp4")
    (yaw,) = [asked for asked in story.rules if asked.rule == "yaw"]
    assert (yaw.verdict, yaw.value, yaw.threshold, yaw.margin) == ("off", 44.0, None, None)


@settings(max_examples=15, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(decisions())
def test_the_first_rule_that_failed_is_the_one_of_the_ledger(
    tmp_path_factory: pytest.TempPathFactory, row: Decision
) -> None:
    root = tmp_path_factory.mktemp("explain") / "dataset"
    write_whole_dataset(root, [[row]])
    failed = [asked for asked in explain(root, row.clip.clip_id).rules if asked.verdict == "failed"]
    if isinstance(row.outcome, Rejected):
        first = failed[0]
        assert Rejected(first.rule, first.value or 0.0, first.threshold or 0.0) == row.outcome
        assert first.margin is not None
        assert first.margin < 0
    else:
        assert failed == []


def test_a_sample_is_told_by_shard_position_and_bytes(dataset: Path, tmp_path: Path) -> None:
    story = explain(dataset, "1.mp4")
    (lies,) = story.sample
    assert (lies.layer, lies.position) == ("base", 1)
    part = (dataset / lies.file).read_bytes()[lies.offset : lies.offset + lies.nbytes]
    (tmp_path / "sample.tar").write_bytes(part)
    with tarfile.open(tmp_path / "sample.tar") as tar:
        names = tar.getnames()
    with tarfile.open(dataset / lies.file) as tar:
        assert names == [name for name in tar.getnames() if name.startswith(story.clip["clip_id"])]
    assert explain(dataset, "4.mp4").sample == ()


def test_cost_decoder_and_origin_are_told(tmp_path: Path) -> None:
    row = replace(
        decided(0), decoder="decord", wall_s={"probe": 0.5, "census": 2.0}, cpu_s={"probe": 0.25, "census": 1.0}
    )
    record = write_whole_dataset(tmp_path / "dataset", [[row]])
    story = explain(tmp_path / "dataset", row.clip.clip_id)
    assert (story.wall_s, story.cpu_s) == ({"probe": 0.5, "census": 2.0}, {"probe": 0.25, "census": 1.0})
    assert story.decoder == "decord"
    assert story.made_by == {
        "config": "the-run",
        "fields": {"video": "the-video"},
        "manifest": record.manifest.sha256,
    }
    assert (story.clip["path"], story.clip["licence"]) == ("/0.mp4", "unknown")


def test_a_failure_is_told_in_full(tmp_path: Path, run: Run) -> None:
    row = replace(decided(0), outcome=Failed("probe", "EmptyFileError", "/0.mp4 has zero [bytes]; download it again"))
    write_whole_dataset(tmp_path / "dataset", [[replace(row, statistics={})]])
    code, out, _ = run("explain", tmp_path / "dataset", "0.mp4", "--all")
    assert code == 0
    assert "failed in probe: EmptyFileError: /0.mp4 has zero [bytes]; download it again" in out
    assert "not reached" in out


def test_a_source_of_several_clips_is_asked_for_by_id(tmp_path: Path, run) -> None:
    """An id finds one segment, and the video's name finds all of them, in whichever blocks they are."""
    clip = decided(0).clip
    first, second, third = (
        Decision(replace(clip, t0_s=t0_s, t1_s=t1_s), outcome, stretches=[Stretch(0, t0_s, t1_s, *stretch)])
        for t0_s, t1_s, outcome, stretch in [
            (0.0, 4.0, Failed("probe", "OSError", "the disk hung"), ("failed", None)),
            (4.0, 9.5, Rejected("no_face", 0, 1), ("rejected", "no_face")),
            (9.5, 70.0, Rejected("no_face", 0, 1), ("rejected", "no_face")),
        ]
    )
    write_whole_dataset(tmp_path / "dataset", [[third, first], [second]])
    story = explain(tmp_path / "dataset", "0.mp4")
    assert [(stretch["t0_s"], stretch["t1_s"]) for stretch in story.stretches] == [(0, 4), (4, 9.5), (9.5, 70)]
    assert [segment["clip_id"] for segment in story.segments] == [row.clip.clip_id for row in (first, second, third)]
    for options in (["--all"], ["--json"], []):
        code, out, _ = run("explain", tmp_path / "dataset", "0.mp4", *options)
        assert code == 0
    assert "0 s to 4 s: failed in probe: OSError: the disk hung" in out
    assert "to 1:10" in out
    assert explain(tmp_path / "dataset", second.clip.clip_id).clip["t0_s"] == 4.0


def test_a_clip_is_told_with_its_other_windows(dataset: Path) -> None:
    table = pq.read_table(ledger_path(dataset, 0))
    clips = table["clip_id"].to_pylist()
    for name, values in {
        "source_key": ["0.mp4", "0.mp4", "2.mp4"],
        "of_clip": [None, clips[0], None],
        "window": [0, 1, 0],
    }.items():
        field = table.schema.field(name)
        table = table.set_column(table.schema.get_field_index(name), field, pa.array(values, field.type))
    pq.write_table(table, ledger_path(dataset, 0))
    story = explain(dataset, "0.mp4")
    assert story.clip["clip_id"] == clips[0]
    assert [(each["clip_id"], each["window"], each["outcome"]) for each in story.windows] == [(clips[1], 1, "kept")]
    assert [each["clip_id"] for each in explain(dataset, clips[1]).windows] == [clips[0]]
    assert explain(dataset, "2.mp4").windows == ()


def test_an_unknown_clip_and_a_damaged_ledger_are_named(dataset: Path) -> None:
    with pytest.raises(UserError, match=r"no processed video .* nobody\.mp4"):
        explain(dataset, "nobody.mp4")
    path = ledger_path(dataset, 1)
    path.write_bytes(path.read_bytes()[:100])
    with pytest.raises(UserError, match=r"part-00001\.parquet.*faceloom verify"):
        explain(dataset, "0.mp4")


def test_the_command_tells_a_person_or_a_program(dataset: Path, run: Run) -> None:
    code, out, _ = run("explain", dataset, "4.mp4", "--all")
    assert code == 0
    assert "rejected: yaw, value 60, threshold 45" in out
    rows = [[cell.strip() for cell in line.split("│")[1:-1]] for line in out.splitlines() if "│" in line]
    assert ["yaw", "window", "failed", "60", "≤ 45", "-15"] in rows
    _, out, _ = run("explain", dataset, "4.mp4", "--json")
    story = json.loads(out)
    assert story["outcome"]["rule"] == "yaw"
    assert {"rule": "yaw", "margin": -15.0}.items() <= next(r for r in story["rules"] if r["rule"] == "yaw").items()


@pytest.mark.parametrize("key", ["a.mp4", "from a list"])
def test_a_video_is_found_by_its_path_but_not_its_namesake(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    monkeypatch.chdir(tmp_path)
    for folder in ("footage", "other"):
        Path(folder).mkdir()
        Path(folder, "a.mp4").touch()
    clip = replace(decided(0).clip, source_key=key, path=str(tmp_path / "footage/a.mp4"))
    write_whole_dataset(tmp_path / "dataset", [[replace(decided(0), clip=clip), decided(1)]])
    assert explain("dataset", "footage/a.mp4").clip["source_key"] == key
    with pytest.raises(UserError, match="no processed video"):
        explain("dataset", "other/a.mp4")


def test_the_suggested_command_is_one_line_and_runs(dataset: Path, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "30")
    words = shlex.split(run("explain", dataset, "4.mp4")[1].partition("To find out, run: faceloom")[2].splitlines()[0])
    assert words == ["what-if", str(dataset), "--set", "motion.max_yaw_deg=60"]
    assert run(*words)[0] == 0
