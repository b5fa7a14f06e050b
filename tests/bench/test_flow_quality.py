import cv2
import numpy as np

from bench.costs.flow_quality import Excerpt, measure_lips
from tests.curation.flow.textures import texture

STILL = Excerpt(np.stack([texture(200, 240)] * 6), np.stack([np.random.default_rng(0).uniform(40, 160, (478, 2))] * 6))


def test_the_true_flow_of_the_warp_leads_to_the_same_pixels():
    warped, truth = STILL.warp()
    rows, columns = np.indices((200, 240), np.float32)
    for before, after, down in zip(warped.frames[1:-1], warped.frames[2:], truth, strict=True):
        back = cv2.remap(after, columns, np.float32(rows + down), cv2.INTER_CUBIC, None, cv2.BORDER_REFLECT)
        assert cv2.absdiff(back, before).mean() < 0.2 * cv2.absdiff(after, before).mean()


def test_the_lips_shake_with_the_picture():
    shaken = STILL.shake(6, seed=0)
    frames = shaken.frames
    matches = (cv2.matchTemplate(frames[at + 1], frames[at, 40:80, 40:80], cv2.TM_SQDIFF) for at in range(1, 5))
    shifts = np.array([cv2.minMaxLoc(match)[2] for match in matches]) - 40
    flows = np.broadcast_to(shifts[:, None, None], (4, 168, 208, 2))
    assert measure_lips(shaken, flows) < 0.5 < 3 < measure_lips(shaken, 0 * flows)
