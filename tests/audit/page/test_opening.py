"""The first screen and the order of the sliders in a real browser. A picture's brightness tells what it shows."""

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
from faceloom.curation.rules.table import RULES
from faceloom.curation.stored_settings import store_config
from faceloom.shards.contents.clips import PART_COLUMN, ROW_COLUMN
from tests import videos
from tests.audit.page.test_page import HOSTILE, YAW, settle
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


def test_sliders_are_in_the_order_of_their_cost_and_the_idle_ones_are_folded(visit, page):
    visit.open(page)
    found = visit.page.locator
    order = ["motion.max_speed_deg_s", "motion.max_yaw_deg", "occlusion.max_occluded_share"]
    order += ["quality.max_frozen_share", "character.min_face_px"]
    assert found(".thresholds .card:visible h3").all_text_contents() == order
    assert found(f"{YAW} .cost").inner_text().split("\n") == ["Head turned to the side", "8.0 s"]
    assert found(".funnel [data-rule]:visible").count() == 5

    found("#motion-max_speed_deg_s").fill("9000")
    found("#motion-max_yaw_deg").fill("1")
    settle(visit)
    assert found(".thresholds .card:visible h3").all_text_contents() == order

    found(".folded > summary").press("Enter")
    assert found(".thresholds .card:visible").count() == found(".thresholds .card").count() > 30
    assert found("#card-text-max_share .cost .number").inner_text() == "off"
    found(".funnel .fold").press("Enter")
    assert found(".funnel [data-rule]:visible").count() == len(RULES)


def test_a_link_that_changes_a_folded_setting_shows_it_and_what_it_rejects(visit, page):
    visit.open(page, "motion.max_roll_deg=0.001")
    assert visit.page.locator("#card-motion-max_roll_deg").is_visible()
    assert visit.page.locator(".funnel .sum .number").all_inner_texts() == ["0", "1", "+1"]


def test_the_kept_time_and_the_pictures_follow_a_slider(visit, page):
    visit.open(page)
    found, top = visit.page.locator, visit.page.locator(".time").bounding_box()["y"]
    found("#motion-max_yaw_deg").fill("25")
    settle(visit)
    # Two people share two of their seconds.
    assert found(".samples span").first.inner_text() == "3 samples (10.0 s): 2 (6.0 s) passing, 1 failing a filter."
    assert found(".samples span").first.inner_text() in found(".after strong").inner_text()
    assert found(".gallery .then").all_text_contents() == ["", "", "would be rejected: head turned to the side"]
    assert found(".time").bounding_box()["y"] + visit.page.evaluate("scrollY") == top


def test_a_reason_leads_to_its_slider_and_its_stretches_by_keyboard(visit, page):
    visit.open(page)
    visit.page.get_by_role("button", name="Adjust: head turned to the side").press("Enter")
    assert 100 < visit.page.locator(f"{YAW} input[type=range]:focus").bounding_box()["y"] < 900
    visit.page.get_by_role("button", name="Show 1 video: static image").press("Enter")
    visit.wait_for("document.activeElement.textContent === 'Timelines'")
    assert visit.page.locator(".viewer h3").inner_text().startswith("static image")
    assert 0 < visit.page.locator(".viewer").bounding_box()["y"] < 300


@pytest.mark.parametrize(("path", "note"), [("/nowhere/a.mp4", "no longer exists"), ("s3://bucket/a.mp4", "is remote")])
def test_without_the_source_there_are_still_pictures_of_what_was_kept(visit, tmp_path, path, note):
    visit.open(written(tmp_path, Clip("set", HOSTILE, path), TOLD))
    found = visit.page.locator
    assert found("img").count() == found(".gallery img").count() == 3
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
    assert found(".thresholds .card:visible h3").all_text_contents() == ["measures.level.most", "motion.max_yaw_deg"]


def test_with_nothing_rejected_or_a_damaged_shard_it_says_so(visit, tmp_path):
    file = written(tmp_path, Clip("set", "a.mp4", "/nowhere/a.mp4"), TOLD[:1])
    (tmp_path / "set/shards/part-00000.base.tar").write_bytes(b"")
    write_page(tmp_path / "set", file)
    visit.open(file)
    kept, rest = visit.page.locator(".opening .empty").all_inner_texts()
    assert "reference.jpg is truncated" in kept
    assert rest == "All footage became samples."
    assert visit.page.locator(".thresholds .card:visible").count() == 0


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
