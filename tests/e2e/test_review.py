"""A real build is reviewed in a browser. Each action is followed through a reload into the export's files."""

import dataclasses
import json
import os
import shutil
from pathlib import Path

import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest
from huggingface_hub import constants

from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import Holder, lease_path, write
from faceloom.weights import hub
from tests import fetched, recordings, videos
from tests.e2e.command import faceloom, shared_cluster
from tests.e2e.review_options import OPTIONS
from tests.review.cutting import drag, locate, read_editor
from tests.review.nginx import nginx
from tests.review.overlays import check_overlay
from tests.review.serving import opened, served
from tests.waiting import reserved_port

pytestmark = pytest.mark.e2e

FPS, SIZE = 18, (320, 240)
TEXT = '=1+1, "she" says\n<img src=x onerror=alert(1)></textarea> & 你好 \\'


def film(folder):
    """In the talk she has two clips, then he has two, and then his picture freezes. She also has a video of her own."""
    her = [cv2.resize(each[:, 160:], SIZE, interpolation=cv2.INTER_AREA) for each in fetched.frames("demo/woman.mp4")]
    him = [cv2.resize(each, SIZE) for each in fetched.frames("demo/carphone_pristine.mp4")]
    folder.mkdir()
    shots = {"talk": [*her[240:350], *him[:110], *[her[260]] * 60], "alone": [each[:, ::-1] for each in her[300:356]]}
    for name, frames in shots.items():
        frames = [np.ascontiguousarray(each) for each in frames]
        videos.write(folder / f"{name}.mp4", frames, rate=FPS, sound=0.3 * recordings.tone(len(frames) / FPS))
    return folder


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    folder = tmp_path_factory.mktemp("review")
    faceloom("build", film(folder / "footage"), "--out", folder / "built", *OPTIONS)
    return shutil.move(folder / "built", folder / "original")


class Build:
    """``hers``, ``his`` and ``alone`` are the clips of the three shots, by their time."""

    def __init__(self, root):
        self.root, self.export = root, root / "export"
        stretches = [
            (row["source_key"], each["t0_s"], each["sample"])
            for row in pq.read_table(root / "dataset/ledger").to_pylist()
            for each in row["stretches"] or ()
            if each["outcome"] == "kept"
        ]
        talk = [(t0_s, clip) for source, t0_s, clip in sorted(stretches) if source == "talk.mp4"]
        self.hers, self.his = ([clip for t0_s, clip in talk if (t0_s < 6) == first] for first in (True, False))
        self.alone = [clip for source, _, clip in stretches if source == "alone.mp4"]
        assert (len(self.hers), len(self.his), len(self.alone)) == (2, 2, 1)
        self.all = {*self.hers, *self.his, *self.alone}

    def prompts(self):
        """By clip, as the trainer's list has them. The folder has the videos of just these."""
        listed = json.loads((self.export / "metadata.json").read_text("utf-8"))
        assert {self.export / row["video"] for row in listed} == set((self.export / "video").glob("*.mp4"))
        return {Path(row["video"]).stem: row["prompt"] for row in listed}

    def videos(self):
        """When each video was written, wherever it lies."""
        return {path.name: path.stat().st_mtime_ns for path in self.export.rglob("*.mp4")}

    def person_of(self, clip):
        (track,) = [
            row["track"] for row in pq.read_table(self.root / "dataset/ledger").to_pylist() if row["clip_id"] == clip
        ]
        (face_track,) = [
            each for each in pq.read_table(self.root / "dataset/people.parquet").to_pylist() if each["track"] == track
        ]
        return face_track

    def again(self, *options, out=None):
        return faceloom("build", self.root.parent / "footage", "--out", out or self.root, *OPTIONS, *options)


@pytest.fixture
def build(built):
    root = built.with_name("built")
    shutil.rmtree(root, ignore_errors=True)
    return Build(shutil.copytree(built, root))


@pytest.fixture
def server(build):
    with served(build.root, environment=shared_cluster()) as server:
        yield server


@pytest.fixture
def tab(browser, server):
    with opened(browser, server) as tab:
        yield tab


