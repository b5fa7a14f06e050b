from unittest.mock import patch

import pytest

from faceloom.video.mp4 import Mp4Writer


@pytest.fixture(scope="module", autouse=True)
def _quick_compression():
    """These tests ask which frames a clip shows, not how small it is. Those of ``tests/e2e`` compress as users do."""

    def writer(*given, **named):
        return Mp4Writer(*given, **named | {"preset": "ultrafast", "quick": True})

    with patch("faceloom.exports.clips.cutting.Mp4Writer", writer):
        yield
