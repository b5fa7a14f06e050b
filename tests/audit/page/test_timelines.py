"""The timelines in a real browser, on a video whose brightness tells the time."""

import shlex
from dataclasses import replace

import numpy as np
import pytest

from faceloom.audit.page import survey
from faceloom.audit.page.page import write_page
from faceloom.audit.page.stills import allocate_fairly, choose_frame_times
from faceloom.audit.page.timelines import sampler, thumbnails
from faceloom.audit.page.timelines.lines import assign_timeline_lines
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Failed
from tests import videos
from tests.audit.page.page_controls import click, shown_s
from tests.curation.large_ledgers import made_up_ledger, with_stretches, write_ledger
from tests.curation.ledgers import write_whole_dataset
from tests.curation.shows import show

NAME = "<img src=x onerror=alert(1)>'s talk.mp4"


@pytest.fixture(autouse=True)
def in_this_process(monkeypatch):
    monkeypatch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))


@pytest.fixture(scope="module")
def talk(tmp_path_factory):
    frames = [np.full((48, 64, 3), 20 + number, np.uint8) for number in range(200)]
    return Clip("set", NAME, str(videos.write(tmp_path_factory.mktemp("talk") / "talk.mp4", frames, rate=5)))


@pytest.fixture
def dataset(talk, tmp_path):
    """A source of 40 s in two segments, one that is gone, and one that could not be opened."""
    blocks = [
        show(
            replace(talk, t1_s=20.0),
            (0, 0, 8, "kept"),
            (1, 0, 16, "yaw"),
            (0, 8, 16, "kept"),
            (None, 16, 20, "no_face"),
        ),
        show(Clip("set", "gone.mp4", "/nowhere/gone.mp4"), (0, 0, 5, "frozen")),
        show(replace(talk, t0_s=20.0), (0, 20, 38, "yaw"), (0, 38, 40, "leftover")),
        [Decision(Clip("set", "empty.mp4", "/nowhere/empty.mp4"), Failed("probe", "EmptyFileError", "is empty"))],
    ]
    write_whole_dataset(tmp_path / "my set", blocks)
    return tmp_path / "my set"


def opened(visit, dataset, **options):
    write_page(dataset, dataset.with_name("audit.html"), **options)
    visit.open(dataset.with_name("audit.html"))
    return visit.page


def test_a_click_or_a_key_shows_the_frame_the_person_and_the_reason(visit, dataset):
    page = opened(visit, dataset)
    assert page.locator(".colours button").all_inner_texts() == [
        *("kept", "head turned to the side", "static image", "no face", "too short for another sample"),
        "failed: EmptyFileError",
    ]
    assert page.locator(".figure strong, .reasons .lost strong").all_inner_texts() == [
        *("45.0 s", "16.0 s", "18.0 s", "5.0 s", "4.0 s", "2.0 s", "length unknown")
    ]
    assert page.locator(".timeline .source").all_inner_texts() == [NAME, "gone.mp4", "empty.mp4"]
    click(page, 3, 1)
    assert page.locator(".viewer .reason").inner_text() == "the head turns 61° to the side (maximum 45°)"
    assert page.locator(".viewer .when").inner_text() == "0:00.0 to 0:16.0 · 16.0 s · person 2"
    assert 3.4 < shown_s(page) < 12.6
    visit.wait_for("document.querySelector('.viewer img').naturalWidth === 64")
    image, face = (page.locator(f".viewer {part}").bounding_box() for part in ("img", ".face"))
    assert [(face["x"] - image["x"]) / image["width"], face["height"] / image["height"]] == pytest.approx(
        [0.6, 0.4], abs=0.01
    )
    colours = "all => all.map(one => getComputedStyle(one).getPropertyValue('--colour'))"
    kept, yaw, _, no_face, leftover, _ = page.locator(".colours .swatch").evaluate_all(colours)
    bars = page.locator(".track").first.locator("rect:not(.mark)")
    assert bars.evaluate_all(colours) == [kept, yaw, kept, no_face, yaw, leftover]
    assert len({kept, yaw, no_face, leftover}) == 4
    for key, label, time_s in [
        ("ArrowRight", "no face", 18),
        ("ArrowUp", "no face", 18),
        ("ArrowRight", "head", 29),
        ("End", "too short", 39),
    ]:
        page.keyboard.press(key)
        assert page.locator(".viewer h3").inner_text().startswith(label)
        assert shown_s(page) == pytest.approx(time_s, abs=0.6)
    page.keyboard.press("+")
    assert page.locator(".track").first.evaluate("track => track.scrollWidth / track.clientWidth") == pytest.approx(
        2, abs=0.01
    )

    page.get_by_label("count each person").check()
    assert "34.0 s" in page.locator(".reasons li", has_text="head turned").inner_text()
    page.locator(".colours button", has_text="static image").click()
    visit.wait_for("document.querySelectorAll('.timeline').length === 1")
    assert page.locator(".viewer .gone").inner_text() == "No frame: the source file no longer exists."


