"""A user's layer on larger datasets: remote storage, a kill, failures everywhere, and separate hosts."""

import re
from collections import Counter

import pytest

import faceloom as package
from bench.scaling.own_layers import write_blank_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.verify import verify
from tests.e2e.command import faceloom, kill_at
from tests.e2e.hosts import ADDRESS, HOME, SHARED, Hosts, skip_without_namespaces

pytestmark = pytest.mark.e2e

HEADER = """import pathlib, socket, time
import faceloom

class Mine(faceloom.Layer):
    arrays = {"x": ("uint8", (2,), "two numbers")}

    def __call__(self, window):
"""
ONE_WORKER = "--set=run.face.workers=1"


def write_layer_file(path, *lines):
    path.write_text(HEADER + "".join(f"        {line}\n" for line in lines))
    return path


def test_a_layer_that_fails_on_its_first_twenty_samples_stops_the_run(tmp_path):
    root = write_blank_dataset(tmp_path / "dataset", 1, 40)
    file = write_layer_file(tmp_path / "mine.py", "return 1 / 0")
    error = " ".join(faceloom("add", root, file, ONE_WORKER, exit_code=2).stderr.split())
    assert (
        "first 20 samples, most recently with ZeroDivisionError: division by zero (mine.py, line 8: return 1 / 0)"
        in error
    )


@pytest.mark.slow
def test_old_blocks_add_no_request_when_a_remote_layer_is_extended_or_complete(s3, tmp_path):
    file = write_layer_file(tmp_path / "mine.py", "return {'x': [1, 2]}")
    counts = []
    for num_blocks in (2, 8):
        root = write_blank_dataset(tmp_path / f"set{num_blocks}", num_blocks, 1)
        faceloom("add", root, file, ONE_WORKER)
        write_blank_dataset(root, num_blocks + 1, 1, (DatasetRecord.load(root).checksum,))
        url = s3.put_folder(root, root.name)
        s3.lines.clear()
        assert "samples to compute: 1 of" in faceloom("add", url, file, ONE_WORKER).stdout
        assert "nothing to do" in faceloom("add", url, file).stdout

        # Leases are renewed by the clock, so their requests vary.
        counts.append(Counter(line.split()[0] for line in s3.lines if not re.search(r"driver\.|\.unfinished", line)))
        assert len(package.open(url).torch(["mine.x"])) == num_blocks + 1
    assert counts[0] == counts[1]


@pytest.mark.slow
def test_a_killed_run_resumes_without_computing_a_committed_block_again(tmp_path):
    root = write_blank_dataset(tmp_path / "dataset", 4, 2)
    command = ("add", root, write_layer_file(tmp_path / "mine.py", "time.sleep(1)", "return {'x': [1, 2]}"), ONE_WORKER)
    committed = kill_at([None], command, root, "layers/own-mine/part-*.parquet")
    assert f"samples to compute: {8 - 2 * len(committed)} of 8" in faceloom(*command).stdout
    assert {path: path.stat().st_mtime_ns for path in committed} == committed
    assert verify(root) == []


@pytest.mark.slow
def test_hosts_that_lack_the_users_file_compute_the_layer_and_show_its_failing_line(tmp_path):
    skip_without_namespaces()
    with Hosts(tmp_path) as hosts:
        root = write_blank_dataset(hosts.shared / "dataset", 8, 2)
        hosts.add_head()
        for name in ("w1", "w2"):
            hosts.add_worker(name)

        # Each host fails on its first sample, and then waits for the other, so that neither can do all the work.
        write_layer_file(
            hosts.folder / "head" / HOME.relative_to("/") / "mine.py",
            f"mark = pathlib.Path('{SHARED}/began.' + socket.gethostname())",
            "if not mark.exists():",
            "    mark.touch()",
            "    raise ValueError('first')",
            "while len(list(mark.parent.glob('began.*'))) < 2:",
            "    time.sleep(0.1)",
            "return {'x': [int(mark.name[-1]), pathlib.Path(__file__).exists()]}",
        )
        output = hosts.faceloom("add", SHARED / "dataset", "mine.py:Mine", "--address", ADDRESS)
    assert "stored for 14 of 16 samples" in output
    assert "ValueError: first (mine.py, line 11: raise ValueError('first'))" in output
    assert {tuple(sample["mine.x"].tolist()) for sample in package.open(root).torch(["mine.x"])} == {(1, 0), (2, 0)}
    assert verify(root) == []
