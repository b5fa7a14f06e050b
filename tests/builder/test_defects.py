"""Clips that fail by a defect in the code are tried again once it may be fixed, and a build of failures is an error."""

import pytest

from faceloom.curation import run as running
from faceloom.curation.ledger import Decision, write_fragment
from faceloom.curation.manifest.clips import open_manifest
from faceloom.curation.planning import revisions
from faceloom.curation.planning.lengths import LengthReader
from faceloom.curation.rules.outcome import Failed, Kept
from tests.builder import stand_in_builds
from tests.builder.stand_in_builds import ABC, SETTINGS, fail

studio = stand_in_builds.studio


@pytest.mark.parametrize("blocks", [None, 1, 0], ids=["finished", "unfinished", "only begun"])
def test_a_build_that_could_read_no_video_recovers_with_its_pieces(studio, monkeypatch, blocks):
    studio.put("a.mp4", "a", 180)
    studio.put("c.mp4", "c", 180)
    with monkeypatch.context() as patch:
        fail(studio, patch, "TypeError")
        patch.setattr(LengthReader, "_of_files", lambda _, paths: [None] * len(paths))
        patch.setattr(running, "identify_installation", lambda: None)
        patch.setattr(studio, "blocks", blocks)
        studio.build()
    assert studio.build() == studio.rows() == [*["a.mp4"] * 3, "b.mp4", *["c.mp4"] * 3]
    assert ({*studio.rows("outcome")}, studio.build()) == ({"rejected"}, [])


def test_beside_a_sample_only_another_installation_tries_again(studio, monkeypatch, tmp_path):
    studio.build()
    manifest = open_manifest(studio.out / "manifest.parquet")
    outcomes = Kept(), Failed("crop", "KeyError", ""), Failed("probe", "TruncatedVideoError", "")
    decisions = [
        object.__new__(running.Runner)._tag_with_installation(Decision(*each))
        for each in zip(*manifest.blocks(3), outcomes, strict=True)
    ]
    write_fragment(tmp_path / "set", 0, decisions, "run")
    assert revisions.find_videos_hit_by_defects(tmp_path / "set", manifest, None) == []
    monkeypatch.setattr(revisions, "identify_installation", lambda: "another")
    assert [clip.source_key for clip in revisions.find_videos_hit_by_defects(tmp_path / "set", manifest, None)] == [
        "b.mp4"
    ]


@pytest.mark.parametrize(
    ("error", "keys", "told"),
    [
        ("EmptyFileError", ABC, "every video failed, e.g. a.mp4: no luck"),
        ("TypeError", ["b.mp4"], "a library or a measure: b.mp4: no luck"),
        ("EmptyFileError", ["b.mp4"], None),
    ],
)
@pytest.mark.parametrize("more", [[], ["--for", "musubi"]], ids=["dataset", "export"])
def test_the_exit_code_says_whether_the_build_as_a_whole_has_failed(studio, run, monkeypatch, error, keys, told, more):
    fail(studio, monkeypatch, error, keys)
    studio.decided, studio.read = [], []
    code, _, said = run("build", studio.footage, "--out", studio.out, *more, *(f"--set={each}" for each in SETTINGS))
    assert (code, (told or "") in said) == (1 if told else 0, True), said
