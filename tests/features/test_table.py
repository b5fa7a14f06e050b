"""Columns from a user's table, and all that reads them."""

import csv
import json
import shlex
import shutil

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from openpyxl import Workbook

from faceloom.audit.page.page import write_page
from faceloom.audit.sql import ask
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.errors import UserError
from faceloom.exports.clips.takes import Extraction
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import write_fragment
from faceloom.exports.plan import prepare
from faceloom.features.columns.table import join_table
from faceloom.shards.format.leases import lease_for_takedown
from faceloom.shards.verify import verify
from faceloom.storage.location import location
from tests.curation.ledgers import write_whole_dataset
from tests.e2e.command import tree

CLIPS = [Clip("set", f"{n}.mp4", f"{n}.mp4") for n in range(6)]
IDS = [clip.clip_id for clip in CLIPS]
# Clip 2 is rejected, and the table has no row for clip 5.
ROWS = [
    (IDS[0], 0.25, 3, True, "it's <b>$dark</b>"),
    (IDS[1], 0.75, None, False, "studio"),
    (IDS[2], 0.9, 1, True, "studio"),
    (IDS[3], None, 12, None, None),
    (IDS[4], -0.5, 0, True, "street"),
]
HEADINGS = ("clip_id", "Score (v2)", "order", "sharp", "scene")
ASKED = 'SELECT clip_id, score_v2, "order", sharp, scene FROM ledger ORDER BY source_key'
EXPECTED = (*ROWS, (IDS[5], None, None, None, None))


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    root = tmp_path_factory.mktemp("table") / "dataset"
    decisions = [Decision(clip, Rejected("too_short", 1, 2) if clip is CLIPS[2] else Kept()) for clip in CLIPS]
    write_whole_dataset(root, [decisions[:3], decisions[3:]])
    return root


@pytest.fixture
def dataset(plain, tmp_path):
    return shutil.copytree(plain, tmp_path / "dataset")


@pytest.fixture
def scores(tmp_path):
    with (tmp_path / "scores.csv").open("w", newline="") as file:
        csv.writer(file).writerows([HEADINGS, *reversed(ROWS)])
    return tmp_path / "scores.csv"


@pytest.fixture
def scored(dataset, scores):
    join_table(dataset, scores)
    return dataset


def clips_of(root):
    return set(pq.read_table(root / "ledger")["clip_id"].to_pylist())


def tree_without(root, *folders):
    return {name: digest for name, digest in tree(root).items() if not name.startswith(folders)}


def test_the_columns_join_the_ledger_and_nothing_else_changes(dataset, scores, run):
    before = tree(dataset)
    assert run("measure", dataset, "--table", scores, "--plan")[0] == 0
    assert tree(dataset) == before
    assert run("measure", dataset, "--table", scores)[1].splitlines() == [
        "measures/scores: added score_v2 (number), order (integer), sharp (boolean), scene (text)",
        "samples with a row in the table: 4 of 5; the others get null",
        "rows for videos that have no samples: 1",
    ]
    assert ask(dataset, ASKED).rows == EXPECTED
    assert tree_without(dataset, "measures/", "tables/") == before
    assert verify(dataset) == []


