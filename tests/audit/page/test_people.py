"""The gallery of people and their lines, in a real browser. A picture's brightness tells whom it shows."""

import cv2
import numpy as np
import pytest

from faceloom.audit.page import people as _people
from faceloom.audit.page.page import write_page
from faceloom.curation.rules.outcome import Kept
from faceloom.managing.repack import repack
from tests import videos
from tests.audit.page.made_up_pages import HOSTILE, brightness
from tests.audit.page.page_controls import opened
from tests.curation.datasets import blank_sample, write_dataset
from tests.shards.casts import Role, cast, scene, with_face_tracks


@pytest.fixture(autouse=True)
def in_this_process(monkeypatch):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))


def bars(page):
    """First line and number of lines of each bar of the first timeline, in the order of time."""
    script = "all => all.map(bar => ['y', 'height'].map(name => Math.round(bar.getAttribute(name) / 22)))"
    return page.locator(".track").first.locator("rect:not(.mark)").evaluate_all(script)


def test_each_person_has_a_picture_their_time_their_sources_and_one_line(visit, tmp_path):
    frame = np.full((96, 128, 3), 20, np.uint8)
    frame[:, 80:] = 200  # the third seat
    name = f"set/{HOSTILE}"
    roles = [
        *(Role("bo", yaw_deg=30), Role("anna", lane=1, name=name, yaw_deg=20)),
        *(Role("anna", 4, lost_s=2, name=name, yaw_deg=5), Role("cy", 4, lane=2, samples=0, lost_s=6)),
        *(Role("bo", 12, lane=1, samples=0, lost_s=3), Role(None, 12, samples=0, lost_s=3)),
    ]
    path = videos.write(tmp_path / "show.mp4", [frame] * 75, rate=5)
    scenes = [scene("show.mp4", *roles, path=path, empty=(10, 12)), scene("b.mp4", Role("anna", name=name))]
    samples = {}
    for row in (row for rows, _ in scenes for row in rows if row.outcome == Kept()):
        jpeg = cv2.imencode(".jpg", np.full((64, 64, 3), 5 * row.statistics["yaw_p95_deg"], np.uint8))[1].tobytes()
        samples[row.clip] = blank_sample(row.clip) | {
            "video.mp4": b"\0\0\0\x18ftyp",
            "face.jpg": jpeg,
            "reference.jpg": jpeg,
        }
    write_dataset(tmp_path / "set", [rows for rows, _ in scenes], samples)
    page = opened(visit, with_face_tracks(tmp_path / "set", scenes))

    assert page.locator(".people h3").all_text_contents() == [name]
    assert page.locator(".people li code").all_inner_texts() == ["anna", "bo", "cy"]
    assert page.locator(".people .minutes").all_inner_texts() == [
        *("12.0 s kept of 14.0 s seen", "4.0 s kept of 7.0 s seen", "0.0 s kept of 6.0 s seen")
    ]
    assert page.locator(".people .where").all_inner_texts() == ["in show.mp4, b.mp4", "in show.mp4", "in show.mp4"]
    # Anna's most frontal sample, Bo's only one, and a part of a frame.
    assert brightness(page.locator(".people img")) == pytest.approx([25, 150, 190], abs=12)

    assert page.locator(".names").first.locator("li").all_text_contents() == [HOSTILE, "bo", "cy", "others"]
    assert bars(page) == [[1, 1], [0, 1], [0, 1], [2, 1], [0, 1], [0, 4], [3, 1], [1, 1]]
    track = page.locator(".track").first
    track.click(position={"x": track.bounding_box()["width"] * 13 / 15, "y": 33})
    assert page.locator(".viewer .who").inner_text() == "person bo"
    page.locator(".people").get_by_role("button", name="b.mp4").click()
    visit.wait_for("document.querySelectorAll('.timeline').length === 1")
    page.set_viewport_size({"width": 360, "height": 800})
    assert page.evaluate("document.documentElement.scrollWidth") == 360


def test_a_crowd_shares_a_few_lines_and_the_gallery_has_those_with_most_time(visit, tmp_path, monkeypatch):
    monkeypatch.setattr(_people, "MAX_GALLERY_PEOPLE", 20)
    crowd = [Role(f"p{n}", n // 30 * 9.0, 1 + n % 30, samples=0, lost_s=2 + n / 50) for n in range(300)]
    page = opened(visit, cast(tmp_path / "set", scene("street.mp4", Role("host"), *crowd)))
    assert max(line for line, _ in bars(page)) + 1 == 18
    assert len(bars(page)) == 301
    assert (
        page.locator(".people .intro")
        .inner_text()
        .startswith("301 people, grouped by face recognition; 1 with samples")
    )
    assert page.locator(".people li:visible").count() == 12
    page.get_by_role("button", name="Show 8 more").click()
    assert page.locator(".people li code").all_inner_texts() == ["host", *(f"p{n}" for n in range(299, 280, -1))]
    assert "the 20 people with the most" in page.locator(".people .note").inner_text()


def test_the_opening_shows_everybody_before_anybody_twice(tmp_path):
    rare = scene("show.mp4", Role("host", samples=40), Role("guest", 160))
    write_page(cast(tmp_path / "set", rare), tmp_path / "audit.html")
    assert f'"sample":"{rare[0][-1].track}","picture"' in (tmp_path / "audit.html").read_text()


def test_where_nobody_was_found_the_page_is_as_without_people(visit, tmp_path):
    page = opened(visit, cast(tmp_path / "set", scene("show.mp4", Role(None), Role(None, lane=1))))
    assert page.locator(".people, .names").count() == 0
    assert bars(page) == [[0, 1], [1, 1]]


def test_a_repack_still_has_a_line_for_each_person(visit, tmp_path):
    root = cast(tmp_path / "set", scene("show.mp4", Role("anna"), Role("bo", 4, samples=2), Role("cy", 12)))
    repack(root, tmp_path / "two", 1, where="person != 'cy'")
    page = opened(visit, tmp_path / "two")
    assert page.locator(".people li code").all_inner_texts() == ["bo", "anna"]
    assert page.locator(".names code").all_inner_texts() == ["bo", "anna"]
