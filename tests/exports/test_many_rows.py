"""The shortcuts for millions of rows give the same text as the plain way."""

import json
from collections import Counter
from dataclasses import replace

import pytest

from faceloom.exports.display import _format_reason_lines, _merge_copies
from faceloom.exports.registry import TARGETS
from tests.exports.writing import write_lists

CLIP, PROMPT = "0123456789abcdef", '{0} {1} %s "é" \\ud800 \n\0\u2028'


@pytest.mark.parametrize("name", [name for name, each in TARGETS.items() if each.loader.lists])
def test_a_listed_row_is_the_targets(tmp_path, name):
    write_lists(tmp_path, target := replace(TARGETS[name], digits=3), 17, [(CLIP, PROMPT)])
    line = json.dumps(target.row(CLIP, PROMPT), ensure_ascii=False).replace("\u2028", "\\u2028")
    if target.trainer.text_list:
        line = {"latentsync": f"{tmp_path}/clips/012/{CLIP}.mp4", "musetalk": f"012/{CLIP}.json"}[name]
    assert line in (tmp_path / target.listing).read_text().splitlines()


def test_braces_in_the_folder_stay_text(tmp_path):
    (out := tmp_path / "{1} {").mkdir()
    write_lists(out, replace(TARGETS["musubi"], digits=2), 17, [(CLIP, PROMPT)])
    (listing,) = out.glob("*.jsonl")
    assert json.loads(listing.read_text()) == {"video_path": f"{out}/videos/01/{CLIP}.mp4", "caption": PROMPT}


def test_the_summary_needs_two_of_the_copies_messages():
    _merge_copies(reasons := Counter({f"is a copy of {'x' * at}": at for at in range(1, 5)}))
    assert (len(reasons), [*_format_reason_lines(reasons)]) == (2, ["10 × is a duplicate of xxxx (or similar)"])
