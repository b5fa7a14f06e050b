"""An export on S3 has the files of a local one, follows its dataset, and asks nothing about blocks that have not changed."""

import re
from pathlib import Path

import pytest

from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.steps.audit_page import find_build_export
from faceloom.errors import UserError
from faceloom.exports import mirror as _mirror
from faceloom.exports.checks.folder_check import check
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.target import CAPTION
from faceloom.exports.updates import prompts
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.shards.side_tables.captions import CAPTIONS
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from tests.duplicates.copied_videos import built, ids, video
from tests.e2e.command import faceloom
from tests.exports import coded_footage, remote_exports
from tests.exports.coded_footage import Sample
from tests.exports.empty_exports import Pretending
from tests.exports.export_updates import decide, speaking, tree, undo
from tests.exports.moved_exports import relocate
from tests.exports.remote_exports import DENIED, OUT, export
from tests.exports.writing import follow_takedowns
from tests.s3 import error
from tests.takedown.datasets import take

_quick = remote_exports._quick

footage, _no_skeletons = coded_footage.footage, coded_footage._no_skeletons


def three(root, footage):
    samples = Sample("a", 2), Sample("b"), Sample("c")
    return speaking(root, footage, samples[:2], samples[2:]), [each.id for each in samples]


def comparable(files, out=OUT):
    return {
        name: re.sub(rb"# Written by.*", b"", data.replace(str(out).encode(), b"export"))
        for name, data in files.items()
        if not name.startswith(("catalogue/", "export.json"))
    }


@pytest.mark.parametrize(
    ("trainer", "options", "cached"),
    [
        ("ai-toolkit", {}, "videos/{0:.2}/_latent_cache/{0}_x.safetensors"),
        pytest.param(
            "ltx2", {"voice_references": True}, ".precomputed/latents/videos/{0:.2}/{0}.pt", marks=pytest.mark.slow
        ),
    ],
)
def test_it_follows_as_a_local_one_does(tmp_path, footage, s3, monkeypatch, trainer, options, cached):
    monkeypatch.setattr("faceloom.exports.targets.target._FLAT_CLIPS", 3)
    monkeypatch.setattr(prompts, "_FEW_BLOCKS", 2)
    (dataset, (a, b, c)), local = three(tmp_path, footage), tmp_path / "out"

    def both(step=lambda out: export(dataset, out, trainer, **options)):
        step(local), step(OUT)
        found = s3.objects("build/export/")
        assert comparable(found) == comparable(tree(local), local)
        return found

    assert f"videos/{a[:2]}/{a}.mp4" in both()
    (local / cached.format(b)).parent.mkdir(parents=True)
    for out in (local, location(OUT)):
        (out / cached.format(b)).write_bytes(b"latents")
    dropped = decide(dataset, "drop", b)
    decide(dataset, "caption", a, c, text="new")
    found = both()
    assert (f"dropped/{cached.format(b)}" in found, found[f"videos/{c[:2]}/{c}.txt"][:3]) == (True, b"new")
    undo(dataset, dropped)
    assert cached.format(b) in (before := both())
    take([dataset], Request(sources=("b",)))
    after = both(lambda out: follow_takedowns(dataset, out))
    assert not [name for name, data in after.items() if b in name or b.encode() in data]
    assert not [name for name in before.keys() & after.keys() if name.startswith("catalogue/")]


def test_the_trainer_finds_it_where_the_summary_says_and_so_does_the_audit_page(tmp_path, footage, s3, monkeypatch):
    local, (a, _, c) = three(tmp_path, footage)
    dataset = location(s3.put_folder(local, "build/dataset"))
    printed = export(dataset, OUT, "musubi")
    assert f"aws s3 sync {OUT} export\nfor the trainer: --dataset_config export/dataset.toml" in printed
    monkeypatch.chdir(s3.get_folder("build/export", tmp_path / "trainer/export").parent)
    assert [row.faults for row in check(Path("export"), TARGETS["musubi"], 9)] == [()] * 3
    shown = find_build_export(dataset)
    assert shown.prompts(1) == {c: CAPTION}
    assert shown.video(a, 0).read_bytes() == Path(f"export/videos/{a}.mp4").read_bytes()
    elsewhere = Path("export").rename(tmp_path / "elsewhere")
    assert relocate(elsewhere).returncode == 0
    assert [row.faults for row in check(elsewhere, TARGETS["musubi"], 9)] == [()] * 3
    with s3.fault("export.json", error("400 Bad Request", "Odd")), pytest.raises(UserError, match="cannot read"):
        BuildOutputs.from_dataset(dataset)
    assert f"{OUT}: 1 clip removed" in faceloom("takedown", dataset, "--source", "c", "--reason", "asked").stdout
    options = "--for", "musubi", "--frames", "9", "--out", OUT, "--set", "storage.tries=2"
    assert f"{OUT}: 2 clips of 9 frames" in faceloom("export-clips", dataset, *options).stdout