@pytest.mark.parametrize("form", ["semicolons", "xlsx", "jsonl", "parquet", "by key"])
def test_every_form_of_the_table_stores_the_same_bytes(scored, tmp_path, form):
    before, path = tree_without(scored, "tables/"), tmp_path / "other"
    objects = [dict(zip(HEADINGS, row, strict=True)) for row in ROWS]
    if form == "semicolons":
        words = {None: "", True: "WAHR", False: "FALSCH"}
        lines = [
            f"videos/{clip.upper()}.mp4;{str(score or '').replace('.', ',')};{order};{words[sharp]};{scene or ''}"
            for clip, score, order, sharp, scene in ROWS
        ]
        path.write_text("\r\n".join(["My scores", "", "Clip ID;Score v2;Order;Sharp;Scene", *lines]), "utf-16")
    elif form == "xlsx":
        book = Workbook()
        for row in (HEADINGS, *ROWS):
            book.active.append(row)
        book.save(path)
    elif form == "jsonl":
        path.write_text("\n".join(map(json.dumps, objects)))
    elif form == "parquet":
        pq.write_table(pa.Table.from_pylist(objects), path)
    else:
        path.write_text(json.dumps({row.pop("clip_id"): row for row in objects}))
    join_table(scored, path, name="scores", replace=True)
    assert tree_without(scored, "tables/") == before


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("clip_id,a\n{0},1\n{0},2", "line 3, column clip_id: '{0}' is also in line 2"),
        ("clip_id,a\n{0},1\n0123456789abcdef,2", "line 3, .* is not a sample or video of .*--skip-unknown"),
        ('clip_id,a\n"1,23457E+15",1', "line 2, .* a spreadsheet has turned it into a number"),
        ("clip_id,a\n123456789012345,1", "a spreadsheet has turned it into a number"),
        ("clip_id,a\ntalk.mp4,1", "'talk.mp4' is not a sample or video"),
        ("clip_id,a\n,1", "clip_id is empty"),
        ("clip_id,a\n{0},1\n{1},high\n{2},3", "line 3, column a: 'high' is not a number; .* --text 'a'"),
        ('clip_id,a\n{0},"1,500"', "thousands separator"),
        ("clip_id;a\n{0};1.500\n{1};0,5", "thousands separator"),
        ("clip_id,a\n{0},true\n{1},maybe", "'maybe' is neither true nor false"),
        ("clip_id,Outcome,caption\n{0},a,b", "'Outcome' is a column of the ledger, 'caption' is .* --column"),
        ("clip_id,scene\n{0},a", "'scene' is a column of measures/scores"),
        ("clip_id,a b,A-B\n{0},1,2", "'A-B' needs a unique name"),
        ("clip_id,a,a\n{0},1,2", "'a' needs a unique name"),
        ("video,a\n0.mp4,1\n0.mp4,2", "'0.mp4' is also in line 2"),
        ("video,a\n0.mov,1\n0.avi,2", "'0.mov' matches '0.mp4', .* line 3"),
        ("video,a\ntest/0.mp4,1", "it is in a different folder from '0.mp4'"),
        ("clip_id,a\n", "has no rows"),
        ("{0},1", "has no clip_id"),
        ('{{"clip_id": "{0}", "a": [1]}}', "is not a number, text or a boolean"),
    ],
)
def test_a_fault_is_named_and_nothing_is_stored(scored, tmp_path, text, message):
    before, path = tree(scored), tmp_path / "more.csv"
    path.write_text(text.format(*IDS))
    with pytest.raises(UserError, match=message.format(*IDS)):
        join_table(scored, path)
    assert tree(scored) == before


def test_an_id_that_lost_its_last_digit_is_never_skipped(tmp_path):
    digits = next(
        clip
        for clip in (Clip("set", str(n), "x.mp4") for n in range(10**5))
        if clip.clip_id.isdigit() and "0" not in (clip.clip_id[0], clip.clip_id[-1])
    )
    write_whole_dataset(tmp_path / "set", [[Decision(digits, Kept()), Decision(CLIPS[0], Kept())]])
    (tmp_path / "a.csv").write_text(f"clip_id,a\n{IDS[0]},1\n{digits.clip_id[:15]}0,2")
    with pytest.raises(UserError, match=r"line 3, .* a spreadsheet"):
        join_table(tmp_path / "set", tmp_path / "a.csv", skip_unknown=True)


def test_columns_are_chosen_renamed_and_kept_as_text(dataset, tmp_path, run):
    path = tmp_path / "more.csv"
    path.write_text(f"clip_id,path,value,take,code\n{IDS[0]},x,1e-3,1.10,007\n0123456789abcdef,y,2,3,4")
    chosen = ("--column", "value=mine", "--column", "take", "--column", "code", "--text", "take")
    assert "not used: 1 row without a match" in run("measure", dataset, "--table", path, *chosen, "--skip-unknown")[1]
    assert ask(dataset, "SELECT mine, take, code FROM ledger WHERE mine > 0").rows == ((0.001, "1.10", "007"),)


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["1 200", "3", "-12\u202f000\u202f000"], [1200, 3, -12_000_000]),
        (["1'200.5", "1\xa0200,250", "2"], [1200.5, 1200.25, 2]),
        (["04.03.2025", "4.3.25", "1.2.10"], None),
        (["12 34", "0 123", "1 2000"], None),
        (["1.234.567", "2", "3"], [1234567, 2, 3]),
    ],
)
def test_grouped_numbers_are_numbers_and_dates_are_text(dataset, tmp_path, cells, values):
    rows = "".join(f"{n}.mp4\t{cell}\n" for n, cell in enumerate(cells))
    (tmp_path / "t.tsv").write_text(f"video\ta\n{rows}", "utf-8")
    join_table(dataset, tmp_path / "t.tsv")
    found = ask(dataset, "SELECT a FROM ledger ORDER BY source_key").rows
    assert [a for (a,) in found[:3]] == (values or cells)


def test_a_word_in_two_spellings_is_named(dataset, tmp_path, run):
    (tmp_path / "t.csv").write_text("video,split\n0,test\n1,Test\n3,train")
    assert "split has both 'test' and 'Test'" in run("measure", dataset, "--table", tmp_path / "t.csv")[1]


def test_other_values_replace_only_if_asked(scored, scores, run):
    assert run("measure", scored, "--table", scores)[0] == 0
    scores.write_text(scores.read_text().replace("0.25", "0.5"))
    code, _, error = run("measure", scored, "--table", scores)
    assert (code, "add --replace" in error, ask(scored, ASKED).rows) == (2, True, EXPECTED)
    run("measure", scored, "--table", scores, "--replace")
    assert ask(scored, ASKED).rows[0][1] == 0.5


