"""Checks an installed Faceloom on any system, without pytest, models or Ray: ``python tests/systems/check.py``."""

import contextlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
from torch.utils.data import DataLoader

import faceloom
from faceloom import cli
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host import processes as _processes
from faceloom.shards.cache import ShardCache, shared_cache
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.video import decode_video

WINDOWS = os.environ.get("SIMULATED_SYSTEM", sys.platform) == "win32"
VIDEO, POINTS = FIELDS = ["video.mp4", "landmarks.u16.npy"]


def run(*arguments):
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(out):
        try:
            cli.main(arguments)
        except SystemExit as end:
            return end.code, re.sub(r"\x1b\[[\d;]*m", "", out.getvalue())  # on GitHub, Typer colours it


def check_commands(command, *words):
    code, said = run(*words, "--help")
    assert (code, " ".join(["faceloom", *words]) in said) == (0, True), said
    if hasattr(command, "commands"):
        for name, inner in command.commands.items():
            check_commands(inner, *words, name)
    elif WINDOWS:
        code, said = run(*words, "something")
        assert (code, said.count("\n"), "WSL" in said) == (2, 1, True), said


def check_reading(build):
    """Every reader gives what ``tarfile`` finds."""
    stored = {}
    for path in build.glob("dataset/shards/*.base.tar"):
        with tarfile.open(path) as tar:
            stored |= {tuple(member.name.split(".", 1)): tar.extractfile(member).read() for member in tar}

    def compare(key, video, points):
        assert video == stored[key, VIDEO]
        assert np.array_equal(points, np.load(io.BytesIO(stored[key, POINTS])))

    dataset = faceloom.open(build)
    keys = dataset.samples(scope="stored")["clip_id"].to_pylist()
    assert {*keys} == {key for key, _ in stored}
    assert len(dataset.samples(where=f"clip_id = '{keys[0]}'", scope="stored")) == 1
    assert len(dataset.sql("select clip_id from ledger where outcome = 'kept'")) == len(keys)
    answers = json.loads((build.parent / "answers.json").read_bytes())
    assert dataset.samples()["source_key"].to_pylist() == answers["training"]

    frames = decode_video(dataset.sample(0)[VIDEO])
    assert len(frames) == len(dataset.sample(0)[POINTS])
    assert np.asarray(frames).std() > 20

    stream = list(DataLoader(dataset.webdataset(FIELDS, scope="stored").decode(), None, num_workers=1, collate_fn=dict))
    assert [sample["__key__"] for sample in stream] == keys
    for sample in stream:
        compare(sample["__key__"], sample[VIDEO], sample[POINTS])

    with dataset.loader([*FIELDS, "meta.json"], len(keys), scope="stored") as loader:
        batch = next(iter(loader))
        for meta, video, points in zip(batch["meta.json"], batch[VIDEO], batch[POINTS], strict=True):
            compare(meta["clip_id"], video, points.numpy())

    numbered = ShardedDataset(build, [*FIELDS, "meta.json"])
    with ThreadPoolExecutor(8) as threads:
        for sample in threads.map(numbered.__getitem__, [*range(len(numbered))] * 100):
            compare(sample["meta.json"]["clip_id"], sample[VIDEO], sample[POINTS].numpy())


def check_refusals(folder):
    for call in (shared_cache, lambda: ShardCache(folder, 1), lambda: faceloom.build(folder, folder / "new")):
        try:
            said = call()
        except UserError as error:
            said = str(error)
        assert "WSL" in said


def check_processes():
    assert machine.cores() >= 1
    assert len(_processes.identify_machine()) >= 36
    before = _processes.measure_private_bytes()
    held = os.urandom(64 << 20)
    assert 0.5 < (_processes.measure_private_bytes() - before) / len(held) < 1.5
    assert len(held) < _processes.measure_peak_bytes() < machine.memory_bytes()

    program = f"from faceloom.host.processes import identify_start; print(identify_start({os.getpid()}))"
    assert int(subprocess.check_output([sys.executable, "-c", program])) == _processes.identify_start(os.getpid())
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert _processes.identify_start(child.pid) not in (None, _processes.identify_start(os.getpid()))
        child.kill()
        deadline = _processes.read_uptime_s() + 60
        while _processes.identify_start(child.pid) is not None:
            assert _processes.read_uptime_s() < deadline, "a zombie counts as alive"
            time.sleep(0.01)
    assert _processes.identify_start(child.pid) is None


def check_writing(build):
    import resource

    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > 256
    cached = ShardedDataset(build, FIELDS, cache=ShardCache(build.parent / "cache", 1 << 30))
    assert cached[0][VIDEO] == ShardedDataset(build, FIELDS)[0][VIDEO]
    for command in ("verify", "copies"):  # the second takes a lease
        code, said = run(command, str(build))
        assert code == 0, said


def main(folder):
    with tarfile.open(Path(__file__).parents[1] / "stored_data/c807b59b.tar.xz") as archive:
        archive.extractall(folder, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))  # noqa: S202
    build = folder / "reviewed"
    for shown, _, _ in os.walk(build):
        Path(shown, "Thumbs.db" if WINDOWS else ".DS_Store").write_text("left by a file manager")
    if WINDOWS:
        check_refusals(folder)
    else:
        check_processes()
    check_commands(cli._build_command())
    check_reading(build)
    if not WINDOWS:
        check_writing(build)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        main(Path(temporary, "données 顔"))
