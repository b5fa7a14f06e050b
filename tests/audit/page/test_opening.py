"""The first screen in a real browser. A picture's brightness tells what it shows."""

import numpy as np
import pyarrow as pa
import pytest

from faceloom.audit.page.gallery import SampleGallery
from faceloom.audit.page.page import write_page
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.stored_settings import store_config
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, ROW_COLUMN
from tests import videos
from tests.audit.page.made_up_pages import HOSTILE, NAME, TOLD, brightness, written
from tests.browser import visiting
from tests.curation.measure.user_measure import Level, added


@pytest.fixture(scope="module")
def page(tmp_path_factory):
    folder = tmp_path_factory.mktemp("opening")
    talk = videos.write(folder / "talk.mp4", [np.full((48, 64, 3), 20 + n, np.uint8) for n in range(200)], rate=5)
    return written(folder, Clip("set", NAME, str(talk)), TOLD)


def test_the_first_screen_has_the_time_the_samples_and_a_frame_of_each_costly_reason(browser, page):
    with visiting(browser, viewport={"width": 1280, "height": 800}) as visit:
        visit.open(page)
        found = visit.page.locator
        assert found(".figure strong").all_inner_texts() == ["40.0 s", "10.0 s"]
        assert found(".reasons h3").all_inner_texts() == [
            *("Head moves too fast", "Head turned to the side", "Face covered", "Static image"),
            "Too short for another sample",
        ]
        assert found("p.lost").all_inner_texts() == ["12.0 s 30%", "8.0 s 20%", "4.0 s 10%", "3.0 s 7.5%", "2.0 s 5%"]
        assert found(".costs button").inner_text().split("\n") == ["face too small", "1.0 s · 2.5%"]
        assert brightness(found(".gallery img")) == pytest.approx([50, 100, 150], abs=2)
        assert (brightness(found(".reasons img")) - 20) / 5 == pytest.approx([19, 30, 35, 11.5, 38], abs=0.6)
        assert found(".opening .tag").all_inner_texts() == [NAME] * 8

        visit.wait_for("[...document.images].every(image => image.naturalWidth)")
        for element in found(".figure, .opening img, .reasons li, .costs button").all():
            box = element.bounding_box()
            assert 0 <= box["y"] < box["y"] + box["height"] <= 800
        assert min(image.bounding_box()["height"] for image in found(".opening img").all()) >= 100
        visit.page.set_viewport_size({"width": 360, "height": 800})
        assert visit.page.evaluate("document.documentElement.scrollWidth") == 360
        assert found(".reasons img").first.bounding_box()["y"] < 700


def test_a_reason_leads_to_its_chart_and_its_stretches_by_keyboard(visit, page):
    visit.open(page)
    visit.page.get_by_role("button", name="See the filter: head turned to the side").press("Enter")
    assert 0 <= visit.page.locator("[data-rule=yaw]:focus").bounding_box()["y"] < 900
    visit.page.get_by_role("button", name="Show 1 video: static image").press("Enter")
    visit.wait_for("document.activeElement.textContent === 'Timelines'")
    assert visit.page.locator(".viewer h3").inner_text().startswith("static image")
    assert 0 < visit.page.locator(".viewer").bounding_box()["y"] < 300


@pytest.mark.parametrize(("path", "note"), [("/nowhere/a.mp4", "no longer exists"), ("s3://bucket/a.mp4", "is remote")])
def test_without_the_source_there_are_still_pictures_of_what_was_kept(visit, tmp_path, path, note):
    visit.open(written(tmp_path, Clip("set", HOSTILE, path), TOLD))
    found = visit.page.locator
    assert found(".opening img").count() == found(".gallery img").count() == 3
    assert note in found(".opening .note:visible").last.inner_text()
    assert found(".reasons .why bdi").first.get_attribute("title") == HOSTILE


def test_with_nothing_kept_the_reasons_remain_and_a_rule_of_ones_own_is_among_them(visit, tmp_path):
    own = added(Level())
    config = {key: store_config(own)[key] for key in ("measures", "declarations")}
    told = [(0, 0, 2, "yaw"), (0, 2, 9, "level_high")]
    visit.open(written(tmp_path, Clip("set", "a.mp4", "/nowhere/a.mp4"), told, **config))
    found = visit.page.locator
    assert found(".figure strong").all_inner_texts() == ["9.0 s", "0.0 s"]
    assert found(".reasons h3").all_inner_texts() == ["High (level)", "Head turned to the side"]
    assert found(".by-rule h3 code").all_inner_texts() == ["level_high", "yaw", "motion"]


def test_with_nothing_rejected_or_a_damaged_shard_it_says_so(visit, tmp_path):
    file = written(tmp_path, Clip("set", "a.mp4", "/nowhere/a.mp4"), TOLD[:1])
    (tmp_path / "set/shards/part-00000.base.tar").write_bytes(b"")
    write_page(tmp_path / "set", file)
    visit.open(file)
    kept, rest = visit.page.locator(".opening .empty").all_inner_texts()
    assert "reference.jpg is truncated" in kept
    assert rest == "All footage became samples."
    assert visit.page.locator(".by-rule .card header .number").all_inner_texts() == ["nothing rejected"] * 2


def test_the_gallery_shows_every_source_and_person_before_any_twice():
    sources, face_tracks = ["long"] * 140 + list("abcdefgh") + ["rejected"], [0] * 139 + [1] + [0] * 9
    columns = {
        "source_key": sources,
        "dataset": ["set"] * 149,
        "lane": face_tracks,
        ROW_COLUMN: range(149),
        BLOCK_COLUMN: [0] * 149,
    }
    gallery = SampleGallery(np.arange(149) < 148)
    for start in (0, 100):
        gallery.collect_candidates(pa.table(columns).slice(start, 100))
    assert [(row["source_key"], row["lane"]) for row in gallery.choose_rows()] == [
        *(("long", 0), ("long", 1)),
        *((name, 0) for name in "abcdefgh"),
    ]