def updated(tab, build):
    """The export's prompts after a reload and the button."""
    tab.reload()
    tab.press("w")
    assert not tab.page.query_selector("#said.wrong"), tab.text("#said")
    assert tab.text("#update") == "Update export W"
    return build.prompts()


def dropped(tab):
    return {clip for clip, badge in tab.shown().items() if badge and badge.startswith("dropped")}


def plays_with_sound(tab):
    tab.wait_for(
        "player.currentTime > 0.5 && !player.paused && !player.muted && player.webkitAudioDecodedByteCount > 0"
    )
    assert tab.page.evaluate("player.getVideoPlaybackQuality().totalVideoFrames") > 3
    return tab.page.evaluate("[player.videoWidth, player.videoHeight, player.duration]")


def test_clips_and_rejected_stretches_play_with_sound(tab, build):
    assert set(tab.shown()) == build.all
    tab.go_to(build.his[0])
    tab.press("r")
    file = cv2.VideoCapture(str(build.export / f"video/{build.his[0]}.mp4"))
    width, height, frames, fps = map(file.get, (3, 4, cv2.CAP_PROP_FRAME_COUNT, cv2.CAP_PROP_FPS))
    assert plays_with_sound(tab) == [width, height, pytest.approx(frames / fps, abs=0.1)]
    tab.wait_for("[...sheet.querySelectorAll('img')].filter(image => image.naturalWidth).length === 5")
    assert tab.page.input_value("#caption") == build.prompts()[build.his[0]]
    assert "talk.mp4, 0:06." in tab.text("#panel")
    tab.press(" ")
    assert tab.page.evaluate("player.paused")
    drag(tab, "#scrub", tab.page.locator("#scrub").bounding_box()["width"] / 4)
    tab.press(",", ",")
    assert tab.page.evaluate("player.currentTime") == pytest.approx((0.75 * frames - 2) / fps, abs=0.05)

    tab.press("3")
    tab.click(".card:has-text('0:12.')")
    tab.press(" ")
    assert plays_with_sound(tab) == [*SIZE, pytest.approx(60 / FPS, abs=0.2)]
    tab.press("k")
    tab.reload()
    assert list(tab.shown().values()).count("should be kept") == 1
    _cut, mark = map(json.loads, (build.root / "dataset/decisions.jsonl").read_text().splitlines())
    assert (mark["action"], mark["of"], mark["rule"]) == ("keep", "stretch", "frozen")


def test_a_rescued_a_moved_and_a_cropped_clip_have_their_pixels_in_the_export(tab, server, build):
    footage, (cropped,), moved = build.root.parent / "footage", build.alone, build.his[1]
    tab.press("3")
    tab.click(".card:has-text('0:12.')")
    tab.press("k")
    tab.click(".card:has-text('0:05.5')")
    assert not tab.page.query_selector("#keep")  # It is a leftover.
    leftover = tab.page.get_attribute("[aria-selected=true]", "data-id")
    assert "would replace a neighbour" in server.decide("keep", "stretch", leftover, 422)["message"]
    tab.press("1")

    tab.go_to(moved)
    tab.press("c")
    start_s, crop = locate(build.export / f"video/{moved}.mp4", footage / "talk.mp4", 9)
    assert read_editor(tab, SIZE[0]) == (pytest.approx(start_s, abs=0.01), pytest.approx(crop, abs=2))
    drag(tab, "#span", -100)
    assert tab.text("#marks .other") == "this sample will be removed"
    drag(tab, "#span", 500)
    assert tab.text("#marks .other") == "another sample"
    assert 12.1 < read_editor(tab, SIZE[0])[0] + 33 / 16 <= 220 / FPS  # it stops at the end of the shot
    tab.press("j", "j", "j", "Shift+J", "u", "d")
    shown = [("talk.mp4", *read_editor(tab, SIZE[0]))]
    assert shown[0][1] > start_s + 0.5
    tab.press("Enter")

    tab.go_to(cropped)
    tab.press("c")
    tab.click("#cut-sizes :text('480×832')")
    drag(tab, "[data-corner='11']", -50, -70)
    first = read_editor(tab, SIZE[0])[1]
    tab.press("Enter", "c")  # it goes on from the cut that waits, and replaces it
    drag(tab, "#crop", tab.page.locator("#footage").bounding_box()["width"] / 32)
    tab.press("ArrowDown", "ArrowDown")
    shown.append(("alone.mp4", *read_editor(tab, SIZE[0])))
    assert shown[1][2] - first == pytest.approx([10, 8, 0, 0], abs=1)
    tab.press("Enter", "u", "u")
    assert (tab.shown()[cropped], tab.shown()[moved]) == (None, "your cut: pending")
    tab.press("Shift+U", "Shift+U")
    assert "(3)" in tab.text("#update")
    server.decide("cut", "clip", moved, 422, cut={"t0_s": 9, "t1_s": 11, "crop": [0.5, 0, 0.4, 1]})

    listed = updated(tab, build)
    cropped, moved, rescued = own = [card["id"] for card in server.cards(sort="time") if card["cut"]]
    assert {clip: mark for clip, mark in tab.shown().items() if mark} == dict.fromkeys(own, "your cut")
    assert len(tab.shown()) == len(listed) == len(build.all) + 1
    assert set(listed) - set(own) < set(build.all)
    for clip, (source, start_s, crop) in zip((moved, cropped), shown, strict=True):
        found = locate(build.export / f"video/{clip}.mp4", footage / source, start_s)
        assert found == (pytest.approx(start_s, abs=0.01), pytest.approx(crop, abs=2))
    locate(build.export / f"video/{rescued}.mp4", footage / "talk.mp4", 13)  # only there does she stand still

    tab.go_to(cropped)
    assert check_overlay(tab).shape == (832, 480, 3)

    tab.go_to(rescued)
    tab.press("b")
    assert tab.shown()[rescued] == "cut undone: pending"
    assert "(1)" in tab.text("#update")


