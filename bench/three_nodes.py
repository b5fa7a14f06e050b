"""Whether a build with an export survives kills on three nodes that share only an S3 server.

    python -m bench.three_nodes [--weed BINARY] [--footage DIR] [--for musubi] [--set A.B=C] [--folder DIR]

The real ``faceloom build --for`` runs twice, from footage on S3 to an output on S3. In the second run, SIGKILL hits a node
once a block is committed, and the driver once a clip is exported. A new driver, with an empty scratch folder, resumes on the
two nodes that are left. Exits 1 unless all files but telemetry and audit page have the bytes of the first run.

The server is moto or, with ``--weed``, SeaweedFS. It listens on loopback. Each node and driver has its own scratch folder,
and a working folder that must stay empty. They are still on one machine, with one installation and its models.
"""

import argparse
import hashlib
import json
import logging
import os
import secrets
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, chdir, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

if __name__ == "__main__":  # Ray reads these when it is imported
    os.environ.update(RAY_AUTH_MODE="token", RAY_AUTH_TOKEN=secrets.token_hex(32))

import boto3
from botocore.exceptions import BotoCoreError, ClientError
from ray.cluster_utils import Cluster

import faceloom
from bench.kills import _HEALTH, _TWO_MEN
from bench.reader import machine
from faceloom.weights.node_models import bring_to_node
from tests import STARTUP
from tests.clusters import add_node
from tests.e2e.command import BARE, SMALL_FACES
from tests.footage import write_clips
from tests.s3 import ACCESS_KEY, BUCKET, SECRET_KEY, s3_endpoint

_SETTINGS = (*SMALL_FACES, "video.piece_s=4", "run.block_clips=1", "run.face.workers=3", "copies.keep=all")
_STUCK_S = 3600.0
_LOOPBACK = "127.0.0.1"


@contextmanager
def seaweed(binary: Path, folder: Path) -> Iterator[str]:
    """Start SeaweedFS, and yield its URL. It needs some seconds more until it answers."""
    folder.mkdir()
    options = [f"-dir={folder}", f"-ip={_LOOPBACK}", f"-ip.bind={_LOOPBACK}", "-master.telemetry=false", "-s3"]
    options += ["-s3.port.iceberg=0", "-master.volumeSizeLimitMB=1024", "-volume.max=100"]
    options += [f"-{name}.localSocket={name}.sock" for name in ("filer", "s3")]
    ports = dict(zip(("master.port", "volume.port", "filer.port", "s3.port"), _free_ports(), strict=False))
    command = [str(binary.absolute()), "server", *options, *(f"-{name}={port}" for name, port in ports.items())]
    with _running(command, folder, folder.with_suffix(".log")):
        yield f"http://{_LOOPBACK}:{ports['s3.port']}"


def _free_ports() -> Iterator[int]:
    """Each part of SeaweedFS also takes the port that is 10 000 higher."""
    for port in range(21_000, 22_000):
        with suppress(OSError):
            for each in (port, port + 10_000):
                socket.create_server((_LOOPBACK, each)).close()
            yield port


@contextmanager
def _running(command: Sequence[str], folder: Path, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("wb") as stream, subprocess.Popen(command, cwd=folder, stdout=stream, stderr=stream) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def _own_folders(folder: Path) -> Iterator[None]:
    """Processes that start in the block work in ``folder/work``, and have their scratch in ``folder/tmp``."""
    for name in ("work", "tmp"):
        (folder / name).mkdir(parents=True)
    with chdir(folder / "work"), patch.dict(os.environ, TMPDIR=str(folder / "tmp")):
        yield


class Bucket:
    """The bucket on the server at ``url``, seen through boto3."""

    def __init__(self, url: str) -> None:
        self._client: Any = boto3.client("s3", endpoint_url=url)
        for _ in range(30):
            with suppress(BotoCoreError, ClientError):
                self._client.create_bucket(Bucket=BUCKET)
                return
            time.sleep(1)
        raise SystemExit("the S3 server did not start; keep its log with --folder")

    def put(self, path: Path, key: str) -> None:
        """Upload a file."""
        self._client.upload_file(str(path), BUCKET, key)

    def get(self, key: str) -> bytes:
        """Download one."""
        return bytes(self._client.get_object(Bucket=BUCKET, Key=key)["Body"].read())

    def names(self, prefix: str, ending: str = "") -> list[str]:
        """What follows ``prefix`` in the keys with this ``ending``."""
        pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix)
        keys = (each["Key"] for page in pages for each in page.get("Contents", ()))
        return [key.removeprefix(prefix) for key in keys if key.endswith(ending) and not key.endswith("/")]

    def tree(self, build: str) -> dict[str, str]:
        """The SHA-256 of each file of a build, without the files that have times."""
        names = (name for name in self.names(f"{build}/") if "telemetry" not in name and name != "audit.html")
        return {name: hashlib.sha256(self.get(f"{build}/{name}")).hexdigest() for name in names}