def test_an_interrupted_join_is_not_used_until_it_is_repeated(scored, scores, tmp_path, run, monkeypatch):
    whole = tree(scored)
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.shards.side_tables.measures.MeasureRecord.seal", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            join_table(scored, scores, replace=True)
    assert "unfinished" in run("shards", "repack", scored, "--out", tmp_path / "a", "--where", "sharp")[2]
    assert "measures/scores" in run("shards", "repack", scored, "--out", tmp_path / "a")[2]
    assert "unfinished" in run("audit", "sql", scored, ASKED)[2]
    assert [problem.file for problem in verify(scored)] == ["measures/scores/measure.json"]
    join_table(scored, scores)
    assert tree(scored) == whole


def test_no_table_is_joined_during_a_takedown(dataset, scores):
    with lease_for_takedown(dataset), pytest.raises(UserError, match="is in use"):
        join_table(dataset, scores)


def test_a_repack_selects_by_the_columns_and_carries_them(scored, tmp_path, run):
    out = tmp_path / "out"
    where = "score_v2 > 0 OR \"order\" = 12 OR caption = 'x'"
    assert (
        run("shards", "repack", scored, "--out", out, "--where", where, "--shuffle", 1, "--samples-per-shard", 2)[0]
        == 0
    )
    assert ask(out, ASKED).rows == (ROWS[0], ROWS[1], ROWS[3])
    assert verify(out) == []


def test_an_export_takes_the_chosen_clips_and_resumes_only_with_the_same_condition(scored, scores, tmp_path):
    def planned(where):
        return prepare(scored, tmp_path / "out", "folder", ExportOptions(5, caption="a person", where=where))

    plan = planned("sharp")
    blocks = dict(plan.blocks_left())
    assert {block: [clip.clip_id for clip in clips] for block, clips in blocks.items()} == {0: [IDS[0]], 1: [IDS[4]]}
    write_fragment(plan.out, 0, [Extraction(clip) for clip in blocks[0]])
    assert (planned("sharp").samples, planned("sharp").samples_done) == (2, 1)
    with pytest.raises(UserError, match=r"contains a different export: .* with --where sharp"):
        planned(None)
    scores.write_text(scores.read_text().replace("False", "True"))
    join_table(scored, scores, replace=True)
    sharp = ask(scored, "SELECT clip_id FROM ledger WHERE sharp AND outcome = 'kept'").rows
    assert planned("sharp").samples == len(sharp) == 3


@pytest.mark.parametrize("file", ["measure.json", "part-00001.parquet", "part-00002.parquet"])
def test_verify_names_a_damaged_or_unexpected_file(scored, file):
    with (scored / "measures/scores" / file).open("ab") as stream:
        stream.write(b" ")
    assert [problem.file for problem in verify(scored)] == [f"measures/scores/{file}"]


def test_a_remote_dataset_is_joined_asked_and_taken_down_from(plain, scores, s3, run):
    remote = location(s3.put_folder(plain, "dataset"))
    join_table(remote, scores)
    assert run("takedown", remote, "--source", "1.mp4")[0] == 0
    assert ask(remote, ASKED).rows == (EXPECTED[0], *EXPECTED[2:])
    assert verify(remote) == []
    with pytest.raises(UserError, match="or was taken down"):
        join_table(remote, scores, replace=True)


def test_the_page_counts_what_its_command_keeps(scored, tmp_path, visit, run, monkeypatch):
    write_page(scored, tmp_path / "audit.html", review=1)
    visit.open(tmp_path / "audit.html")
    page = visit.page
    monkeypatch.chdir(tmp_path)

    def kept():
        shutil.rmtree("NEW", ignore_errors=True)
        assert run(*shlex.split(page.input_value("#added-line"))[1:])[0] == 0
        clips = clips_of(tmp_path / "NEW")
        assert page.inner_text("#added-stay") == f"{len(clips)} of 5 samples match"
        return sorted(map(IDS.index, clips))

    assert kept() == [0, 1, 3, 4, 5]
    page.get_by_role("slider", name="score_v2 at least").fill("0.25")
    assert kept() == [0, 1, 3, 5]
    page.get_by_role("spinbutton", name="order at most").fill("5")
    assert kept() == [0, 1, 5]
    page.locator("#added-column-scene").get_by_label("it's <b>$dark</b>").uncheck()
    assert kept() == [1, 5]
    page.locator("#added-column-sharp").get_by_label("no value").uncheck()
    assert kept() == [1]
    shown = page.locator(".example", has_text=IDS[2]).locator(".added-values").inner_text()
    assert shown.split() == ["score_v2", "0.9", "order", "1", "sharp", "true", "scene", "studio"]
