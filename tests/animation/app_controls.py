"""Upload files to the app's page in a browser, and wait for its answers."""

import json
import time
from pathlib import Path

import numpy as np
import pytest
from playwright.sync_api import Page

from faceloom.animation.animate_config import AnimateConfig
from tests import videos
from tests.videos import write_image

CONFIG = AnimateConfig.model_validate(
    {"steps": 5, "video": {"preset": "ultrafast"}, "load": {"device": "cpu"}, "app": {"max_mb": 1}}
)
_PATIENCE_S = 240.0
_WATCH_FFMPEG = """() => {
  if (window.numLoading !== undefined) return;
  window.numLoading = 0;
  const send = window.fetch;
  window.fetch = (resource, options) => {
    if (String(resource).endsWith("/ffmpeg-core.js")) numLoading++;
    return send(resource, options);
  };
  window.Worker = class extends Worker {
    constructor(...parameters) {
      super(...parameters);
      this.addEventListener("message", ({data}) => data.type === "LOAD" && numLoading--);
    }
  };
}"""
"""Counts the copies of FFmpeg that Gradio is still loading. Until that is done, a trim returns the whole video.

Gradio first downloads FFmpeg, and only then starts the worker that loads it.
"""


@pytest.fixture(scope="module")
def files(man, reader, tmp_path_factory):
    folder = tmp_path_factory.mktemp("uploads")
    write_image(folder / "man.png", man[0])
    write_image(folder / "wall.png", np.full((200, 300, 3), 128, np.uint8))
    videos.write(folder / "talk.mp4", list(man[:25:5]), rate=12, sound=videos.clicks(0.4, [0.2]))
    return folder


def wait_for(page: Page, script: str) -> None:
    """Until ``script`` gives true; the page's policy forbids Playwright to wait there itself."""
    end = time.monotonic() + _PATIENCE_S
    while not page.evaluate(script):
        assert time.monotonic() < end, f"never came true: {script}"
        page.wait_for_timeout(50)


def says(page: Page, element: str, text: str) -> None:
    wait_for(page, f"document.querySelector('#{element}')?.innerText.includes({json.dumps(text)})")


def upload(page: Page, element: str, path: Path) -> None:
    page.evaluate(_WATCH_FFMPEG)
    page.set_input_files(f"#{element} input[type=file]", str(path))


def cut_in_half(page: Page) -> None:
    """Trim the driving video to its first half, as a person would."""
    page.click("#driving button[aria-label='Trim video to selection']")
    wait_for(page, "document.querySelectorAll('#timeline img').length === 10")
    end = page.locator("[aria-label='end drag handle for trimming video']").bounding_box()
    line = page.locator("#timeline").bounding_box()
    assert end is not None
    assert line is not None
    page.mouse.move(end["x"] + end["width"] / 2, end["y"] + end["height"] / 2)
    page.mouse.down()
    page.mouse.move(line["x"] + line["width"] / 2, end["y"] + end["height"] / 2)
    page.mouse.up()
    wait_for(page, "numLoading === 0")
    page.click("#driving .edit-buttons button >> nth=0")
