"""The charts of a build's rules in a real browser. A picture's brightness tells what it shows."""

from dataclasses import replace
from functools import cache

import numpy as np
import pytest
from scipy.spatial.transform import Rotation

from faceloom.audit.page.page import write_page
from faceloom.audit.page.rules.tried_changes import write_tried_changes
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.table import RULES
from faceloom.landmarks.record import quantise
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.video import encode_video
from tests.audit.page.made_up_pages import NAME, brightness, film, written
from tests.audit.page.rule_charts import compare_charts
from tests.builder.decided_builds import drop
from tests.curation.datasets import blank_sample
from tests.curation.shows import show

TOLD = [
    *((0, 0, 4, "kept"), (0, 4, 8, "kept"), (0, 8, 12, "kept"), (1, 0, 14, "yaw")),
    *((0, 14, 16, "yaw"), (0, 16, 20, "yaw"), (0, 20, 38, "replayed"), (0, 38, 40, "of_another_version")),
]
YAWS = {14: 70.5, 16: 46.5, 20: 58.5}
"""Of the lost stretches, by their end."""


@cache
def film_sample(n):
    return encode_video([np.full((48, 72, 3), 50 * n + frame, np.uint8) for frame in range(49)], 12, 1)


def turning(clip, n):
    """Frame f of the n-th sample has the brightness 50 n + f. Frame 20 has the third largest yaw: 10 n degrees."""
    yaws = np.zeros((49, 1))
    yaws[19:23, 0] = 10 * n + np.array([-2, 0, 9, 12])
    pose = np.tile(np.eye(4, dtype=np.float32), (49, 1, 1))
    pose[:, :3, :3] = Rotation.from_euler("y", yaws, degrees=True).as_matrix()
    points = np.tile(np.random.default_rng(0).uniform(0.4, 0.6, (478, 3)), (49, 1, 1))
    meta = blank_sample(clip)["meta.json"] | {"source_wh": [72, 48], "crop_xywh": [0, 0, 72, 48]}
    return {"video.mp4": film_sample(n), "pose.npy": pose, "landmarks.u16.npy": quantise(points), "meta.json": meta}


@pytest.fixture
def write(tmp_path, monkeypatch):
    def with_values(*told):
        first, *rows = show(*told)
        stretches = [replace(each, value=YAWS.get(each.t1_s, each.value)) for each in first.stretches]
        return [replace(first, stretches=stretches), *rows]

    monkeypatch.setattr("tests.audit.page.made_up_pages.show", with_values)
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))
    clip = replace(film(tmp_path / "a.mp4"), source_key=NAME)
    return lambda told=TOLD: written(tmp_path, clip, told, turning)


def test_a_chart_has_the_seconds_at_their_values_and_the_pictures_nearest_to_the_limit(write, visit):
    visit.open(write())
    compare_charts(visit, {"replayed": (18, 18), "yaw": (8, 20), "of_another_version": (2, 2)})
    found, yaw = visit.page.locator, visit.page.locator("[data-rule=yaw]").locator
    assert found(".by-rule h3 code").all_inner_texts() == ["replayed", "yaw", "of_another_version", "motion"]
    assert yaw("rect.once title").all_text_contents() == [
        *(f"{high - 2}° to {high}°: 4.0 s kept" for high in (10, 20, 30)),
        *(
            "46° to 48°: 2.0 s rejected",
            "58° to 60°: 4.0 s rejected",
            "70° to 72°: 2.0 s rejected, 14.0 s counting each person",
        ),
    ]
    assert brightness(yaw(".kept img")) == pytest.approx([170, 120], abs=2)
    assert yaw(".kept b").all_inner_texts() == ["30°: kept", "20°: kept"]
    assert (brightness(yaw(".lost img")) - 20) / 5 == pytest.approx([15, 18], abs=0.6)
    # Without an analysis, the value is not the picture's label.
    assert yaw(".lost b").all_inner_texts() == ["rejected", "rejected"]
    assert "46.5° in 0:14.0 to 0:16.0; this frame may not show it" in yaw(".lost figcaption").first.inner_text()
    assert yaw(".chart b").inner_text() == "Turn to the side (°)"
    assert yaw(".watch code").all_inner_texts()[1:] == ["#sort=near:yaw", "#view=rejected&rule=yaw"]
    assert yaw(".advice code").inner_text().endswith("set --set motion.max_yaw_deg=56.3")
    assert [found(f"[data-rule=replayed] {each}").count() for each in ("svg", "img")] == [0, 1]
    assert found(".by-rule tbody tr").count() == len(RULES) - 3
    assert found("[type=range], .examples, .funnel").count() == 0
    visit.page.get_by_role("button", name="See the filter: head turned to the side").press("Enter")
    assert found(":focus").get_attribute("data-rule") == "yaw"
    found(".by-rule summary").click()
    visit.page.set_viewport_size({"width": 360, "height": 800})
    assert visit.page.evaluate("document.documentElement.scrollWidth") == 360


