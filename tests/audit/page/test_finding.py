"""Finding a video on the page, and telling it from others, in a real browser of any width."""

import pytest

from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed
from tests.audit.page.page_controls import opened
from tests.browser import visiting, wait_until_visible
from tests.shards.casts import Role, cast, scene

LONG_NAME = "2024-03-11_interview_with_the_head_of_the_department_camera_B_final_v2.mp4"
MESSAGE = "is truncated or is not a video: it has no readable MP4 index"


@pytest.fixture
def dataset(tmp_path):
    names = ["raw/day1/take.mp4", "raw/day2/take.mp4", f"raw/day2/{LONG_NAME}"]
    scenes = [scene(name, Role(f"p{number}", lost_s=50 - number)) for number, name in enumerate(names)]
    broken = Clip("set", f"broken_{LONG_NAME}", "/nowhere/broken.mp4")
    return cast(tmp_path / "set", *scenes, ([Decision(broken, Failed("probe", "TruncatedVideoError", MESSAGE))], []))


def test_a_click_on_a_persons_video_sets_a_filter_that_can_be_seen_and_cleared(visit, dataset):
    page = opened(visit, dataset)
    page.locator(".people .where button").first.click()
    visit.wait_for("document.querySelectorAll('.timeline').length === 1")
    search = page.get_by_label("Find a video")
    assert search.is_visible()
    assert search.input_value() == "raw/day1/take.mp4"
    assert page.locator(".finder [role=status]").inner_text() == "1 video, filtered from 4"
    page.get_by_role("button", name="Show all").click()
    visit.wait_for("document.querySelectorAll('.timeline').length === 4")
    assert (search.input_value(), page.locator(".finder button:visible").count()) == ("", 0)


def test_the_link_to_a_video_does_not_list_those_whose_names_contain_its_name(visit, tmp_path):
    page = opened(visit, cast(tmp_path / "set", scene("a.mp4", Role("p0")), scene("data.mp4", Role("p1"))))
    page.locator(".people .where").get_by_role("button", name="a.mp4", exact=True).click()
    visit.wait_for("document.querySelector('.finder [role=status]').textContent.includes('filtered')")
    assert page.locator(".timeline .source").all_inner_texts() == ["a.mp4"]


def test_files_of_one_name_are_labelled_with_as_many_folders_as_tell_them_apart(visit, dataset):
    page = opened(visit, dataset)
    labels = ["day1/take.mp4", "day2/take.mp4", LONG_NAME]
    assert page.locator(".people .where bdi").all_text_contents() == labels
    assert page.locator(".reasons .why bdi").first.text_content() == labels[0]


def test_a_failed_videos_timeline_says_what_is_wrong(visit, dataset):
    page = opened(visit, dataset)
    page.locator(".timeline", has_text="broken_").locator(".track").click()
    assert page.locator(".viewer .reason").inner_text() == f"This file: {MESSAGE}"
    assert page.locator(".viewer .source").inner_text() == f"broken_{LONG_NAME}"
    assert "TruncatedVideoError" in page.locator(".viewer h3").inner_text()


def test_on_a_phone_long_names_squeeze_no_timeline(browser, dataset):
    with visiting(browser, viewport={"width": 360, "height": 740}) as visit:
        page = opened(visit, dataset)
        timeline = page.locator(".timeline", has_text=f"day2/{LONG_NAME}")
        assert timeline.locator("header .unit").bounding_box()["width"] > 200
        assert timeline.locator(".source").evaluate("name => name.scrollWidth <= name.clientWidth")
        assert page.evaluate("document.documentElement.scrollWidth") == 360
        page.locator(".timeline", has_text="broken_").locator(".track").click()
        assert page.locator(".viewer").bounding_box()["height"] < 740 / 3
        wait_until_visible(page.locator(".viewer .reason"))


def test_on_a_phone_the_failures_fit_on_the_screen(browser, dataset):
    with visiting(browser, viewport={"width": 360, "height": 740}) as visit:
        page = opened(visit, dataset)
        assert page.locator(".failures .scroll").evaluate("table => table.scrollWidth <= table.clientWidth")
        assert MESSAGE in page.locator(".failures").inner_text()