def test_a_clip_a_shot_and_a_person_are_dropped_and_restored_by_keyboard(tab, server, build):
    written = build.videos()
    for clip, key, gone in [
        (build.his[1], "d", {build.his[1]}),
        (build.hers[0], "s", {build.his[1], *build.hers}),
        (build.hers[1], "s", {build.his[1]}),
        (build.alone[0], "p", {build.his[1], *build.hers, *build.alone}),
        (build.hers[0], "k", {build.his[1], build.hers[1], *build.alone}),
        (build.hers[1], "p", {build.his[1]}),
        (build.hers[1], "u", {build.his[1], build.hers[1], *build.alone}),
        (build.hers[1], "Shift+U", {build.his[1]}),
        (build.his[1], "k", set()),
    ]:
        before = dropped(tab)
        tab.go_to(clip)
        tab.press(key)
        assert dropped(tab) == gone
        assert f"({len(before ^ gone)})" in tab.text("#update")
        assert set(updated(tab, build)) == build.all - gone
        assert dropped(tab) == gone
    assert build.videos() == written  # none was deleted, and none cut again

    tab.go_to(build.alone[0])
    tab.press("d")
    assert "decisions about 1 clip have not been applied" in server.stop()
    checked = faceloom("export-clips", build.export, "--for", "diffsynth", "--check", "--headers-only")
    assert "decisions about 1 clip have not been applied" in checked.stderr
    build.again()
    assert set(build.prompts()) == build.all - {*build.alone}


def test_captions_stay_text_and_two_tabs_lose_nothing(tab, server, build, browser):
    written, before, (clip, other) = build.videos(), build.prompts(), build.hers
    with opened(browser, server, viewport={"width": 400, "height": 800}) as second:
        second.go_to(build.his[0])
        second.click("#drop")
        second.go_to(clip)
        second.page.fill("#caption", "from the second tab")

        tab.go_to(clip)
        tab.press("e", "Control+a")
        head, tail = TEXT.split("\n")
        tab.page.keyboard.insert_text(head)
        tab.press("Shift+Enter")
        tab.page.keyboard.insert_text(tail)
        tab.press("Enter")
        prompts = updated(tab, build)
        assert prompts == {
            name: TEXT if name == clip else text for name, text in before.items() if name != build.his[0]
        }
        assert tab.page.input_value("#caption") == TEXT
        assert TEXT in tab.text(f".card[data-id='{clip}']")
        assert not tab.page.query_selector("img[src=x]")

        # The second tab began with the old caption. It is told, keeps its text, and may insist.
        second.press("Enter")
        assert TEXT in second.text("#said.wrong")
        assert second.page.input_value("#caption") == "from the second tab"
        second.press("e", "Enter")
        tab.wait_for("caption.value === 'from the second tab'")

        tab.go_to(other)
        tab.click("#drop-shot")
        second.click("#undo")  # its own caption, not the other tab's drop
        assert second.page.input_value("#caption") == TEXT
        tab.click("#undo")

    tab.go_to(clip)
    tab.press("e", "Control+a", "Delete", "Enter")
    assert updated(tab, build)[clip] == before[clip]
    assert build.videos() == written