def test_the_reasons_are_sorted_by_the_figure_that_is_shown_first(write, visit):
    visit.open(write())
    found = visit.page.locator
    assert found("p.lost strong").all_inner_texts() == ["18.0 s", "8.0 s", "2.0 s"]
    assert found(".facts").first.inner_text() == "1 video: 1 with samples, 0 rejected, 0 failed"
    found(".opening input[type=checkbox]").check()
    assert found("p.lost strong").all_inner_texts() == ["20.0 s", "18.0 s", "2.0 s"]


@pytest.mark.parametrize(
    ("told", "limit"),
    [(TOLD[:3], "28"), ([*TOLD[:3], TOLD[3]], "72"), (TOLD[:1], None)],
    ids=["stricter", "far beyond", "no sample is near"],
)
def test_a_suggested_limit_crosses_a_bar(write, visit, told, limit):
    visit.open(write(told))
    commands = visit.page.locator("[data-rule=yaw] .advice code").all_inner_texts()
    assert [each.rpartition("max_yaw_deg=")[2] for each in commands] == [limit] * bool(limit)


def test_without_its_source_a_lost_stretch_has_a_note_and_without_an_analysis_a_build(write, visit, tmp_path):
    page = write()
    (tmp_path / "a.mp4").unlink()
    write_page(tmp_path / "set", page, second_cuts=lambda count: [f"build {n}" for n in range(count)])
    visit.open(page)
    yaw = visit.page.locator("[data-rule=yaw]").locator
    assert yaw(".side.lost").inner_text() == "No image: the source file no longer exists."
    assert yaw(".kept img").count() == 2
    assert yaw(".advice code").inner_text() == "build 1 --set motion.max_yaw_deg=56.3"


def test_no_picture_shows_a_dropped_sample_or_the_source_of_somebody_who_was_taken_down(write, visit, tmp_path):
    page = write([*TOLD[1:], (2, 0, 9, "taken_down")])
    drop(tmp_path / "set", Clip("set", NAME, "a.mp4"), t0_s=4.0, t1_s=8.0, face=(0.1, 0.2, 0.3, 0.6))
    write_page(tmp_path / "set", page)
    visit.open(page)
    assert brightness(visit.page.locator(".by-rule img")) == pytest.approx([120, 100, 100], abs=2)


def test_what_the_build_tried_stays_until_its_ledger_changes_and_clips_can_still_be_marked(write, visit, tmp_path):
    page, dataset = write(), (tmp_path / "set").rename(tmp_path / "dataset")
    result = ',"tried":}</script> gives about 2.0 s more'
    write_tried_changes(page, [{"reason": "yaw", "options": "--set motion.max_yaw_deg=56", "result": result}])
    write_page(dataset, page, review=3)
    visit.open(page)
    assert visit.page.locator(".advice strong").inner_text() == f"try: {result}"
    visit.page.locator(".example .wrong").first.click()
    assert "kept%2C%2Cwrong" in visit.page.get_by_text("Save reviews").get_attribute("href")
    DatasetRecord.load(dataset).model_copy(update={"config_fingerprint": "another"}).save(dataset)
    write_page(dataset, page)
    assert "gives about 2.0 s" not in page.read_text("utf-8")
