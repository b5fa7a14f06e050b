"""The legend of the flow tells the truth, on sheets and in review."""

from types import SimpleNamespace

import numpy as np

from faceloom.audit.sheets import heat as _heat
from faceloom.audit.sheets.kept_samples import draw_sheet
from faceloom.review.media.signals import overlay_signal
from faceloom.shards.schema import encode_field
from tests.audit.grey_samples import KEPT, sample


def holds_legend(picture, fastest):
    legend = _heat.draw_legend("px per frame", fastest)
    return legend.tobytes() in picture[:, : legend.shape[1]].tobytes()


def test_each_number_stands_beside_the_colour_of_that_flow(monkeypatch):
    written = {}
    monkeypatch.setattr(_heat, "write_text", lambda _, x, y, text, size: written.update({text: x}))
    legend = _heat.draw_legend("px", 20)
    for text, flow in {"0": 0, "1": 1, "4": 4, "10": 10, "20+": 35}.items():
        frame = _heat.overlay_heatmap(np.full((8, 8, 3), 128, np.uint8), np.array([[flow]]), 20)
        np.testing.assert_array_equal(legend[16, written[text] - 20], frame[0, 0])


def test_sheet_and_review_have_the_legend_of_their_clip(tmp_path):
    fields, video = sample(KEPT), tmp_path / "video.mp4"
    video.write_bytes(fields["video.mp4"])
    lookup = SimpleNamespace(
        read_added_field=lambda _, name: encode_field(name, fields[name]), copy_sample_video=lambda: video
    )
    frame, *_ = overlay_signal(lookup, "flow")[1]
    assert frame.shape == (480, 720, 3)
    for picture in (draw_sheet(fields), frame):
        assert holds_legend(picture, 20)
        assert not holds_legend(picture, 10)
