"""The page in a real browser, against what the ledger says."""

import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from faceloom.audit.page.page import write_page
from faceloom.audit.thresholds.reviews import read_reviews
from faceloom.audit.what_if import what_if_of
from faceloom.curation.ledger import read_ledger
from faceloom.curation.rules.redecide import OUTCOMES, REJECTED
from faceloom.curation.rules.table import RULES
from faceloom.errors import UserError
from faceloom.shards.dataset import ledger_path
from tests.audit.page.made_up_pages import HOSTILE
from tests.browser import Visit, visiting
from tests.conftest import Run
from tests.curation.large_ledgers import made_up_ledger, write_ledger
from tests.lean import lean


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_ledger(tmp_path_factory.mktemp("ledger") / "set", made_up_ledger(3000))


@pytest.fixture(scope="module")
def page(dataset: Path) -> Path:
    file = dataset.with_name("audit.html")
    write_page(dataset, file, review=1)
    return file


def assert_counts(visit: Visit, table: pa.Table) -> None:
    """Compare the first screen's counts with those of the rows that are entries of the manifest."""
    counts = Counter(row["outcome"] for row in table.select(["outcome", "of_clip"]).to_pylist() if not row["of_clip"])
    expected = f": {counts['kept']:,} with samples, {counts['rejected']:,} rejected, {counts['failed']:,} failed"
    expected += f", {counts['unknown']:,} to be processed again" * bool(counts["unknown"])
    facts = visit.page.locator(".facts").inner_text()
    assert facts.startswith(f"{counts.total():,} ")
    assert facts.endswith(expected)


def test_it_shows_the_ledger_without_an_error_or_a_request(visit: Visit, page: Path, dataset: Path):
    visit.open(page)
    assert visit.page.title() == "set: Faceloom audit"
    assert_counts(visit, read_ledger(dataset))
    assert [url.partition(":")[0] for url in visit.requests] == ["file"]


def test_a_rule_is_explained_by_keyboard_alone(visit: Visit, page: Path):
    visit.open(page)
    visit.page.locator(".examples .term").get_by_text("yaw", exact=True).focus()
    assert "yaw_p95_deg ≤ motion.max_yaw_deg" in visit.page.locator("#tip").inner_text()
    visit.page.keyboard.press("Escape")
    assert visit.page.locator("#tip").is_hidden()


@pytest.mark.parametrize("width", [400, 1280])
def test_nothing_sticks_out(browser: Any, page: Path, width: int):
    with visiting(browser, viewport={"width": width, "height": 850}) as visit:
        visit.open(page)
        assert visit.page.evaluate("document.documentElement.scrollWidth") == width


def test_datasets_are_counted_apart(visit: Visit, page: Path, dataset: Path):
    visit.open(page)
    rows = [text.split("\t") for text in visit.page.locator(".datasets tbody tr").all_inner_texts()]
    kept = Counter(row["dataset"] for row in read_ledger(dataset).to_pylist() if row["outcome"] == "kept")
    assert {row[0]: int(row[-1].replace(",", "")) for row in rows} == kept


@pytest.mark.slow
def test_a_ledger_of_a_million_rows_opens(visit: Visit, tmp_path: Path):
    rows = 50_000
    root = write_ledger(tmp_path / "set", made_up_ledger(rows), fragment_rows=rows)
    for block in range(1, 20):
        shutil.copy(ledger_path(root, block=0), ledger_path(root, block))
    assert write_page(root, tmp_path / "audit.html").rows == 1_000_000
    visit.open(tmp_path / "audit.html")
    assert_counts(visit, read_ledger(root, ["outcome", "of_clip"]))


def test_every_control_has_a_name(visit: Visit, page: Path):
    visit.open(page)
    nameless = visit.page.locator("input, select, button, a, [tabindex='0']").evaluate_all(
        """all => all.filter(e => !(e.labels?.length || e.ariaLabel || e.textContent.trim())).map(e => e.outerHTML)"""
    )
    assert nameless == []


def test_a_ledger_that_was_decided_again_has_clips_of_which_nothing_is_known(
    visit: Visit, dataset: Path, tmp_path: Path
):
    now = what_if_of(dataset, overrides=["motion.max_yaw_deg=90"]).now
    rejected = now.outcome == REJECTED
    table = read_ledger(dataset)
    for name, values in {
        "outcome": pa.array(np.array(OUTCOMES)[now.outcome]),
        "rule": pa.array(np.array([rule.name for rule in RULES])[now.rule], mask=~rejected),
    }.items():
        table = table.set_column(table.schema.get_field_index(name), table.schema.field(name), values)
    config = lean({"motion": {"max_yaw_deg": 90}})
    root = write_ledger(tmp_path / "set", table, config=config)
    write_page(root, tmp_path / "audit.html")
    visit.open(tmp_path / "audit.html")
    assert_counts(visit, table)
    assert "unknown" in table["outcome"].to_pylist()


def test_further_windows_are_samples_and_no_clips(visit: Visit, tmp_path: Path):
    table = made_up_ledger(500)
    names = table["clip_id"].to_pylist()
    of_clip = pa.array([names[i - 1] if i % 5 == 4 else None for i in range(500)], pa.string())
    if "of_clip" in table.column_names:
        table = table.drop_columns("of_clip")
    root = write_ledger(tmp_path / "set", table.append_column("of_clip", of_clip))
    write_page(root, tmp_path / "audit.html")
    visit.open(tmp_path / "audit.html")
    assert_counts(visit, read_ledger(root))
    assert visit.page.locator(".facts").inner_text().startswith("400 segments: ")
    assert f"in {table['outcome'].to_pylist().count('kept')} samples" in visit.page.locator(".figure.out").inner_text()