def choose_footage(given: Path | None, folder: Path) -> dict[str, Path]:
    """The files by their names in the bucket."""
    if given is not None:
        return {str(path.relative_to(given)): path for path in given.rglob("*") if path.is_file()}
    man = Path(write_clips(folder / "videos")["talking_man.mp4"].path)
    return {"a.mp4": man, "b.mp4": bring_to_node({_TWO_MEN: "bench.three_nodes"})[_TWO_MEN], "c.mp4": man}


def compare(bucket: Bucket, cluster: Cluster, folder: Path, options: Sequence[str]) -> list[str]:
    """Run both builds. Returns the faults."""

    @contextmanager
    def drive(name: str, out: str) -> Iterator[Callable[..., None]]:
        places = f"s3://{BUCKET}/videos", "--out", f"s3://{BUCKET}/{out}", "--address", cluster.address
        command, log = [sys.executable, "-P", "-m", "faceloom", "build", *places, *options], folder / f"{name}.log"

        def wait(until: Callable[[], object] | None = None) -> None:
            """By default, for the driver's end."""
            end = time.monotonic() + _STUCK_S
            while driver.poll() is None and time.monotonic() < end:
                if until is not None and until():
                    return
                time.sleep(0.25)
            if until is not None or driver.returncode != 0:
                raise SystemExit(f"the {name} driver is stuck, or has ended too soon:\n{log.read_text()[-2000:]}")

        with _own_folders(folder / name), _running(command, Path.cwd(), log) as driver:
            yield wait

    with drive("first", "undisturbed") as wait:
        wait()
    blocks, clips = (
        len(bucket.names(*each)) for each in (("undisturbed/dataset/ledger/",), ("undisturbed/export/", ".mp4"))
    )
    with drive("killed", "disturbed") as wait:
        wait(lambda: bucket.names("disturbed/dataset/ledger/"))
        cluster.remove_node(next(iter(cluster.worker_nodes)), allow_graceful=False)
        print(f"killed a node after {(done := len(bucket.names('disturbed/dataset/ledger/')))} of {blocks} blocks")
        wait(lambda: bucket.names("disturbed/export/", ".mp4"))
    print(f"killed the driver after {len(bucket.names('disturbed/export/', '.mp4'))} of {clips} exported videos")
    late = done == blocks or json.loads(bucket.get("disturbed/export/export.json"))["complete"]
    with drive("resuming", "disturbed") as wait:
        wait()
    wanted, found = bucket.tree("undisturbed"), bucket.tree("disturbed")
    print(f"compared {len(wanted)} files")
    faults = [f"{name} differs" for name in sorted({*wanted, *found}) if wanted.get(name) != found.get(name)]
    faults += [f"{path} was written locally" for path in folder.glob("*/work/*")]
    return faults + ["a kill came too late; give more --footage"] * late


def main() -> None:
    """Print what was killed when, and the faults."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--weed", type=Path, metavar="BINARY", help="SeaweedFS, in place of moto")
    parser.add_argument("--footage", type=Path, metavar="DIR", help="default: three short videos")
    parser.add_argument("--for", dest="trainer", default="musubi")
    parser.add_argument("--frames", default="49")
    parser.add_argument("--set", action="append", default=[], metavar="A.B=C", help="a setting of the build")
    parser.add_argument("--folder", type=Path, metavar="DIR", help="a new folder, to keep the logs in")
    args = parser.parse_args()
    options = ["--for", args.trainer, "--frames", args.frames, "--size", "256x256", *BARE]
    options += [word for setting in (*_SETTINGS, *args.set) for word in ("--set", setting)]
    logging.getLogger("ray").setLevel(logging.ERROR)
    for name in [name for name in os.environ if name.startswith(("AWS_", "FSSPEC_"))]:
        del os.environ[name]  # none may lead to a real account
    os.environ.update(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY, AWS_DEFAULT_REGION="us-east-1")
    os.environ.update(AWS_EC2_METADATA_DISABLED="true")
    os.environ.update(RAY_worker_niceness="0")  # on a busy machine, workers would get next to no time
    os.environ["PYTHONPATH"] = f"{Path(faceloom.__file__).parents[1]}{os.pathsep}{STARTUP}"
    with ExitStack() as stack:
        os.environ["RAY_TMPDIR"] = temporary = stack.enter_context(
            tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        )
        (folder := (args.folder or Path(temporary)).absolute()).mkdir(parents=True, exist_ok=True)
        url = (
            stack.enter_context(seaweed(args.weed, folder / "s3"))
            if args.weed
            else stack.enter_context(s3_endpoint()).url
        )
        os.environ["AWS_ENDPOINT_URL"] = url
        bucket, cluster = Bucket(url), Cluster()
        stack.callback(cluster.shutdown)
        for name, path in choose_footage(args.footage, folder).items():
            bucket.put(path, f"videos/{name}")
        for node in range(3):
            with _own_folders(folder / f"node-{node}"):
                add_node(cluster, 1, **({} if node else {"_system_config": _HEALTH}))
        faults = compare(bucket, cluster, folder, options)
    print(f"{machine()}; {'SeaweedFS' if args.weed else 'moto'}: {'; '.join(faults) or 'identical'}")
    sys.exit(bool(faults))


if __name__ == "__main__":
    main()