def test_a_stretch_without_a_frame_has_the_command_that_shows_it(visit, dataset, run, monkeypatch):
    monkeypatch.setattr(thumbnails, "MAX_FRAMES", 1)
    monkeypatch.chdir(dataset.parent)
    page = opened(visit, dataset)
    click(page, 39, 0)
    assert run(*shlex.split(page.locator(".viewer .gone code").inner_text())[1:])[0] == 0
    visit.open(dataset.with_name("frames.html"))
    click(page, 39, 0)
    assert shown_s(page) == pytest.approx(39, abs=0.6)
    code, _, error = run("audit", dataset, "--frames-of", "nothing.mp4", "--out", "frames.html")
    assert code
    assert "no processed video" in error


@pytest.mark.parametrize("left", [0, 1, 2])
def test_a_source_that_lost_samples_has_no_frames_of_whoever_was_taken_down(visit, talk, tmp_path, left):
    rows = [*show(talk, (0, 0, 8, "kept"), (1, 0, 8, "kept")), *show(talk, (0, 0, 8, "kept"), (1, 0, 8, "taken_down"))]
    write_whole_dataset(tmp_path / "set", [[rows[left]]])
    page = opened(visit, tmp_path / "set")
    assert "perhaps by a takedown" in page.locator(".viewer .gone").inner_text()
    assert '"pictures":[]' in (tmp_path / "audit.html").read_text()


def test_a_rejected_piece_of_such_a_source_has_no_preview(visit, talk, tmp_path):
    segments = replace(talk, t1_s=20.0), replace(talk, t0_s=20.0), replace(talk, source_key="other.mp4")
    blocks = [show(segments[0], (0, 0, 8, "kept"), (1, 0, 20, "taken_down"))]
    write_whole_dataset(tmp_path / "set", blocks + [show(segment, (0, 20, 40, "yaw")) for segment in segments[1:]])
    page = opened(visit, tmp_path / "set", review=1)
    rejected = page.locator(".example", has=page.locator(".why"))
    assert "perhaps by a takedown" in rejected.filter(has_text=NAME).locator(".gone").inner_text()
    assert rejected.filter(has_text="other.mp4").locator("video").count() == 1
    assert page.locator(".reasons li:has(img) .tag").all_inner_texts() == ["other.mp4"]


def test_a_rejected_part_beside_somebody_who_was_taken_down_has_no_preview(visit, talk, tmp_path):
    write_whole_dataset(tmp_path / "set", [show(talk, (0, 0, 8, "kept"), (0, 8, 20, "yaw"), (1, 0, 20, "taken_down"))])
    page = opened(visit, tmp_path / "set", review=1)
    assert "perhaps by a takedown" in page.locator(".example", has=page.locator(".why")).locator(".gone").inner_text()


