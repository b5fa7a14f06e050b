"""What the app's page shows for awkward uploads, and that its controls reach a tiny diffusion model."""

import re
import shutil
import threading
from contextlib import contextmanager
from itertools import pairwise

import av
import numpy as np
import pytest

from faceloom.animation.app.page import serving
from faceloom.animation.app.studio import Studio
from faceloom.errors import UserError
from tests import videos
from tests.animation import app_controls
from tests.animation.app_controls import CONFIG, cut_in_half, says, upload, wait_for
from tests.animation.exports import save_export
from tests.browser import wait_until_visible
from tests.waiting import reserved_port

files = app_controls.files

MARKUP = "__my__ *face* [x](y) <b>&amp; $$a$$ `#1`"
_PATIENCE_S = 240.0


@pytest.fixture(scope="module")
def checkpoint(tmp_path_factory):
    return save_export(tmp_path_factory.mktemp("app") / "model", sees_face=True)


@pytest.fixture(scope="module")
def address(checkpoint):
    with serving(str(checkpoint), CONFIG, "127.0.0.1", reserved_port()) as address:
        yield address


@contextmanager
def opened(browser, address, **options):
    """Open the page at the size of a small laptop. No script may fail."""
    with browser.new_context(viewport={"width": 1280, "height": 800}, **options) as context:
        context.set_default_timeout(1000 * _PATIENCE_S)  # ms
        page = context.new_page()
        errors = []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(address)
        page.wait_for_selector("#animate")
        yield page
        assert errors == []


def upload_pair(page, portrait, driving):
    upload(page, "portrait", portrait)
    upload(page, "driving", driving)
    wait_for(page, "!document.querySelector('#animate').disabled")


def remove(page, element):
    page.click(f"#{element} button:is([aria-label='Remove Image'], [aria-label=Clear])")
    wait_for(page, f"document.querySelector('#{element}-told').innerText.trim() === ''")


def animate(page, summary="generated in"):
    page.click("#animate")
    says(page, "made", summary)
    wait_for(page, "document.querySelector('#result video')?.readyState >= 2")


def download(page, selector="#download"):
    with page.expect_download() as started:
        page.click(selector)
    return started.value


def wait_for_no_result(page):
    wait_for(page, "!document.querySelector('#result video') && !document.querySelector('#made').innerText.trim()")
    wait_for(page, "document.querySelector('#download').matches(':disabled, [aria-disabled=true]')")
    assert not page.get_attribute("#download", "href")


def decode(path):
    with av.open(str(path)) as container:
        return np.stack(videos.to_arrays(container.decode(video=0))).astype(int)


def luminance(colour):
    """The relative luminance of a CSS ``rgb()`` colour, as WCAG 2 defines it."""
    channels = np.array(re.findall(r"[\d.]+", colour)[:3], float) / 255
    linear = np.where(channels <= 0.04045, channels / 12.92, ((channels + 0.055) / 1.055) ** 2.4)
    return linear @ (0.2126, 0.7152, 0.0722)


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_an_error_is_legible_without_scrolling_and_names_the_file_literally(browser, address, files, tmp_path, scheme):
    with opened(browser, address, color_scheme=scheme) as page:
        upload(page, "portrait", shutil.copy(files / "wall.png", tmp_path / f"{MARKUP}.png"))
        says(page, "portrait-told", "no face found")
        message = page.locator("#portrait-told p")
        assert message.inner_text().startswith(f"{MARKUP}.png: no face found")
        box = message.bounding_box()
        assert page.evaluate("scrollY") == 0
        assert box["y"] + box["height"] < 800

        colour = message.evaluate("element => getComputedStyle(element).color")
        background = page.evaluate("getComputedStyle(document.body).backgroundColor")
        assert (luminance(background) < 0.1) == (scheme == "dark")
        darker, lighter = sorted([luminance(colour), luminance(background)])
        assert (lighter + 0.05) / (darker + 0.05) >= 4.5
        red, green, _ = map(int, re.findall(r"\d+", colour))
        assert red > green + 50


def test_the_error_of_a_job_names_the_file_literally(browser, address, files, monkeypatch):
    def fail(*_):
        raise UserError(f"{MARKUP}.mp4 cannot be decoded")

    monkeypatch.setattr(Studio, "animate", fail)
    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", files / "talk.mp4")
        page.click("#animate")
        assert page.inner_text("#made .problem") == f"{MARKUP}.mp4 cannot be decoded"