def test_people_are_named_split_and_merged_and_the_export_follows(tab, server, build):
    her, him = (build.person_of(clip)["person"] for clip in (build.hers[0], build.his[0]))
    tab.press("2")
    assert list(tab.shown()) == [her, him]
    tab.press("n")
    tab.page.keyboard.insert_text("<b>安娜</b>")
    tab.press("Enter")
    tab.reload()
    assert "<b>安娜</b>" in tab.text(f".card[data-id='{her}']")
    build.again("--person", "<b>安娜</b>")  # while the page is open
    assert set(build.prompts()) == {*build.hers, *build.alone}
    tab.wait_for("counts.textContent.includes('2 excluded')")

    tab.go_to(him)
    tab.press("m")
    tab.go_to(her)
    tab.press("m")
    assert list(tab.shown()) == [her]
    assert set(updated(tab, build)) == build.all

    tab.click(f"#faces [data-id='{build.person_of(build.alone[0])['lane_id']}']")
    tab.press("x")
    (other,) = set(tab.shown()) - {her}
    assert build.person_of(build.alone[0])["person"] == other
    assert "(1)" in tab.text("#update")  # whoever is split off was not chosen
    tab.go_to(her)
    tab.press("p")
    assert updated(tab, build) == {}
    tab.press("u", "u", "u")
    assert list(tab.shown()) == [her, him]
    assert set(updated(tab, build)) == {*build.hers, *build.alone}


def test_quick_keys_and_a_busy_export_hit_the_right_people(tab, server, build):
    tab.go_to(build.alone[0])
    tab.page.evaluate("for (const key of 'xp') grid.dispatchEvent(new KeyboardEvent('keydown', {key, bubbles: true}))")
    tab.settle()
    assert dropped(tab) == {*build.alone}

    stranger, him = (build.person_of(clip)["person"] for clip in (build.alone[0], build.his[0]))
    with Lease(lease_path(build.export), "export"):
        merge = {"id": "1" * 16, "other": stranger, "confirmed": True}
        server.decide("merge", "person", him, **merge)
        assert len(server.cards(view="people")) == 3
    server.get("summary")
    assert len(server.cards(view="people")) == 2

    # A list of what is not reviewed is shorter when it is opened again.
    server.decide("undo", target=merge["id"])
    tab.press("u", "u")
    tab.page.select_option("[name=status]", "new")
    tab.settle()
    tab.page.focus("#grid")
    third = list(tab.shown())[2]
    tab.press("k", "k", "2", "1")
    assert tab.page.get_attribute("[aria-selected=true]", "data-id") == third


def test_the_page_tells_what_the_trainer_gets(build):
    away = shutil.move(build.export, build.root / "away")
    old = dataclasses.replace(Holder.this_process("export"), machine="another", renewed_at=0.0)
    write(lease_path(build.root / "dataset"), old)  # of a job that died on another node
    with served(build.root) as server:
        assert server.get("summary")["export"] is None
        fragment = away / "outcomes/part-00000.parquet"
        rows = pq.read_table(fragment)
        pq.write_table(rows.slice(1), fragment)  # as if that clip were not cut yet
        away.rename(build.export)
        summary = server.get("summary")
        assert (summary["export"]["behind"], summary["counts"]["new"]) == (1, 5)


