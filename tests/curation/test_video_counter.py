"""The progress display counts videos, however many segments they have."""

import io

import numpy as np
from rich.console import Console

from faceloom.curation.video_counter import VideoCounter
from faceloom.runtime.progress import Progress, format_count, progress_display, read_state


def test_a_video_is_finished_with_its_last_segment():
    blocks = {0: [7, 3], 1: [3, 5, 5], 2: [5]}
    counter = VideoCounter({block: np.array(sources, np.uint64) for block, sources in blocks.items()}, {0})
    counter.open_block(1, ["a", "b", "c"])
    counter.open_block(2, ["d"])
    counts = [counter.num_finished]
    for clip_id in "dbbca":
        counter.finish_entry(clip_id)
        counts.append(counter.num_finished)
    assert (counter.num_videos, counts) == (3, [1, 1, 1, 1, 2, 3])


def test_the_display_shows_videos_instead_of_segments():
    progress = Progress(clips=11, decided=3, videos=10, videos_decided=2)
    assert format_count(read_state(progress.state())) == "2 of 10 videos"
    with progress_display(Console(file=(written := io.StringIO()), force_terminal=True, width=100), "curating") as show:
        show(progress)
    assert "2/10" in written.getvalue()
