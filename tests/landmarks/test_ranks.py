import numpy as np
import pytest

from faceloom.landmarks.percentiles import column_medians, interpolate_percentile, median, percentile


@pytest.mark.parametrize("count", [1, 2, 3, 21, 48, 49, 62])
def test_percentiles_and_medians_have_the_bits_of_numpy(count):
    values = np.random.default_rng(count).normal(size=(count, 7, 3))
    for each in (values, values.astype(np.float32), np.full_like(values, -0.0)):
        assert column_medians(each).tobytes() == np.median(each, axis=0).tobytes()
    gappy = np.insert(values[:, 0, 0], [0, count // 2], np.nan)
    assert median(gappy) == np.nanmedian(gappy)
    for percent in (0, 2, 5, 90, 95, 98, 100):
        assert percentile(gappy, percent) == np.nanpercentile(gappy, percent)
        assert (
            interpolate_percentile(np.sort(values, axis=0), percent).tobytes()
            == np.percentile(values, percent, axis=0).tobytes()
        )


def test_no_known_value_gives_nan():
    assert np.isnan([median(np.full(3, np.nan)), percentile(np.full(3, np.nan), 95)]).all()
