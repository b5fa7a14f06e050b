"""The page, in a browser, from an upload to a video that plays; and what it keeps from strangers."""

import asyncio
import json
import os
import socket
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import pytest
from PIL import Image
from playwright.sync_api import Browser

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.gate import Gate, names_address
from faceloom.animation.app.page import page as build_page
from faceloom.animation.app.page import serving
from faceloom.animation.app.studio import Studio
from faceloom.animation.app.work import Previewer, PreviewRequest, VideoConverter, check_limits
from faceloom.errors import UserError
from tests import videos
from tests.animation import app_controls
from tests.animation.app_controls import _PATIENCE_S, CONFIG, cut_in_half, says, upload, wait_for
from tests.animation.exports import save_export
from tests.videos import write_image
from tests.waiting import reserved_port

files = app_controls.files


def test_a_taken_port_is_told_in_a_sentence(tmp_path):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        told = f"^cannot serve at 127.0.0.1:{port}: the port is in use; choose another --host or --port$"
        with pytest.raises(UserError, match=told), serving(str(tmp_path), CONFIG, "127.0.0.1", port):
            pass


def test_the_page_is_served_although_a_proxy_is_set(tmp_path, monkeypatch):
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))  # it does not listen, so connections are refused
        port = nobody.getsockname()[1]
        proxies = {"http_proxy": f"http://127.0.0.1:{port}", "ALL_PROXY": f"socks5://127.0.0.1:{port}"}
        for name, proxy in proxies.items():
            monkeypatch.setenv(name, proxy)
        monkeypatch.delenv("no_proxy", raising=False)
        checkpoint = save_export(tmp_path / "model")
        with serving(str(checkpoint), CONFIG, "127.0.0.1", reserved_port()) as address:
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            assert b"Faceloom" in direct.open(address).read()
            assert {name: os.environ[name] for name in proxies} == proxies  # models may have to come through them


def test_without_gradio_the_command_that_gets_it_is_named(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "gradio", None)
    told = "pip install 'gradio>=6.17.3'$"
    with pytest.raises(UserError, match=told), serving(str(tmp_path), CONFIG, "127.0.0.1", 7860):
        pass


def test_from_an_upload_by_a_preview_to_a_video_that_plays(
    browser: Browser, files: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    decoded: list[object] = []
    for module in (av, Image):
        monkeypatch.setattr(module, "open", lambda *given, **_: decoded.append(given) or pytest.fail("decoded here"))
    checkpoint = save_export(tmp_path / "model")
    with serving(str(checkpoint), CONFIG, "127.0.0.1", reserved_port()) as address:
        context = browser.new_context(viewport={"width": 1280, "height": 900})
        context.set_default_timeout(1000 * _PATIENCE_S)  # ms
        page = context.new_page()
        asked, errors = [], []
        page.on("request", lambda request: asked.append(request.url))
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("console", lambda line: errors.append(line.text) if line.type == "error" else None)
        page.goto(address)
        page.wait_for_selector("#animate")
        assert page.is_disabled("#animate")

        upload(page, "portrait", files / "wall.png")
        says(page, "portrait-told", "wall.png: no face found")
        upload(page, "driving", files / "talk.mp4")
        says(page, "driving-told", "Face found in the first frame. The video is 0.4 s long, 176×144 px, with audio.")
        assert page.is_disabled("#animate")

        page.click("#portrait button[aria-label='Remove Image']")
        page.wait_for_selector("#portrait input[type=file]", state="attached")
        upload(page, "portrait", files / "man.png")
        says(page, "portrait-told", "Face found, 56 px tall in an image of 176×144 px.")
        wait_for(page, "document.querySelector('#portrait-seen img')?.naturalWidth === 640")
        wait_for(page, "!document.querySelector('#animate').disabled")

        page.click("#animate")
        wait_for(page, "document.querySelector('#result video')?.readyState >= 2")
        duration, width = page.evaluate("(v => [v.duration, v.videoWidth])(document.querySelector('#result video'))")
        assert duration == pytest.approx(5 / 12, abs=0.05)
        assert width == 3 * 586
        page.evaluate("document.querySelector('#result video').play()")
        wait_for(page, "document.querySelector('#result video').currentTime > 0.1")
        says(page, "made", "5 frames, 0.4 s at 12 fps, 176×144 px, with audio")
        says(page, "made", "this is a toy model")
        wait_for(page, "!document.querySelector('#download').disabled")

        # By now the page has loaded the FFmpeg that the browser cuts videos with.
        cut_in_half(page)
        says(page, "driving-told", "Face found in the first frame. The video is 0.2 s long, 176×144 px")
        assert errors == []
        assert [url for url in asked if not url.startswith((address, "blob:", "data:"))] == []
        assert decoded == []
        assert _status(f"{address}gradio_api/file=/etc/passwd") == 403
        assert _status(f"{address}gradio_api/process_recording", b"") == 404
        context.close()
        assert os.environ["GRADIO_ANALYTICS_ENABLED"] == "False"


def _status(url: str, body: bytes | None = None) -> int:
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body), timeout=30) as answer:  # noqa: S310 - our own
            return int(answer.status)
    except urllib.error.HTTPError as error:
        return error.code


