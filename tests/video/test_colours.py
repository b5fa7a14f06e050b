import numpy as np
import pytest
from av.video.reformatter import ColorPrimaries, ColorTrc

from faceloom.video.colours import in_sdr
from tests.video.signals import as_hlg, as_pq

CURVES = [(as_pq, ColorTrc.SMPTE2084), (as_hlg, ColorTrc.ARIB_STD_B67)]


@pytest.mark.parametrize(("curve", "code"), CURVES)
def test_highlights_stay_apart_and_what_is_darker_is_as_in_sdr(curve, code):
    nits = np.array([2, 20, 100, 150, 203, 400, 700, 1000])
    grey = curve(nits[:, None].repeat(3, axis=1).astype(float))
    shown = in_sdr(grey, code, ColorPrimaries.BT2020)
    assert np.ptp(shown, axis=1).max() < 1e-3  # grey stays grey
    np.testing.assert_allclose(shown[:4, 0], (nits[:4] / 203) ** (1 / 2.4), atol=2e-3)
    assert np.diff(shown[3:, 0]).min() > 0.003
    assert shown[4, 0] > 0.94
    assert shown[-1, 0] == pytest.approx(1, abs=1e-3)


def test_a_bright_colour_keeps_its_hue():
    """Each channel on its own would turn a bright orange yellow."""
    orange = np.array([[800.0, 400.0, 100.0]])
    shown = in_sdr(as_pq(orange), ColorTrc.SMPTE2084, ColorPrimaries.BT709) ** 2.4
    np.testing.assert_allclose(shown / shown.max(), orange / orange.max(), atol=5e-3)
