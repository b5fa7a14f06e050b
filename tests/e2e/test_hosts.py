"""The commands on a cluster of separate hosts, which share one folder."""

import json
import math
import re
import shutil
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import yaml

from faceloom.video.config import SampleVideoConfig
from faceloom.video.sample_video import encode_sample
from tests.e2e.command import tree
from tests.e2e.hosts import ADDRESS, HOME, SHARED, Hosts, skip_without_namespaces
from tests.training.tiny_runs import CONFIG, MOTION, metrics, tensors
from tests.waiting import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

CLIPS = 4  # with fewer blocks, the driver would not deal them out to the nodes
SETTINGS = (
    *("flow.model=none", "face.encoder=patches", "overlays.find=false", "people.find=false"),
    *("copies.keep=all", "run.block_clips=1"),
    *(f"measures.{name}=false" for name in ("backlight", "company", "cover", "picture", "speaker")),
)
CHEAP = ("--config", "demo", *(f"--set={setting}" for setting in SETTINGS))
BUILD = ("build", SHARED / "footage", *CHEAP, "--measure", f"{Path(__file__).with_name('hosts_gate.py')}:Gate")
ON_CLUSTER = ("--address", ADDRESS)


@pytest.fixture
def hosts(tmp_path, man):
    """The head and w1, with different videos in the shared folder."""
    skip_without_namespaces()
    with Hosts(tmp_path) as hosts:
        (hosts.shared / "footage").mkdir()
        for number in range(CLIPS):
            video = encode_sample(man[number:], 30.0, None, SampleVideoConfig(preset="ultrafast"))
            (hosts.shared / f"footage/{number}.mp4").write_bytes(video)
        hosts.add_head()
        hosts.add_worker("w1")
        yield hosts


def find_clips(hosts, name):
    """The clips with which a host has reached the gate."""
    return {path.suffix for path in hosts.shared.glob(f"{name}.*")}


def test_two_workers_build_encode_and_train_and_a_cut_cable_changes_no_byte(hosts):
    talks, dataset = SHARED / "talks", hosts.shared / "talks/dataset"
    hosts.add_worker("w2")
    thread = ThreadPoolExecutor(1)
    build = thread.submit(hosts.faceloom, *BUILD, "--out", talks, *ON_CLUSTER)
    thread.shutdown(wait=False)  # if the test fails, the build ends with its host
    wait_for(lambda: build.done() or (find_clips(hosts, "w1") and find_clips(hosts, "w2")), 600)
    assert not build.done(), build.result()

    # w2 is in the middle of a clip. It goes on without a network, and can still write to the dataset.
    hosts.cut_off("w2")
    (held,) = find_clips(hosts, "w2") - find_clips(hosts, "w1")
    (hosts.shared / "open").touch()
    assert re.search(r"the work of a node was lost: .*redoing [1-9]", build.result()), build.result()
    assert held in find_clips(hosts, "w1")

    hosts.faceloom(*BUILD, "--out", SHARED / "alone", "--set", "run.face.workers=1")
    assert len(find_clips(hosts, "head")) == len(list(dataset.glob("shards/*.base.tar"))) == CLIPS
    assert tree(dataset) == tree(hosts.shared / "alone/dataset")

    hosts.add_worker("w3")
    assert f"{CLIPS} encoded, 0 failed" in hosts.faceloom("encode", talks, "--set", "run.workers=2", *ON_CLUSTER)
    hosts.faceloom("verify", talks)

    changes = {"stages": [MOTION | {"steps": 2}], "weight": {"variant": "landmarks"}}  # the samples have no flow
    (hosts.shared / "tiny.yaml").write_text(yaml.safe_dump({"train": CONFIG | changes}))
    job = ("--config", SHARED / "tiny.yaml", "--data", talks, "--out", SHARED / "run")
    hosts.faceloom("train", *job, "--ray", "--workers", "2", *ON_CLUSTER)
    run = hosts.shared / "run"
    assert {json.loads(beat.read_text())["host"] for beat in run.rglob("rank-*.json")} == {"w1", "w3"}
    assert [line["step"] for line in metrics(run) if math.isfinite(line.get("loss", math.nan))] == [1, 2]
    assert tensors(run, step=2), "the checkpoint can be read"


