"""Looks at what the player shows, and finds the face there anew."""

import base64

import cv2
import numpy as np

from faceloom.landmarks.face_reader import FaceReader

_GRAB = """async (video) => {
  video.pause();
  await new Promise((done) => Object.assign(video, { onseeked: () => setTimeout(done, 300), currentTime: 1.52 }));
  const canvas = Object.assign(document.createElement("canvas"), { width: video.videoWidth, height: video.videoHeight });
  canvas.getContext("2d").drawImage(video, 0, 0);
  return canvas.toDataURL();
}"""


def grab(tab, form):
    """The frame after 1.5 s, as RGB."""
    clip = tab.page.get_attribute(".card[aria-selected=true]", "data-id")
    tab.wait_for(f"player.currentSrc.includes('{clip}/{form}') && player.readyState > 2")
    png = base64.b64decode(tab.page.eval_on_selector("#player", _GRAB).partition(",")[2])
    return cv2.imdecode(np.frombuffer(png, np.uint8), cv2.IMREAD_COLOR_RGB)


def next_overlay(tab, form):
    tab.press("v")
    return grab(tab, form)


def check_overlay(tab):
    """Turn the landmarks on. They must have the box of the face. Returns the frame without them."""
    plain, marked = grab(tab, "video"), next_overlay(tab, "landmarks")
    change = marked.astype(int) - plain
    dots = np.argwhere(2 * change[..., 1] - change[..., 0] - change[..., 2] > 100)[:, ::-1]
    with FaceReader("mediapipe", "a test") as reader:
        points = reader.still(plain).points[0, :, :2] * plain.shape[1::-1]
    points = points[((points >= 0) & (points < plain.shape[1::-1])).all(axis=1)]  # a close crop cuts the face
    assert np.median(np.linalg.norm(points[:, None] - dots, axis=2).min(axis=1)) < 1 + 0.008 * np.ptp(points[:, 1])
    gaps = np.percentile(dots, [0, 100], axis=0) - np.percentile(points, [0, 100], axis=0)
    assert np.abs(gaps).max() < 2 + 0.05 * np.ptp(points[:, 1]), gaps
    return plain
