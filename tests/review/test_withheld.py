"""The doubtful tracks of a takedown, in a browser."""

from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import trained_on
from tests.review.serving import opened, served
from tests.takedown.datasets import take
from tests.takedown.doubtful_people import make


def test_the_page_says_why_a_clip_is_out_and_restores_it(tmp_path, browser):
    people, tracks = make(root := tmp_path / "set", 0, 0.44, 3, strict=True)
    take([root], Request(persons=(people[0],)))
    with served(root) as server, opened(browser, server, "#status=doubtful") as tab:
        assert tab.shown() == {tracks[1]: "doubtful"}
        assert "doubtful: may show somebody who was taken down" in tab.text("body")
        tab.press("k")
    assert trained_on(root) == tracks[1:]