def test_behind_a_proxy_clips_are_played_captioned_dropped_and_exported(browser, build, tmp_path):
    port, inner_port, (captioned, gone) = reserved_port(), reserved_port(), build.his
    options = "--port", inner_port, "--origin", f"https://review.localhost:{port}/proxy"
    location = f"location /proxy/ {{ proxy_pass http://127.0.0.1:{inner_port}/; proxy_read_timeout 900; }}"
    with (
        served(build.root, *options, environment=shared_cluster()) as server,
        nginx(tmp_path, port, location),
        opened(browser, server, ignore_https_errors=True) as tab,
    ):
        tab.go_to(captioned)
        tab.press("r")
        assert plays_with_sound(tab)[2] == pytest.approx(33 / 16, abs=0.1)
        tab.wait_for("[...sheet.querySelectorAll('img')].filter(image => image.naturalWidth).length === 5")
        tab.page.fill("#caption", TEXT)
        tab.press("Enter")
        tab.go_to(gone)
        tab.press("d")
        prompts = updated(tab, build)
    assert (set(prompts), prompts[captioned]) == (build.all - {gone}, TEXT)


@pytest.mark.slow
def test_a_search_with_the_real_siglip_finds_what_a_phrase_describes(browser, build, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_CACHE", os.environ["USERS_HF_HUB_CACHE"] or constants.default_cache_path)
    model = hub.cached("google/siglip2-base-patch16-224")
    assert model, "get the weights with: faceloom models fetch siglip2-base"
    faceloom("add", build.root, "search", "--set", f"measures.search.model={model}")
    hers = {*build.hers, *build.alone}
    with served(build.root) as server, opened(browser, server, "#by_source=false") as tab:
        for phrase, best in (("a woman", hers), ("a man with a bow tie in a car", set(build.his))):
            tab.page.fill("[name=search]", phrase)
            tab.press("Enter")
            assert set(list(tab.shown())[: len(best)]) == best
        tab.press("ArrowRight", "l", "d")
        assert dropped(tab) == set(build.his)

        tab.go_to(build.hers[0])
        tab.press("m")
        assert set(list(tab.shown())[:3]) == hers


def test_an_export_opens_its_build_under_that_name(browser, build):
    with served(build.export) as server, opened(browser, server) as tab:
        assert (tab.page.title(), set(tab.shown())) == ("built: review", build.all)


def test_a_shot_is_dropped_in_a_repacked_dataset(build, tmp_path, run):
    assert run("shards", "repack", build.root / "dataset", "--out", tmp_path / "set", "--scope", "not_dropped")[0] == 0
    with served(tmp_path / "set") as server:
        server.decide("drop", "shot", build.his[0])
        assert {card["id"] for card in server.cards(status="dropped")} == {*build.his}


def test_decisions_outlast_another_cut_and_go_with_a_takedown(server, build, tmp_path):
    him = build.person_of(build.his[0])["person"]
    server.decide("drop", "shot", build.hers[0])
    server.decide("name", "person", him, text="Bernard")
    for clip in build.his:
        server.decide("caption", "clip", clip, text="Bernard in his car")
    server.decide("caption", "clip", build.alone[0], text="at a window")
    assert "faceloom review" in faceloom("takedown", build.root / "dataset", "--person", him, exit_code=2).stderr
    server.stop()

    build.again("--reuse", build.root, "--frames", 45, out=tmp_path / "again")
    listed = json.loads((tmp_path / "again/export/metadata.json").read_text("utf-8"))
    assert {row["prompt"] for row in listed} == {"Bernard in his car", "at a window"}

    faceloom("takedown", tmp_path / "again/dataset", "--person", him, exit_code=1)  # the reused build still has him
    files = [path for path in (tmp_path / "again").rglob("*") if path.is_file()]
    tables = [str(pq.read_table(path).to_pylist()).encode() for path in files if path.suffix == ".parquet"]
    assert not any(b"Bernard" in data for data in (*map(Path.read_bytes, files), *tables))
    left = [json.loads(line) for line in (tmp_path / "again/dataset/decisions.jsonl").read_text().splitlines()]
    left = [each for each in left if each.get("rule") != "takedown"]  # her shots of the talk may have his voice
    assert [(each["action"], each.get("text")) for each in left] == [("drop", None), ("caption", "at a window")]
