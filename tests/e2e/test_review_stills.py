"""A build with stills and without any clip is reviewed in a browser."""

import io
import shutil

import cv2
import numpy as np
import pytest
from PIL import Image

from faceloom.shards.decisions.stills import get_still_span
from tests.e2e.command import shared_cluster
from tests.e2e.stills_build import decide, make_build, prompts, still_of
from tests.review.serving import opened, served

pytestmark = pytest.mark.e2e


def test_stills_are_seen_dropped_and_captioned_and_the_export_follows(once, browser, tmp_path):
    out = shutil.copytree(once("stills", make_build) / "out", tmp_path / "out")
    photo, other, frame = (still_of(out, name)["still_id"] for name in ("her.jpg", "astronaut.png", ".mp4"))
    with served(out, environment=shared_cluster()) as server, opened(browser, server) as tab:
        *stills, broken, pair = list(tab.shown())[:5]
        assert set(stills) == prompts(out).keys()
        assert (tab.text("#update"), tab.shown()[broken]) == ("Update export W", "not used")
        tab.go_to(broken)
        assert tab.text(".card .doubt").startswith("is damaged")
        assert tab.page.is_hidden("#bar")
        server.decide("keep", "still", broken, 422)
        tab.go_to(pair)
        tab.press("k")
        assert (tab.text("#update"), tab.shown()[pair]) == ("Update export (1) W", "kept by you")
        tab.press("u")
        tab.go_to(photo)
        tab.wait_for("[...document.querySelectorAll('.picture img')].filter(image => image.naturalWidth).length >= 4")
        tab.wait_for("document.querySelector('#large img')?.naturalWidth > 0")
        shown = io.BytesIO(server.request("GET", tab.page.get_attribute("#large img", "src")).content)
        (exported,) = out.glob(f"export/images/{photo}.??g")
        assert cv2.PSNR(*(np.asarray(Image.open(each)) for each in (shown, exported))) > 35

        tab.press("2")
        assert "2 stills" in tab.text("#card-0")
        tab.wait_for("[...sheet.querySelectorAll('img')].filter(image => image.naturalWidth).length === 2")
        tab.press("4", "Control+a")
        assert tab.text("#many h2") == "3 stills selected"  # not the rejected images
        tab.press("d")
        assert (tab.text("#said"), tab.text("#update")) == ("Dropped 3 stills", "Update export (3) W")
        tab.press("u", "d")
        assert tab.shown()[photo] == "dropped"
        tab.go_to(photo)
        tab.press("k")
        tab.go_to(frame)
        tab.page.fill("#caption", "<b>she</b> is at home")
        tab.press("Enter", "o")
        assert (tab.shown()[photo], tab.shown()[other]) == ("kept", "dropped with its person")
        assert tab.find("at home", "indoors").startswith("2 of 3 captions")
        tab.press("Enter", "w")
        assert prompts(out) == {photo: "zxq, a woman indoors", frame: "zxq, <b>she</b> is indoors"}
        assert tab.text("#update") == "Update export W"
        tab.page.select_option("[name=status]", label="in the export")
        tab.settle()
        assert tab.shown().keys() == {photo, frame}
        assert server.cards(view="stills", status="not exported") == []
        tab.click("#undo")
        assert "decisions about 2 stills have not been applied" in server.stop()


def test_a_restored_still_is_not_in_the_export_until_the_update(once, tmp_path):
    out = shutil.copytree(once("stills", make_build) / "out", tmp_path / "out")
    photo = still_of(out, "astronaut.png")
    decide(out, "drop", "still", places=[get_still_span(photo)])
    with served(out) as server:
        server.decide("keep", "still", photo["still_id"])
        assert [card["id"] for card in server.cards(view="stills", status="not exported")] == [photo["still_id"]]
