"""``faceloom export-clips`` on a dataset that was curated from real footage."""

import json
import shutil
from pathlib import Path

from tests.e2e.command import faceloom, started, tree, wait_until


def test_an_interrupted_export_ends_with_the_same_bytes(undisturbed: Path, tmp_path: Path) -> None:
    out = tmp_path / "export"
    dataset = shutil.copytree(undisturbed, tmp_path / "dataset")
    command = ("export-clips", dataset, "--for", "diffsynth", "--frames", "33", "--out", out)
    told = faceloom(*command).stdout
    assert "2 clips of 33 frames at 16 fps, 0 excluded, 0 failed" in told
    assert f"--dataset_metadata_path {out}/metadata.json" in told
    rows = json.loads((out / "metadata.json").read_bytes())
    assert len({row["video"] for row in rows}) == 2

    whole = tree(out)
    (out / rows[1]["video"]).write_bytes(b"cut short")  # as if the run had died before it committed this block
    (out / "outcomes/part-00001.parquet").unlink()
    faceloom(*command)
    assert tree(out) == whole


def test_an_export_with_new_crops_and_skeletons_that_is_killed_ends_with_the_same_bytes(undisturbed, tmp_path):
    command = (
        "export-clips",
        shutil.copytree(undisturbed, tmp_path / "dataset"),
        "--for",
        "folder",
        "--size",
        "192x128,128x128",
        "--frames",
        "48",
        "--out",
    )
    faceloom(*command, tmp_path / "whole")
    with started(*command, tmp_path / "out") as driver:
        wait_until(lambda: any((tmp_path / "out/clips").glob("*.mp4")), driver)
    assert not json.loads((tmp_path / "out/export.json").read_text())["complete"]
    faceloom(*command, tmp_path / "out")
    assert tree(tmp_path / "out") == tree(tmp_path / "whole")
    assert len(list((tmp_path / "out/clips").glob("*.npy"))) == 2
