"""Made-up footage whose brightness identifies each frame, and the audit page of a dataset of it."""

import base64
from dataclasses import replace

import cv2
import numpy as np
import pytest

from faceloom.audit.page.page import write_page
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept
from tests import videos
from tests.curation.datasets import blank_sample, write_dataset
from tests.curation.rules.example_statistics import GOOD
from tests.curation.shows import show

HOSTILE = (
    "</script x></script><script>window.taken = 1</script><img src=x onerror='window.taken = 1'><!--\" &amp; \u2028"
)


NAME = "<img src=x onerror=alert(1)>.mp4"
# Rules are applied in another order than that of their cost: frozen, yaw, roll, speed.
TOLD = [
    *((0, 0, 4, "kept"), (1, 2, 6, "kept"), (0, 6, 10, "kept")),
    *((0, 10, 13, "frozen"), (0, 13, 25, "speed"), (0, 25, 27, "yaw"), (0, 27, 33, "yaw")),
    *((0, 33, 37, "occluded"), (0, 37, 39, "leftover"), (0, 39, 40, "face_too_small")),
]


def written(folder, clip, told, fields=lambda *_: {}, **config):
    """The page of a dataset whose n-th sample has the brightness 50 n and a yaw of 10 n degrees."""
    rows = show(clip, *told)
    rows = [replace(row, statistics=GOOD | {"yaw_p95_deg": 10.0 * n}) for n, row in enumerate(rows, 1)]
    samples = {
        row.clip: blank_sample(row.clip)
        | {"video.mp4": b"\0\0\0\x18ftyp", "face.jpg": b"\xff\xd8\xff"}
        | {"reference.jpg": cv2.imencode(".jpg", np.full((480, 720, 3), 50 * n, np.uint8))[1].tobytes()}
        | fields(row.clip, n)
        for n, row in enumerate(rows, 1)
        if row.outcome == Kept()
    }
    record = write_dataset(folder / "set", [rows], samples)
    record.model_copy(update={"config": config}).save(folder / "set")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("faceloom.audit.sources._map_in_readers", lambda work, items, *_: map(work, items))
        write_page(folder / "set", folder / "audit.html")
    return folder / "audit.html"


def brightness(images):
    jpegs = (base64.b64decode(image.get_attribute("src").partition(",")[2]) for image in images.all())
    return np.array([cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_GRAYSCALE).mean() for jpeg in jpegs])


def film(path):
    """40 s whose brightness tells the time, with a key frame every 10 s."""
    frames = [np.full((48, 64, 3), 20 + number, np.uint8) for number in range(200)]
    return Clip("set", "talk", str(videos.write(path, frames, rate=5, gop=50, options={"sc_threshold": "0"})))
