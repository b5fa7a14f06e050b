from pathlib import Path

import pytest

from faceloom.curation.rules.table import RULES
from faceloom.ingest.corpora.demo import DEMO, PORTRAIT, outcome_lines, write_demo_videos
from faceloom.video.errors import TruncatedVideoError
from faceloom.video.probe import probe
from faceloom.weights import models
from tests import fetched


def test_the_footage_is_written_and_listed_with_its_licences(tmp_path: Path) -> None:
    for planned in DEMO:
        fetched.model(planned.footage)
    clips = write_demo_videos(tmp_path)
    assert [clip.source_key for clip in clips] == [planned.name for planned in DEMO]
    for clip, planned in zip(clips, DEMO, strict=True):
        row = models.files()[planned.footage]
        if planned.right_footage:
            assert clip.licence == "Pexels licence (Wolfgang Langer) and BSD-3-Clause"
            continue
        assert clip.licence == row.licence
        assert Path(clip.path).stat().st_size == round(row.size_bytes * planned.byte_fraction)
    written = {clip.path: Path(clip.path).stat().st_mtime_ns for clip in clips}
    assert {clip.path: Path(clip.path).stat().st_mtime_ns for clip in write_demo_videos(tmp_path)} == written
    assert probe(clips[0].path).duration_s > 19
    with pytest.raises(TruncatedVideoError):
        probe(clips[-1].path)


def test_what_is_expected_are_rules_that_exist_and_every_outcome() -> None:
    assert {clip.reason for clip in DEMO if clip.outcome == "rejected"} <= {rule.name for rule in RULES}
    assert {clip.outcome for clip in DEMO} == {"kept", "rejected", "failed"}
    assert PORTRAIT in models.files()


def test_every_clip_is_told_by_its_name_and_in_words() -> None:
    nothing = dict.fromkeys(("of_clip", "rule", "value", "threshold", "message"))
    rows = [
        nothing | {"clip_id": "a", "source_key": "long.mp4", "path": "/v/long.mp4", "outcome": "kept"},
        nothing | {"clip_id": "b", "source_key": "long.mp4", "path": "/v/long.mp4", "outcome": "kept", "of_clip": "a"},
        *(
            nothing
            | {"clip_id": name, "source_key": "two.mp4", "outcome": "kept", "of_clip": of_clip, "lane": face_track}
            for name, of_clip, face_track in (("e", None, 1), ("f", "e", 0), ("g", "e", 1))
        ),
        nothing
        | {"clip_id": "c", "source_key": "s.mp4", "path": "/v/s.mp4", "outcome": "rejected"}
        | {"rule": "too_short", "value": 1.0, "threshold": 2.667},
        nothing
        | {"clip_id": "d", "source_key": "bad.mp4", "path": "/v/bad.mp4", "outcome": "failed"}
        | {"message": "/v/bad.mp4 has zero bytes; download it again"},
    ]
    assert outcome_lines(rows) == [
        "long.mp4  kept      2 samples",
        "two.mp4   kept      3 samples of 2 different people",
        "s.mp4     rejected  the video lasts 1.0 s (minimum 2.7 s)",
        "bad.mp4   failed    has zero bytes",
    ]
