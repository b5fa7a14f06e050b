"""Footage that an earlier release listed under another name is neither curated again nor let back in after a takedown."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pytest

from faceloom.curation.additions import additions
from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.curation.manifest.migrations.former_names import find_curated_under_former_name
from faceloom.ingest.corpora.table import FOLDER
from faceloom.ingest.manifest_builder import ingest
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.receipts import Receipt, key_of, make_content_keys, write_receipt
from faceloom.storage.archives import scanner
from faceloom.storage.archives.index import remove_indexes
from tests.builder.stand_in_builds import ABC, studio, video  # noqa: F401
from tests.curation.manifest.footage_trees import PLAYLIST, write
from tests.ingest.sidecar_projects import pack_in

# Each case has files, the keys and paths under which an earlier release listed them, and today's key.
CASES = {
    "garbled": (
        lambda: {"p.zip": pack_in("cp932", {"p/会議.mp4": video("z")})},
        {"p/ë∩ïc.mp4": "p.zip!/p/ë∩ïc.mp4"},
        "p/会議.mp4",
    ),
    "garbled top folder": (
        lambda: {"表情.zip": pack_in("cp932", {"表情/ソロ.mp4": video("z")})},
        {"表情/ò/Åε/â/âì.mp4": "表情.zip!/ò/Åε/â/âì.mp4"},
        "表情/ソロ.mp4",
    ),
    "another guess": (
        lambda: {"p.zip": pack_in("gbk", {"p/家.mp4": video("z")})},
        {"p/소.mp4": "p.zip!/p/소.mp4"},
        "p/家.mp4",
    ),
    "a better guess of the top folder": (
        lambda: {"я.zip": pack_in("cp866", {"я/я.mp4": video("z")})},
        {"я/я.mp4": "я.zip!/я/я.mp4"},
        "я/ï/ï.mp4",
    ),
    "segments": (
        lambda: {"h/t.m3u8": PLAYLIST, "h/0.ts": video("0"), "h/1.ts": video("1")},
        {"h/0.ts": "h/0.ts", "h/1.ts": "h/1.ts"},
        "h/t.m3u8",
    ),
    "hidden": (lambda: {".old/z.mp4": video("z")}, {".old/z.mp4": ".old/z.mp4"}, None),
}


@pytest.fixture(autouse=True)
def _own_indexes(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


def begin(studio, paths_by_key):  # noqa: F811
    """Build from the listing of an earlier release."""
    paths_by_key = {key: key for key in ABC} | paths_by_key
    clips = [Clip("talks", key, f"{studio.footage}/{path}") for key, path in paths_by_key.items()]
    write_manifest(clips, manifest := studio.footage.with_name("old.parquet"))
    assert studio.build(manifest) == [*paths_by_key]


def add_receipt(dataset, *keys, year=2026):
    """The oldest receipts have names, but neither paths nor checksums."""
    fields = {
        "when": f"{year}-01-01T00:00:00Z",
        "reason": "",
        "request": "0" * 16,
        "clips": 1,
        "samples": 1,
        "files": (),
    }
    write_receipt(dataset, Receipt(keys=keys, **fields))


def list_new_to_curate(studio):  # noqa: F811
    ingest(FOLDER, studio.footage, manifest := studio.footage.with_name("new.parquet"))
    added = additions(open_manifest(manifest), None, studio.dataset, DatasetRecord.load(studio.dataset).manifest)
    return [clip.source_key for clip in added.new()]


@pytest.mark.parametrize("has_checksums", [True, False])
@pytest.mark.parametrize("case", CASES)
def test_curated_footage_stays_and_is_not_curated_again(studio, case, has_checksums):  # noqa: F811
    files, former, _ = CASES[case]
    write(studio.footage, files())
    studio.checksums = has_checksums
    begin(studio, former)
    studio.put("d.mp4", "d")
    assert list_new_to_curate(studio) == ["d.mp4"]
    assert (studio.build(), studio.build()) == (["d.mp4"], [])
    assert studio.rows() == sorted([*ABC, "d.mp4", *former])
    assert "missing" not in studio.output.getvalue()


@pytest.mark.parametrize("kind", ["source", "closed", "clip"])
@pytest.mark.parametrize("case", [case for case in CASES if CASES[case][2]])
def test_a_receipt_blocks_its_footage_under_todays_name(studio, tmp_path, case, kind):  # noqa: F811
    files, former, key = CASES[case]
    begin(studio, {})
    write(studio.footage, files())
    assert list_new_to_curate(studio) == [key]
    former_key = [*former][-1]
    name = Clip("talks", former_key, "/any").clip_id if kind == "clip" else f"talks/{former_key}"
    add_receipt(studio.dataset, key_of(kind, name))
    assert list_new_to_curate(studio) == studio.build() == []
    assert studio.build(out=tmp_path / "second", reuse=[studio.out]) == ABC


@pytest.mark.parametrize("has_checksums", [True, False])
def test_a_video_that_lost_one_face_is_not_analysed_again(studio, tmp_path, has_checksums):  # noqa: F811
    """Another analysis may number its faces differently, so it could not tell which one to leave out."""
    files, former, _ = CASES["garbled"]
    write(studio.footage, files())
    studio.checksums = has_checksums
    begin(studio, former)
    add_receipt(studio.dataset, *(key_of("closed", f"talks/{key}") for key in former))
    assert (studio.build(), studio.rows()) == ([], [*ABC, *former])
    assert studio.build(out=tmp_path / "second", reuse=[studio.out]) == ABC


def test_a_receipt_blocks_a_link_to_a_hidden_folder_and_the_archive_of_an_unpacked_file(studio):  # noqa: F811
    begin(studio, {})
    write(studio.footage, {".old/y.mp4": video("y"), "p.zip": {"z.mp4": video("z"), "other.mp4": video("o")}})
    (studio.footage / "shown").symlink_to(".old")
    add_receipt(studio.dataset, key_of("source", "talks/.old/y.mp4"), key_of("source", "talks/z.mp4"))
    assert studio.build() == ["p/other.mp4"]


def test_only_receipts_without_checksums_block_an_archive_by_name(studio, tmp_path):  # noqa: F811
    begin(studio, {})
    write(studio.footage, {"p.zip": {"z.mp4": video("z"), "other.mp4": video("o")}})
    add_receipt(studio.dataset, key_of("source", "talks/z.mp4"))
    add_receipt(studio.dataset, key_of("source", "talks/other.mp4"), *make_content_keys("1:00000000"), year=2027)
    assert list_new_to_curate(studio) == studio.build() == ["p/other.mp4"]
    assert studio.build(out=tmp_path / "second", reuse=[studio.out]) == [*ABC, "p/other.mp4"]


@pytest.mark.parametrize("has_checksums", [True, False])
def test_a_build_under_another_guess_resumes_and_its_zip_grows(studio, monkeypatch, has_checksums):  # noqa: F811
    files = {f"家{number}.mp4": video(str(number)) for number in range(4)}
    write(studio.footage, {"p.zip": pack_in("gbk", files)})
    studio.checksums, studio.blocks = has_checksums, 3
    with monkeypatch.context() as release:  # 0.7.0 took these names for Korean.
        release.setattr(scanner, "guess_code_page", lambda _: "cp949")
        release.setattr("faceloom.__version__", "0.7.0")
        before = studio.build()
    remove_indexes()
    assert len(before) == 6
    assert "p/소0.mp4" in before

    studio.blocks = None
    assert (studio.build(), studio.build()) == (["p/家3.mp4"], [])
    write(studio.footage, {"p.zip": pack_in("gbk", files | {"家4.mp4": video("4")})})
    assert (studio.build(), studio.build()) == (["p/家4.mp4"], [])
    assert studio.rows() == sorted([*before, "p/家3.mp4", "p/家4.mp4"])
    assert "missing" not in studio.output.getvalue()


def test_a_new_member_is_not_mistaken_for_a_sibling_that_is_one_of_its_spellings(studio, monkeypatch):  # noqa: F811
    """Code page 1252 reads the second name as the first."""
    monkeypatch.setattr(scanner, "guess_code_page", lambda _: "cp850")
    write(studio.footage, {"p.zip": pack_in("cp850", {"é.mp4": video("y"), "Ú.mp4": video("z")})})
    begin(studio, {"p/é.mp4": "p.zip!/é.mp4"})
    assert list_new_to_curate(studio) == ["p/Ú.mp4"]


def test_former_names_are_not_hashed_again_for_each_block(studio, tmp_path, monkeypatch):  # noqa: F811
    write(studio.footage, CASES["segments"][0]())
    clip = Clip("talks", "h/t.m3u8", f"{studio.footage}/h/t.m3u8")
    write_manifest([clip], path := tmp_path / "list.parquet")
    manifest = open_manifest(path)
    fragments = [pa.table({"dataset": ["talks"], "source_key": [f"h/{index}.ts"]}) for index in range(20)]
    lookups = []
    is_in = pc.is_in
    monkeypatch.setattr(pc, "is_in", lambda *args, **options: lookups.append(args) or is_in(*args, **options))
    assert find_curated_under_former_name(manifest, np.ones(1, bool), fragments) == [clip.clip_id]
    assert len(lookups) < len(fragments)