def test_a_video_that_is_damaged_in_the_middle_is_called_so_until_the_next_upload(
    browser, address, files, man, tmp_path
):
    data = bytearray(videos.write(tmp_path / "whole.mp4", list(man[:36]), rate=12).read_bytes())
    with av.open(str(tmp_path / "whole.mp4")) as container:
        for packet in list(container.demux(video=0))[15:25]:
            data[packet.pos : packet.pos + packet.size] = bytes(packet.size)
    (damaged := tmp_path / "broken.mp4").write_bytes(data)
    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", damaged)
        page.click("#animate")
        assert re.match(r"broken.mp4 is damaged.* at 1\.\d+ s", page.inner_text("#made .problem"))
        remove(page, "driving")
        upload(page, "driving", files / "talk.mp4")
        says(page, "driving-told", "0.4 s long")
        animate(page)
        assert "broken.mp4" not in page.inner_text("body")


@pytest.mark.parametrize("columns", [slice(16, 160), slice(48, 128)], ids=["square", "upright"])
def test_the_buttons_for_trimming_are_visible_for_a_tall_video(browser, address, man, tmp_path, columns):
    path = videos.write(tmp_path / "tall.mp4", [np.ascontiguousarray(frame[:, columns]) for frame in man[:12]], rate=12)
    with opened(browser, address) as page:
        upload(page, "driving", path)
        wait_for(page, "document.querySelector('#driving video')?.readyState >= 2")

        # Clicking scrolls even a box that a user cannot scroll, and so does focusing.
        page.dispatch_event("#driving button[aria-label='Trim video to selection']", "click")
        wait_for(page, "document.querySelectorAll('#timeline img').length === 10")
        for part in ("video", "#timeline", ".edit-buttons button >> nth=0", ".edit-buttons button >> nth=1"):
            wait_until_visible(page.locator(f"#driving {part}"))


def test_a_phones_video_is_played_trimmed_and_names_the_result(browser, address, files, man, tmp_path):
    sound = videos.clicks(1.0, [0.2])
    path = videos.write(tmp_path / "phone.mov", list(man[:12]), rate=12, sound=sound).rename(tmp_path / "phone.MOV")
    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", path)
        says(page, "driving-told", "The video is 1.0 s long, 176×144 px, with audio.")
        wait_for(page, "document.querySelector('#driving video').videoWidth === 176")
        cut_in_half(page)
        wait_for(page, r"/is 0\.[456] s long/.test(document.querySelector('#driving-told').innerText)")
        animate(page)
        assert (result := download(page)).suggested_filename == "man_phone.mp4"
        assert len(decode(result.path())) < 12


def test_a_file_that_is_too_large_is_refused_with_the_limit_that_the_page_states(browser, address, tmp_path):
    (tmp_path / "large.mp4").write_bytes(bytes(3_000_000))
    with opened(browser, address) as page:
        assert "Limits: 1 MB per file" in page.inner_text("body")
        upload(page, "driving", tmp_path / "large.mp4")
        assert re.search(r"\b1(\.0)? MB", page.inner_text(".toast-body"), re.IGNORECASE)


# Chromium reports an error for the AVI file. Of the MP4 file it plays the audio, without an image or an error.
@pytest.mark.parametrize("name", ["old.avi", "old.mp4"])
def test_a_video_in_a_format_that_the_browser_lacks_is_played_and_trimmed(browser, address, man, tmp_path, name):
    sound = videos.clicks(2.0, [0.5])
    sound_codec = "pcm_s16le" if name == "old.avi" else "aac"
    path = videos.write(tmp_path / name, list(man[:24]), rate=12, codec="mpeg4", sound=sound, sound_codec=sound_codec)
    player = "document.querySelector('#driving video')"
    with opened(browser, address) as page:
        page.evaluate(
            "new MutationObserver(() => window.toast ??= document.querySelector('.toast-body')?.innerText)"
            ".observe(document.body, {childList: true, subtree: true})"
        )
        for _ in range(2):  # The same file again must be played again.
            if page.locator("#driving video").count():
                remove(page, "driving")
            upload(page, "driving", path)
            says(page, "driving-told", "The video is 2.0 s long, 176×144 px, with audio.")
            wait_for(page, f"{player}.videoWidth === 176")
        assert page.evaluate(f"{player}.duration") == pytest.approx(2.0, abs=0.1)
        page.evaluate(f"{player}.play()")
        wait_for(page, f"{player}.currentTime > 0.1 && {player}.webkitAudioDecodedByteCount > 0")
        page.evaluate(f"{player}.pause()")

        cut_in_half(page)
        wait_for(page, "/is (0.9|1.0|1.1) s long/.test(document.querySelector('#driving-told').innerText)")
        assert page.evaluate("window.toast") is None