# What is found in uploads, and what is not accepted.


@pytest.fixture(scope="module")
def previewer(reader, tmp_path_factory) -> Iterator[Previewer]:
    previewer = Previewer(tmp_path_factory.mktemp("previews"))
    yield previewer
    previewer._reader.close()


def test_a_preview_marks_face_and_window_in_a_picture_of_some_size(previewer, man, tmp_path):
    wall = np.full((432, 300, 3), (70, 110, 90), np.uint8)
    wall[30:174, 90:266] = man[0]
    found = previewer(PreviewRequest("portrait", write_image(tmp_path / "body.png", wall), CONFIG), lambda *_: None)
    picture = np.asarray(Image.open(found.image_path)).astype(int)
    assert picture.shape == (640, 444, 3)
    assert "yellow box" in found.description
    green = (np.abs(picture - (60, 220, 110)).max(axis=-1) < 50).sum()
    yellow = (np.abs(picture - (255, 200, 40)).max(axis=-1) < 50).sum()
    assert green > 300
    assert yellow > 500


def test_a_driver_may_begin_before_his_face_is_seen(previewer, man, tmp_path):
    shots = [np.full_like(man[0], 0)] * 12 + list(man[:12])
    path = videos.write(tmp_path / "fade.mp4", shots, rate=12)
    assert (
        "Face found at 1.0 s. The video is 2.0 s"
        in previewer(PreviewRequest("driving", path, CONFIG), lambda *_: None).description
    )
    faceless = videos.write(tmp_path / "faceless.mp4", shots[:12], rate=12)
    with pytest.raises(UserError, match=r"faceless.mp4: no face found in the whole video \(1.0 s\)"):
        previewer(PreviewRequest("driving", faceless, CONFIG), lambda *_: None)


def test_uploads_beyond_the_limits_are_refused_before_they_are_decoded(man, tmp_path):
    tight = AnimateConfig.model_validate({"app": {"max_seconds": 1, "max_megapixels": 0.02, "max_mb": 1}})
    long = videos.write(tmp_path / "long.mp4", [man[0, :48, :64]] * 30, rate=12)
    large = videos.write(tmp_path / "large.mp4", [man[0]] * 3, rate=12)
    picture = write_image(tmp_path / "large.png", man[0])
    heavy = tmp_path / "heavy.png"
    heavy.write_bytes(bytes(2_000_000))
    for kind, path, message in [
        ("driving", long, r"long.mp4 is 2.5 s .* limit of 1 s"),
        ("driving", large, r"large.mp4 is 176x144 px.* limit of 0.02 megapixels"),
        ("portrait", picture, r"large.png is 176x144 px.* limit of 0.02 megapixels"),
        ("portrait", heavy, r"heavy.png is 2 MB .* limit of 1 MB"),
    ]:
        with pytest.raises(UserError, match=message):
            check_limits(kind, path, tight)


@pytest.mark.parametrize(
    ("rate", "num_frames", "length"), [(5, 303, "60.6"), (50, 3002, "60.04"), (30_000 / 1001, 1799, None)]
)
def test_a_video_just_over_the_limit_is_not_said_to_be_as_long_as_the_limit(tmp_path, rate, num_frames, length):
    frames = [np.zeros((16, 16, 3), np.uint8)] * num_frames
    path = videos.write(tmp_path / "long.mp4", frames, rate=Fraction(rate).limit_denominator(1001))
    refusal = pytest.raises(UserError, match=f"is {length} s long, which exceeds the limit of 60 s")
    with refusal if length else nullcontext():
        check_limits("driving", path, CONFIG)