def test_a_ledger_of_failures_only_is_shown_too(visit: Visit, tmp_path: Path):
    table = made_up_ledger(3000)
    failed = table.filter(pc.equal(table["outcome"], "failed"))
    root = write_ledger(tmp_path / "set", failed)
    write_page(root, tmp_path / "audit.html")
    visit.open(tmp_path / "audit.html")
    assert_counts(visit, failed)
    assert visit.page.locator(".reasons h3").all_inner_texts() == ["Could not be processed"] * 2
    assert visit.page.locator(".reasons .why").first.inner_text().endswith(".mp4: it is cut short")
    assert "no samples" in visit.page.locator(".yield .empty").inner_text()
    assert "NaN" not in visit.page.locator(".opening").inner_text()


def test_the_command_writes_the_page_and_says_how_large_it_is(dataset: Path, tmp_path: Path, run: Run):
    code, out, _ = run("audit", dataset, "--out", tmp_path / "audit.html")
    assert not code
    assert "3,000 ledger rows, 0 previews" in out
    assert (tmp_path / "audit.html").read_text("utf-8").startswith("<!doctype html>")


def test_what_cannot_be_read_or_written_is_told_with_a_remedy(dataset: Path, tmp_path: Path):
    with pytest.raises(UserError, match="existing folder with --out"):
        write_page(dataset, tmp_path / "nowhere" / "audit.html")
    with pytest.raises(UserError, match="pass the folder"):
        write_page(tmp_path, tmp_path / "audit.html")
    with pytest.raises(UserError, match="has no rows yet"):
        write_page(write_ledger(tmp_path / "empty", made_up_ledger(3).slice(0, 0)), tmp_path / "audit.html")


def test_what_a_dataset_says_of_itself_stays_text(visit: Visit, tmp_path: Path):
    table = made_up_ledger(400)
    for name in ("dataset", "source_key", "licence", "error", "message"):
        column = table.schema.get_field_index(name)
        values = [None if value is None else f"{HOSTILE} {value}" for value in table[name].to_pylist()]
        table = table.set_column(column, table.schema.field(name), pa.array(values, pa.string()))
    root = write_ledger(tmp_path / "<b>set<b>", table)
    write_page(root, tmp_path / "audit.html", review=1)
    visit.open(tmp_path / "audit.html")
    assert visit.page.evaluate("window.taken") is None
    assert visit.page.locator("img, script:not([type='application/json'])").count() == 1
    assert visit.page.locator("h1").inner_text() == "<b>set<b>"
    for place in (".example .source", "td .message", "td .source"):
        assert visit.page.locator(place).first.text_content().startswith(HOSTILE)


def test_clips_are_reviewed_with_keys_and_saved_as_a_table(
    visit: Visit, page: Path, dataset: Path, tmp_path: Path, run: Run
):
    visit.open(page)
    visit.page.evaluate("() => localStorage.clear()")
    visit.open(page)
    cards = visit.page.locator(".example")
    kept, other, rejected = (
        cards.nth(0),
        cards.nth(1),
        visit.page.locator(".example", has=visit.page.locator(".why")).first,
    )
    kept.focus()
    visit.page.keyboard.press("w")
    visit.page.keyboard.press("n")
    visit.page.keyboard.type('=yaw, "looks" away')  # no letter of a note is a command
    visit.page.keyboard.press("Enter")
    visit.page.keyboard.press("ArrowRight")
    visit.page.keyboard.press("r")
    rejected.get_by_role("button", name="wrong").click()
    assert other.get_by_role("button", name="right").get_attribute("aria-pressed") == "true"

    visit.open(page)  # the browser has kept the marks
    assert visit.page.locator(".reviews [role=status]").inner_text().startswith("3 of ")
    with visit.page.expect_download() as download:
        visit.page.get_by_text("Save reviews").click()
    file = tmp_path / "reviews.csv"
    download.value.save_as(file)
    ids = [card.locator(".id code").inner_text() for card in (kept, other, rejected)]
    found = {review.clip_id: review for review in read_reviews(file)}
    assert {clip: review.keep for clip, review in found.items()} == dict(zip(ids, (False, True, True), strict=True))
    assert found[ids[0]].note == '=yaw, "looks" away'
    ledger = {row["clip_id"]: row for row in read_ledger(dataset).to_pylist()}
    for clip, review in found.items():
        row = ledger[clip]
        assert (review.source, review.start_s or 0, review.end_s) == (row["source_key"], row["t0_s"], row["t1_s"])
    code, out, _ = run("calibrate", dataset, "--labels", file)
    assert (code, "reviewed: 3 examples" in out) == (0, True)

    other.get_by_role("button", name="right").click()  # takes it back
    assert visit.page.locator(".reviews [role=status]").inner_text().startswith("2 of ")
    visit.page.on("dialog", lambda dialog: dialog.accept())
    visit.page.get_by_role("button", name="Clear").click()
    assert visit.page.locator(".reviews [role=status]").inner_text().startswith("0 of ")