def test_a_build_survives_a_huge_video_a_late_mount_a_full_disk_and_the_loss_of_its_only_worker(hosts):
    shutil.copy(hosts.shared / "footage/0.mp4", hosts.shared / "footage/9.mp4")
    for video in hosts.shared.glob("footage/*"):
        padding = (30 if video.stem == "9" else 2) << 20
        video.write_bytes(video.read_bytes() + padding.to_bytes(4) + b"free" + bytes(padding - 8))
    with tarfile.open(hosts.shared / "footage.tar", "w") as archive:  # its members are copied to the scratch folder
        archive.add(hosts.shared / "footage", "footage")
    small_disk = "mkdir /mnt/scratch; mount -t tmpfs -o size=20m scratch /mnt/scratch"
    for name in ("head", "w1"):
        hosts.run(name, "sh", "-ec", small_disk)
    command = ("build", SHARED / "footage.tar", *BUILD[2:], "--set=storage.scratch=/mnt/scratch")
    command += ("--set=storage.source_mib=20",)  # The huge video would otherwise end the run.
    thread = ThreadPoolExecutor(1)
    build = thread.submit(hosts.faceloom, *command, "--out", SHARED / "talks", *ON_CLUSTER)
    thread.shutdown(wait=False)

    def reach(happens):
        wait_for(lambda: build.done() or happens(), 600)
        assert not build.done(), build.result()

    # The only worker goes in the middle of a clip. Its replacement joins before its shared folder is there.
    reach(lambda: find_clips(hosts, "w1"))
    hosts.switch_off("w1")
    hosts.add_worker("w2", f"{small_disk}; fallocate -l 18500K /mnt/scratch/other; mount -t tmpfs empty {SHARED}")
    reach(lambda: "a node is excluded from the run: w2 does not see" in hosts.read_output("head"))
    hosts.run("w2", "umount", SHARED)

    # Another program has left too little room for a clip. It then takes the rest, and at last gives all back.
    reach(lambda: any("a disk is full" in log.read_text() for log in hosts.shared.glob("talks/**/*.jsonl")))
    hosts.run("w2", "sh", "-c", "for _ in 1 2 3; do cat /dev/zero >> /mnt/scratch/other; sleep 1; done")
    reach(lambda: "a node is excluded from the run: w2 has only" in hosts.read_output("head"))
    hosts.run("w2", "rm", "/mnt/scratch/other")
    (hosts.shared / "open").touch()

    output = build.result()
    assert output.count("a node is excluded from the run") == 2, output
    assert output.count("the work of a node was lost") <= 1, output
    assert "Unhandled error" not in output
    rows = [
        row for file in hosts.shared.glob("talks/dataset/ledger/*.parquet") for row in pq.read_table(file).to_pylist()
    ]
    (failed,) = (row["message"] for row in rows if row["error"])
    assert re.search(r"/9\.mp4 is larger than storage\.source_mib", failed), failed

    hosts.faceloom(*command, "--out", SHARED / "alone", "--set", "run.face.workers=1")
    # Only the failed row's message differs, and with it the dataset's id in the hub's file.
    there, here = (
        {file: digest for file, digest in tree(hosts.shared / f"{name}/dataset/shards").items() if "part-" in file}
        for name in ("talks", "alone")
    )
    assert sum(row["outcome"] == "kept" for row in rows) == CLIPS
    assert there == here


def test_an_output_that_is_not_shared_is_refused_with_the_name_of_the_worker(hosts):
    (hosts.shared / "open").touch()
    output = hosts.faceloom(*BUILD, "--out", "talks", *ON_CLUSTER, exit_code=2)
    assert f"w1 does not see {HOME}/talks" in output
    assert not find_clips(hosts, "w1")
    assert "talks" not in hosts.run("w1", "ls")