def test_each_volume_of_outcomes_follows_its_own_parts(tmp_path, footage, s3, monkeypatch):
    monkeypatch.setattr(_mirror, "_VOLUME_BLOCKS", 1)
    dataset, (_, _, c) = three(tmp_path, footage)
    export(dataset, OUT, "diffsynth")
    decide(dataset, "drop", c)
    export(dataset, OUT, "diffsynth")
    assert (s3.count("PUT .*export/catalogue/"), len(s3.objects("build/export/catalogue/"))) == (3, 2)
    s3.lines.clear()
    assert "2 clips" in export(dataset, OUT, "diffsynth")
    assert not s3.count("GET .*/outcomes/part")


def test_files_that_are_ahead_of_their_rows_are_found(tmp_path, footage, s3):
    dataset, (a, _, c) = three(tmp_path, footage)

    def fail_at(part):
        with s3.fault(f"PUT .*outcomes/part-0000{part}", DENIED), pytest.raises(UserError, match="cannot write"):
            export(dataset, OUT, "diffsynth")

    fail_at(1)
    assert f"{c}.mp4" in s3.objects("build/export/video/")
    take([dataset], Request(sources=("c",)))
    follow_takedowns(dataset, OUT)
    assert f"{c}.mp4" not in s3.objects("build/export/video/")
    export(dataset, OUT, "diffsynth")
    before, dropped = s3.objects(), decide(dataset, "drop", a)
    fail_at(0)
    undo(dataset, dropped)
    export(dataset, OUT, "diffsynth")
    assert s3.objects() == before


def test_old_blocks_cost_no_requests(tmp_path, s3):
    def requests(blocks):
        """Of the first run, of one with nothing new, and of one with another block."""
        videos, found = [video(f"{at}.mp4", (at * 8, at * 8 + 8), (at * 8 + 1,)) for at in range(blocks + 1)], []
        s3.empty()
        for number, some in enumerate((videos[:-1], None, videos)):
            if some:
                local = built(tmp_path / str(blocks), *some)
                decide(local, "drop", *ids(videos[0])[: not number])
                dataset = location(s3.put_folder(local, "build/dataset"))
                Catalogue(dataset).update([*READER_CATALOGUE_TABLES, CAPTIONS])
            s3.lines.clear()
            export(dataset, OUT, "diffsynth", 17, Pretending)
            found.append([line for line in s3.lines if "driver" not in line])  # leases are renewed by the clock
        return found

    (first, *later), (first_of_more, *later_of_more) = requests(2), requests(5)
    assert list(map(len, later)) == list(map(len, later_of_more))
    assert sum("list-type" in line for line in first) == sum("list-type" in line for line in first_of_more)
    assert len(first_of_more) - len(first) <= 3 * 13
    assert not [line for line in later[0] + later[1] if re.search("prefix=build(/|%2F)export(/|%2F)video", line)]


@pytest.mark.parametrize(("trainer", "nested"), [("musubi", True), ("diffusion-pipe", False)])
def test_only_a_new_large_export_has_subfolders(tmp_path, footage, monkeypatch, trainer, nested):
    dataset, clips = three(tmp_path, footage)
    export(dataset, begun := tmp_path / "begun", trainer)
    (begun / "outcomes/part-00001.parquet").unlink()
    monkeypatch.setattr("faceloom.exports.targets.target._FLAT_CLIPS", 3)
    for out, digits in ((begun, 0), (tmp_path / "new", 2 * nested)):
        export(dataset, out, trainer)
        assert set(out.rglob("*.mp4")) == {out / "videos" / clip[:digits] / f"{clip}.mp4" for clip in clips}
        assert [row.faults for row in check(out, TARGETS[trainer], 9)] == [()] * 3
