"""The first screen in a real browser. A picture's brightness tells what it shows."""

import base64
from dataclasses import replace

import cv2
import numpy as np
import pyarrow as pa
import pytest

from faceloom.audit.page.gallery import SampleGallery
from faceloom.audit.page.page import write_page
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from faceloom.curation.stored_settings import store_config
from faceloom.shards.contents.clips import PART_COLUMN, ROW_COLUMN
from tests import videos
from tests.audit.page.test_page import HOSTILE
from tests.browser import visiting
from tests.curation.datasets import blank_sample, write_dataset
from tests.curation.measure.test_own import Level, added
from tests.curation.rules.test_table import GOOD
from tests.curation.shows import show

NAME = "<img src=x onerror=alert(1)>.mp4"
# Rules are applied in another order than that of their cost: frozen, yaw, roll, speed.
TOLD = [
    *((0, 0, 4, "kept"), (1, 2, 6, "kept"), (0, 6, 10, "kept")),
    *((0, 10, 13, "frozen"), (0, 13, 25, "speed"), (0, 25, 27, "yaw"), (0, 27, 33, "yaw")),
    *((0, 33, 37, "occluded"), (0, 37, 39, "leftover"), (0, 39, 40, "face_too_small")),
]


def written(folder, clip, told, fields=lambda *_: {}, **config):
    """The page of a dataset whose n-th sample has the brightness 50 n and a yaw of 10 n degrees."""
    rows = show(clip, *told)
    rows = [replace(row, statistics=GOOD | {"yaw_p95_deg": 10.0 * n}) for n, row in enumerate(rows, 1)]
    samples = {
        row.clip: blank_sample(row.clip)
        | {"video.mp4": b"\0\0\0\x18ftyp", "face.jpg": b"\xff\xd8\xff"}
        | {"reference.jpg": cv2.imencode(".jpg", np.full((480, 720, 3), 50 * n, np.uint8))[1].tobytes()}
        | fields(row.clip, n)
        for n, row in enumerate(rows, 1)
        if row.outcome == Kept()
    }
    record = write_dataset(folder / "set", [rows], samples)
    record.model_copy(update={"config": config}).save(folder / "set")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("faceloom.audit.sources.apart", lambda work, items, *_: map(work, items))
        write_page(folder / "set", folder / "audit.html")
    return folder / "audit.html"


@pytest.fixture(scope="module")
def page(tmp_path_factory):
    folder = tmp_path_factory.mktemp("opening")
    talk = videos.write(folder / "talk.mp4", [np.full((48, 64, 3), 20 + n, np.uint8) for n in range(200)], rate=5)
    return written(folder, Clip("set", NAME, str(talk)), TOLD)


def brightness(images):
    jpegs = (base64.b64decode(image.get_attribute("src").partition(",")[2]) for image in images.all())
    return np.array([cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_GRAYSCALE).mean() for jpeg in jpegs])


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
    sources, lanes = ["long"] * 140 + list("abcdefgh") + ["rejected"], [0] * 139 + [1] + [0] * 9
    columns = {
        "source_key": sources,
        "dataset": ["set"] * 149,
        "lane": lanes,
        ROW_COLUMN: range(149),
        PART_COLUMN: [0] * 149,
    }
    gallery = SampleGallery(np.arange(149) < 148)
    for start in (0, 100):
        gallery.collect_candidates(pa.table(columns).slice(start, 100))
    assert [(row["source_key"], row["lane"]) for row in gallery.choose_rows()] == [
        *(("long", 0), ("long", 1)),
        *((name, 0) for name in "abcdefgh"),
    ]