def test_a_playable_copy_has_the_same_frames_at_a_limited_size_and_rate(tmp_path):
    frames = [videos.numbered(3 * index, 722, 1442) for index in range(12)]  # far enough apart for lossy codecs
    original = videos.write(tmp_path / "fast.avi", frames, rate=60, codec="mpeg4")
    with av.open(str(VideoConverter(CONFIG, tmp_path)(original, lambda *_: None))) as copy:
        stream = copy.streams.video[0]
        assert (stream.codec_context.name, stream.width, stream.height, stream.average_rate) == ("h264", 1280, 640, 30)
        indices = [round(videos.number_of(frame) / 3) for frame in videos.to_arrays(copy.decode(stream))]
        assert indices == [0, 2, 4, 6, 8, 10]
    with pytest.raises(UserError, match=r"limit of 0\.1 s"):
        VideoConverter(AnimateConfig.model_validate({"app": {"max_seconds": 0.1}}), tmp_path)(original, lambda *_: None)


def test_previews_and_results_are_deleted_after_an_hour(tmp_path):
    for name, age_s in (("old", 3700), ("new", 3500)):
        (tmp_path / name).mkdir()
        for path in (tmp_path / name / "result.mp4", tmp_path / f"{name}.jpg", tmp_path / name):
            path.touch()
            os.utime(path, (time.time() - age_s,) * 2)
    studio = Studio("model", CONFIG, tmp_path)
    studio._maker = SimpleNamespace(ask=_raising(UserError("no model")))
    with pytest.raises(UserError, match="no model"):
        studio.animate({"path": "/x"}, {"path": "/y"}, 10, 3.0, 0, "auto", lambda *_: None)
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["new", "new.jpg", "result.mp4"]


def test_errors_on_the_page_name_uploads_as_they_were_called_and_no_options_of_the_command(tmp_path):
    studio = Studio("model", CONFIG, tmp_path)
    told = f"{tmp_path / 'x1'} does not exist; pass another file with --driving"
    studio._previewer = SimpleNamespace(ask=_raising(UserError(told)))
    shown, text, fine = studio.preview("driving", {"path": str(tmp_path / "x1"), "orig_name": "talk.mp4"}, "auto")
    assert (shown, text, fine) == (None, "talk.mp4 does not exist", False)
    like_advice = "take 1; me with --bob.mp4"
    _, text, _ = studio.preview("driving", {"path": str(tmp_path / "x1"), "orig_name": like_advice}, "auto")
    assert text == f"{like_advice} does not exist"


def test_settings_that_the_page_does_not_offer_are_refused(tmp_path):
    studio = Studio("model", CONFIG, tmp_path)
    _, text, fine = studio.preview("portrait", {"path": "/x"}, "sometimes")
    assert (text, fine) == ("the page does not offer these settings", False)
    upload_ = {"path": "/x", "orig_name": "x"}
    with pytest.raises(UserError, match="does not offer these settings"):
        studio.animate(upload_, upload_, 10, 3.0, -1, "auto", lambda *_, **__: None)


def test_the_page_begins_with_what_was_configured(tmp_path):
    config = AnimateConfig(steps=40, guidance=9.0)
    blocks = build_page(Studio("model", config, tmp_path), config).blocks.values()
    shown = {block.label: block.value for block in blocks if hasattr(block, "label") and block.visible}
    assert {"Steps": 40, "Guidance": 9.0, "Seed": 0}.items() <= shown.items()


def _raising(error):
    def ask(*_):
        raise error

    return ask


# The gate.


def _through(path: str, body: bytes = b"") -> tuple[int, list[bytes]]:
    """The status that the gate gives a request, and the bodies that came through it."""
    seen: list[bytes] = []
    sent: list[dict] = []

    async def inner(_scope, receive, send):
        seen.append((await receive())["body"])
        await send({"type": "http.response.start", "status": 200, "headers": []})

    async def receive():
        return {"type": "http.request", "body": body, "more_body": False}

    async def send(message):
        sent.append(message)

    # In a thread: Playwright has a loop of its own in this one.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(asyncio.run, Gate(inner)({"type": "http", "path": path}, receive, send)).result()
    return sent[0]["status"], seen


def test_only_what_the_page_uses_is_served():
    assert _through("/")[0] == 200
    assert _through("/gradio_api/upload", b"x") == (200, [b"x"])
    for path in ("/gradio_api/process_recording", "/gradio_api/run/predict", "/gradio_api/proxy=http://x", "/docs"):
        assert _through(path) == (404, [])


def test_a_job_that_names_a_file_by_an_address_is_refused():
    job = {"data": [{"path": "/uploads/x.png", "meta": {"_type": "gradio.FileData"}}], "fn_index": 1}
    body = json.dumps(job).encode()
    assert _through("/gradio_api/queue/join", body) == (200, [body])
    job["data"][0]["path"] = "http://127.0.0.1:9/latest"
    assert _through("/gradio_api/queue/join", json.dumps(job).encode()) == (400, [])
    assert _through("/gradio_api/queue/join", b"{" * 70_000) == (400, [])
    assert names_address(b"no json")
