"""Old versions of x264 wrote 4:4:4 streams that FFmpeg decodes differently once it has read the version."""

import re

import av
import numpy as np
import pytest

from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests import videos


@pytest.mark.parametrize("name", ["a.mp4", "a.ts"])
def test_the_version_in_the_first_packet_also_counts_after_a_seek(tmp_path, man, name):
    path = videos.write(tmp_path / name, man[:24], pixel_format="yuv444p", options={"crf": "23"}, gop=12)

    def is_decoded_by_the_standard():
        """From the start, and after a seek."""
        with av.open(path) as container:
            from_the_start = videos.to_arrays(container.decode(video=0))[12]
        (after_seek,) = FrameReader(probe(str(path))).frames([12])
        return [np.abs(frame.astype(int) - man[12]).mean() < 10 for frame in (from_the_start, after_seek)]

    assert is_decoded_by_the_standard() == [True, True]

    # Today's x264 keeps the standard. So with an old version in its label, FFmpeg's correction ruins the frame.
    path.write_bytes(re.sub(rb"x264 - core \d{3}", b"x264 - core 148", path.read_bytes()))
    assert is_decoded_by_the_standard() == [False, False]
