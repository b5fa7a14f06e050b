import numpy as np
import pytest

from faceloom.landmarks.percentiles import median, percentile


def test_frames_without_a_value_are_ignored():
    values = np.array([4, np.nan, 1, 2, np.nan, 8], np.float32)
    assert median(values) == 3
    assert percentile(values, 90) == pytest.approx(6.8, abs=1e-12)  # float32 would be 2e-7 off


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("count", [0, 3])
def test_no_known_value_gives_nan(count):
    values = np.full(count, np.nan)
    assert np.isnan([median(values), percentile(values, 95)]).all()