def test_a_late_copy_is_not_played_in_place_of_the_next_upload(browser, address, files, man, tmp_path, monkeypatch):
    started, released = threading.Event(), threading.Event()
    real_convert = Studio.convert

    def convert_when_released(*arguments):
        started.set()
        assert released.wait(_PATIENCE_S)
        return real_convert(*arguments)

    monkeypatch.setattr(Studio, "convert", convert_when_released)
    with opened(browser, address) as page:
        upload(page, "driving", videos.write(tmp_path / "old.avi", list(man[:12]), rate=12, codec="mpeg4"))
        says(page, "driving-told", "1.0 s long")
        assert started.wait(_PATIENCE_S)
        remove(page, "driving")
        upload(page, "driving", files / "talk.mp4")
        says(page, "driving-told", "0.4 s long")
        released.set()
        wait_for(page, "document.querySelector('#playable video')?.readyState >= 2")
        assert page.get_attribute("#driving video", "src").endswith("/talk.mp4")


def test_a_video_that_starts_with_a_long_title_is_animated(browser, address, files, man, tmp_path):
    frames = [np.full_like(man[0], 30)] * 72 + list(man[:6])
    title = videos.write(tmp_path / f"{MARKUP}.mp4", frames, rate=12)
    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", title)
        says(page, "driving-told", "Face found at 6.0 s")
        says(page, "driving-told", "trim the start")
        animate(page, "78 frames")
        assert f"{MARKUP}.mp4 shows no face in " in page.inner_text("#made")


def test_steps_guidance_and_seed_take_effect_as_in_the_command(browser, address, checkpoint, files, run, tmp_path):
    results = []
    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", files / "talk.mp4")

        def generate(settings):
            animate(page, settings)
            results.append(decode(download(page).path()))

        generate("5 steps, guidance 3 and seed 0")
        page.get_by_label("Seed").fill("7")
        generate("5 steps, guidance 3 and seed 7")
        page.get_by_label("number input for Guidance").fill("8")
        generate("5 steps, guidance 8 and seed 7")
        page.get_by_label("Steps").click()
        page.get_by_role("option", name="10").click()
        generate("10 steps, guidance 8 and seed 7")

    for before, after in pairwise(results):
        assert not np.array_equal(before, after)
    code, _, error = run(
        *("animate", "--checkpoint", checkpoint, "--portrait", files / "man.png", "--driving", files / "talk.mp4"),
        *("--out", tmp_path / "out.mp4", "--steps", 10, "--guidance", 8, "--seed", 7),
        *("--set", "video.preset=ultrafast", "--set", "load.device=cpu"),
    )
    assert code == 0, error
    np.testing.assert_array_equal(results[-1], decode(tmp_path / "out.mp4"))


def test_a_result_is_named_after_the_uploads_and_goes_when_one_changes(browser, address, files, tmp_path):
    portrait = shutil.copy(files / "man.png", tmp_path / "José #1 100%.png")
    with opened(browser, address) as page:
        upload_pair(page, portrait, files / "talk.mp4")
        for element, replacement, name in (
            ("portrait", files / "man.png", "José #1 100%_talk"),
            ("driving", files / "talk.mp4", "man_talk"),
        ):
            animate(page)
            box = page.locator("#result").bounding_box()
            assert 0 <= box["y"] <= 800 - box["height"]
            assert download(page).suggested_filename == f"{name}.mp4"
            assert download(page, "#result a[download]").suggested_filename == f"{name}_side-by-side.mp4"
            remove(page, element)
            upload(page, element, replacement)
            says(page, f"{element}-told", "Face found")
            wait_for_no_result(page)


def test_a_result_goes_before_the_next_preview_is_ready(browser, address, files, monkeypatch):
    released = threading.Event()
    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", files / "talk.mp4")
        animate(page)
        monkeypatch.setattr(Studio, "preview", lambda *_: released.wait() and (None, "", False))
        try:
            page.click("#portrait button[aria-label='Remove Image']")
            wait_for_no_result(page)
        finally:
            released.set()


def test_a_job_is_stopped_when_its_upload_changes(browser, address, files, monkeypatch):
    started, released, ended = threading.Event(), threading.Event(), threading.Event()
    finished = []
    real_animate = Studio.animate

    def animate_when_released(*arguments):
        def report(*progress):
            started.set()
            assert released.wait(_PATIENCE_S)
            arguments[-1](*progress)

        try:
            finished.append(real_animate(*arguments[:-1], report))
            return finished[0]
        finally:
            ended.set()

    with opened(browser, address) as page:
        upload_pair(page, files / "man.png", files / "talk.mp4")
        animate(page)
        with monkeypatch.context() as patch:
            patch.setattr(Studio, "animate", animate_when_released)
            page.click("#animate")
            assert started.wait(_PATIENCE_S)
            remove(page, "portrait")
            wait_for_no_result(page)
            released.set()
            assert ended.wait(_PATIENCE_S)
        assert finished == []

        upload(page, "portrait", files / "man.png")
        says(page, "portrait-told", "Face found")
        wait_for_no_result(page)
        animate(page)
        assert page.locator(".toast-body").count() == 0
