import hashlib
import shlex
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from faceloom.audit.apply import apply, redecided
from faceloom.audit.what_if import what_if
from faceloom.config import load
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import Decision, read_ledger
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.rules.outcome import Kept
from faceloom.curation.rules.redecide import KEPT, REJECTED, UNKNOWN
from faceloom.curation.samples import kept_sample
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.index import read_index
from faceloom.shards.verify import verify
from tests.curation.ledgers import CONFIG, decided, decisions, table_of, write_whole_dataset
from tests.lean import load_lean

Run = Callable[..., tuple[int, str, str]]


def rows_of(root: Path) -> dict[str, dict[str, object]]:
    return {row["source_key"]: row for row in read_ledger(root).to_pylist()}


def bytes_of(root: Path) -> dict[str, str]:
    files = [path for path in sorted(root.rglob("*")) if path.is_file() and path.parent.name != "derivatives"]
    return {str(path.relative_to(root)): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def test_what_is_kept_still_is_a_dataset_that_verifies_and_the_old_one_is_untouched(dataset: Path) -> None:
    before = bytes_of(dataset)
    new = dataset.with_name("new")
    applied = apply(dataset, new, overrides=["motion.max_yaw_deg=25"])
    assert bytes_of(dataset) == before
    assert verify(new) == []
    assert [row["outcome"] for row in rows_of(new).values()] == ["kept", "kept", "rejected", "rejected", "rejected"]
    assert [row["value"] for row in rows_of(new).values()] == [None, None, 30.0, 44.0, 60.0]
    assert {row["threshold"] for row in rows_of(new).values()} == {None, 25.0}
    keys = [read_index(new / "shards" / f"part-0000{block}.base.parquet").keys for block in (0, 1)]
    assert [len(each) for each in keys] == [2, 0]
    assert applied.summary.samples == 2
    # Windows that were not recorded might pass where the recorded ones no longer do; GOOD has three.
    assert applied.recompute is not None
    assert applied.recompute.clips == 2


def test_the_record_says_what_it_was_decided_under_and_made_from(dataset: Path) -> None:
    new, newer = dataset.with_name("new"), dataset.with_name("newer")
    apply(dataset, new, overrides=["motion.max_yaw_deg=25"])
    apply(new, newer, overrides=["motion.max_yaw_deg=15"])
    old, record = DatasetRecord.load(dataset), DatasetRecord.load(new)
    assert recorded_config(record.config) == load(
        CurationConfig, None, ["motion.max_yaw_deg=25"], base=recorded_config(old.config)
    )
    assert record.config["redecided_from"] == {"base": old.checksum}
    assert DatasetRecord.load(newer).config["redecided_from"] == {
        "base": record.checksum,
        "redecided_from": {"base": old.checksum},
    }


def test_what_has_no_pixels_is_listed_with_the_command_that_makes_them(dataset: Path, run: Run) -> None:
    new = dataset.with_name("new set")
    code, out, _ = run("apply", dataset, "--set", "motion.max_yaw_deg=61", "--out", new)
    assert code == 0
    row = rows_of(new)["4.mp4"]
    assert (row["outcome"], row["rule"], row["yaw_p95_deg"]) == ("unknown", None, 60.0)
    command = shlex.split(out.splitlines()[-1])
    assert command[:2] == ["faceloom", "curate"]
    options = dict(zip(command[2::2], command[3::2], strict=True))
    manifest = open_manifest(Path(options["--manifest"]))
    assert [clip.source_key for block in manifest.blocks(8) for clip in block] == ["4.mp4"]
    assert load(CurationConfig, options["--config"]) == recorded_config(DatasetRecord.load(new).config)
    assert not Path(options["--out"]).exists()
    with pytest.raises(UserError, match="no sample was ever made from it: curate it again"):
        kept_sample(new, "4.mp4")


def test_no_manifest_is_written_where_nothing_is_left_to_curate(tmp_path: Path) -> None:
    rows = [decided(i, yaw_p95_deg=yaw, windows=1.0) for i, yaw in enumerate([10.0, 40.0])]
    write_whole_dataset(tmp_path / "dataset", [rows])
    applied = apply(tmp_path / "dataset", tmp_path / "new", overrides=["motion.max_yaw_deg=25"])
    assert applied.recompute is None
    assert sorted(path.name for path in tmp_path.iterdir()) == ["dataset", "dataset.parquet", "new"]


def test_statistics_that_a_setting_makes_stale_are_gone(tmp_path: Path) -> None:
    rows = [decided(0, contested_share=0.0), decided(1, contested_share=0.02)]
    write_whole_dataset(tmp_path / "dataset", [rows])
    apply(tmp_path / "dataset", tmp_path / "new", overrides=["character.max_contested_share=0.01"])
    spared, affected = rows_of(tmp_path / "new").values()
    assert (spared["outcome"], spared["clear_run_s"]) == ("kept", 8.0)
    assert (affected["outcome"], affected["clear_run_s"], affected["flow_mean_px"]) == ("unknown", None, None)
    assert affected["face_height_px"] == 200.0
    assert verify(tmp_path / "new") == []


def with_windows(decisions: list[Decision]) -> pa.Table:
    """A ledger whose second and third rows are further windows of the clip of the first."""
    table = table_of(decisions)
    first = table["clip_id"][0].as_py()
    of_clip = [None, first, first, *([None] * (len(table) - 3))]
    if "of_clip" in table.column_names:
        table = table.drop_columns(["of_clip"])
    return table.append_column("of_clip", pa.array(of_clip, pa.string()))


def test_a_clip_that_keeps_another_sample_is_not_curated_again() -> None:
    yaws = (40.0, 20.0, 30.0, 40.0)
    table = with_windows([decided(i, yaw_p95_deg=yaw, windows=5.0) for i, yaw in enumerate(yaws)])
    result = what_if(table, CONFIG, load_lean(None, ["motion.max_yaw_deg=25"]))
    assert result.now.outcome.tolist() == [REJECTED, KEPT, REJECTED, REJECTED]
    assert result.recompute.tolist() == [False, False, False, True]
    strict = what_if(table, CONFIG, load_lean(None, ["motion.max_yaw_deg=15"]))
    assert strict.recompute.tolist() == [True, True, True, True]


def test_all_samples_of_a_clip_that_is_curated_again_are_left_out() -> None:
    shares = (0.0, 0.02, 0.0, 0.0)
    table = with_windows([decided(i, contested_share=share) for i, share in enumerate(shares)])
    result = what_if(table, CONFIG, load_lean(None, ["character.max_contested_share=0.01"]))
    assert result.now.outcome.tolist() == [KEPT, UNKNOWN, KEPT, KEPT]
    assert redecided(table, result)["outcome"].to_pylist() == ["unknown", "unknown", "unknown", "kept"]


@settings(max_examples=12, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    rows=st.lists(decisions(), min_size=2, max_size=5, unique_by=lambda d: d.clip.clip_id),
    yaw=st.sampled_from([20, 44, 46, 90]),
)
def test_the_new_dataset_is_what_the_same_question_makes_of_it(
    tmp_path_factory: pytest.TempPathFactory, rows: list[Decision], yaw: int
) -> None:
    root = tmp_path_factory.mktemp("apply")
    rows = [Decision(decided(i).clip, row.outcome, row.statistics) for i, row in enumerate(rows)]
    rows.append(Decision(decided(len(rows)).clip, Kept(), decided(yaw_p95_deg=1.0).statistics))
    write_whole_dataset(root / "dataset", [rows[:2], rows[2:4], rows[4:]] if len(rows) > 4 else [rows[:2], rows[2:]])
    apply(root / "dataset", root / "new", overrides=[f"motion.max_yaw_deg={yaw}"])
    assert verify(root / "new") == []
    config = recorded_config(DatasetRecord.load(root / "new").config)
    assert what_if(read_ledger(root / "new"), config, config).moves() == {}


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ([], "change at least one"),
        (["run.block_clips=7"], "change at least one"),
        (["motion.max_yaw_deg=25", "flow.scale=0.5"], "flow.scale: 1.0 → 0.5 changes the samples themselves"),
        (["crop.mode=wide"], "no sample of .* would be kept, and 4 videos would have to be processed again"),
    ],
)
def test_what_cannot_be_applied_is_refused_without_a_trace(dataset: Path, overrides: list[str], message: str) -> None:
    there = sorted(dataset.parent.iterdir())
    with pytest.raises(UserError, match=message):
        apply(dataset, dataset.with_name("new"), overrides=overrides)
    assert sorted(dataset.parent.iterdir()) == there


def test_an_existing_folder_and_an_unfinished_dataset_are_refused(dataset: Path) -> None:
    with pytest.raises(UserError, match="already exists"):
        apply(dataset, dataset, overrides=["motion.max_yaw_deg=25"])
    DatasetRecord.load(dataset).model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(dataset)
    with pytest.raises(UserError, match="is not complete"):
        apply(dataset, dataset.with_name("new"), overrides=["motion.max_yaw_deg=25"])
