"""Which samples of another cut get the captions that ``faceloom captions`` has stored."""

import pyarrow as pa
import pytest

import faceloom
from faceloom.captions.prompts.inheritance import inherit_captions
from faceloom.shards.dataset import ledger_path
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.captions import Caption, write_captions
from tests.builder.decided_builds import build
from tests.shards.casts import Role, cast, scene


def captioned(root, roles, texts, source):
    cast(root, scene("talk.mp4", *roles))
    ids = faceloom.open(root).samples()["clip_id"].to_pylist()
    write_captions(root, 0, {clip: Caption(text, source) for clip, text in zip(ids, texts, strict=False)})
    return root


@pytest.mark.parametrize(
    ("texts", "source", "own", "expected", "lacking"),
    [
        ("ab", "table", "build:measured", "ab..", 2),
        ("aa", "table", "file", "aaaa", 0),  # of the whole source
        ("aa", "a model", "build:measured", "aa..", 2),
        ("a", "table", "build:measured", "a...", 3),
        ("ab", "build:measured", "build:measured", "....", 0),
        ("ab", "table", "table", "....", 0),
    ],
)
def test_a_caption_follows_its_face_and_its_time(tmp_path, texts, source, own, expected, lacking):
    old = captioned(tmp_path / "old", [Role("anna", 1, samples=2)], texts, source)  # from 1 to 5 to 9 s
    new = captioned(tmp_path / "new", [Role("anna", samples=3), Role("bo", lane=1)], "....", own)
    said = "".join(inherit_captions(new, old))
    assert "".join(faceloom.open(new).samples()["caption"].to_pylist()) == expected
    assert f"no matching caption for {lacking} samples" in said if lacking else "note" not in said
    assert "copied" not in "".join(inherit_captions(new, old))


@pytest.mark.parametrize(("checksum", "is_taken"), [("a", True), ("a+audio", True), ("other", False)])
def test_another_video_under_the_same_name_gets_no_caption(tmp_path, checksum, is_taken):
    old, new = build(tmp_path / "old", "a"), build(tmp_path / "new", "a")
    clip = faceloom.open(old).samples()["clip_id"][0].as_py()
    write_captions(old, 0, {clip: Caption("talks", "table")})
    parts = pa.table({"clip_id": [clip], "source": [checksum]})
    write_analysis(new, 0, [{"parts": parts}], ledger_path(new, 0).read_bytes())
    assert ("copied" in "".join(inherit_captions(new, old))) == is_taken