def test_of_many_sources_the_page_has_a_sample_and_those_that_were_named(visit, tmp_path, monkeypatch):
    monkeypatch.setattr(sampler, "MAX_TIMELINE_SOURCES", 60)
    dataset = write_ledger(tmp_path / "set", with_stretches(made_up_ledger(200), 6))
    page = opened(visit, dataset, frames_of=["talk/0000123.mp4"])
    assert "only 60 have a timeline" in page.locator(".time .note").inner_text()
    assert page.locator(".timeline .source").first.inner_text() == "talk/0000123.mp4"
    for number in range(1, 8):
        page.get_by_role("button", name="Next").click()
        visit.wait_for(f"document.querySelector('.finder .unit').textContent.startsWith('{8 * number + 1} to')")
    last = page.locator(".timeline .source").last.inner_text()
    page.get_by_label("Find a video").fill(last.upper())
    visit.wait_for("document.querySelectorAll('.timeline').length === 1")
    assert page.locator(".viewer .source").inner_text() == last


def test_sources_and_datasets_that_lose_most_come_first_also_if_the_page_has_few_of_them(visit, tmp_path, monkeypatch):
    monkeypatch.setattr(sampler, "MAX_TIMELINE_SOURCES", 30)
    monkeypatch.setattr(survey, "DATASETS_SHOWN", 3)
    monkeypatch.setattr("faceloom.shards.contents.ledger_table.BATCH_ROWS", 16)
    lost_s = np.random.default_rng(0).permutation(120) + 1
    clips = [Clip(f"set{n % 4}", f"{n}.mp4", "/nowhere") for n in lost_s]
    blocks = [
        show(clip, (0, 0, 200 - n, "kept"), (0, 200 - n, 200, "yaw")) for clip, n in zip(clips, lost_s, strict=True)
    ]
    blocks.insert(0, show(Clip("set1", "rare.mp4", "/nowhere"), (0, 0, 0.5, "frozen")))
    write_whole_dataset(tmp_path / "set", blocks)
    page = opened(visit, tmp_path / "set")
    assert page.locator(".timeline .source").all_inner_texts() == [f"{n}.mp4" for n in range(120, 112, -1)]
    assert (
        page.locator(".timeline header .unit")
        .first.inner_text()
        .startswith("2.0 min not kept; 1.3 min of 3.3 min kept")
    )
    # 4 + 8 + … + 120 s, 3 + 7 + … + 119 s, and the rest
    assert [row.split("\t")[:2] for row in page.locator(".datasets tbody tr").all_inner_texts()] == [
        *(["set0", "0.52 h"], ["set3", "0.51 h"], ["2 other datasets", "0.99 h"])
    ]
    page.locator(".colours button", has_text="static image").click()
    visit.wait_for("document.querySelector('.timeline .source').textContent === 'rare.mp4'")


def test_few_frames_go_to_each_cause_before_any_gets_a_second_and_face_tracks_share_them():
    told = [(0, 10, "yaw"), (10, 30, "yaw"), (30, 31, "frozen"), (12, 24, None), (40, 40, "Empty")]
    stretches = [{"t0_s": start, "t1_s": end, "outcome": "", "rule": rule} for start, end, rule in told]
    assert choose_frame_times(stretches, 2) == [None, 20, 30.5, 20, None]
    assert choose_frame_times(stretches, 9) == [5, 20, 30.5, 20, None]
    assert allocate_fairly([100, 2, 30], 40) == [19, 2, 19]


def test_a_timeline_has_only_as_many_lines_as_people_are_seen_at_once():
    """A pan along 14 people, three at a time, and then a shot of two. Each person has two stretches."""
    told = [
        (face_track, face_track + half, face_track + half + 1.5, (face_track,))
        for face_track in range(14)
        for half in (0, 1.5)
    ]
    told += [(face_track, 16 + half, 17 + half, (20 + face_track,)) for face_track in (1, 0) for half in (0, 1)]
    told.sort(key=lambda each: each[1])
    rows = [dict(zip(("lane", "t0_s", "t1_s", "face"), each, strict=True), clip_id="clip") for each in told]
    lines = {(face, line) for (*_, (face,)), line in zip(told, assign_timeline_lines(rows), strict=True)}
    assert lines == {*((face_track, face_track % 3) for face_track in range(14)), (20, 0), (21, 1)}
