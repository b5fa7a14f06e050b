"""Whether a build with an export survives trouble on three nodes that share only an S3 server.

    python -m bench.three_nodes [--case NAME] [--outage-s 300] [--weed BINARY] [--footage DIR] [--folder DIR]

The real ``faceloom build --for`` runs from footage on S3 to an output on S3: once undisturbed, and once for each case.
Exits 1 unless all files but telemetry and audit page have the bytes of the first run.

- ``unattended``: once a block is committed, SIGKILL hits a node, which never returns. After the next block, the server is
  away for ``--outage-s``. The credentials expire after a further block and again in the export, and each time their file is
  renewed 30 s later. One driver does it all.
- ``second-driver``: after a block, the driver and its nodes are cut off. A driver with its own Ray, which takes itself to be
  on another machine, takes over and finishes. Then the first reaches the server again. It must stop without a write.
- ``killed``: SIGKILL hits a node after a block, and the driver once a clip is exported. A new driver resumes.

The server is moto or, with ``--weed``, SeaweedFS. It listens on loopback, behind a proxy that makes the trouble.
Each node and driver has its own scratch folder, and a working folder that must stay empty.
They are still on one machine, with one installation and its models.
"""

import argparse
import hashlib
import http.client
import json
import logging
import os
import secrets
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, chdir, closing, contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

if __name__ == "__main__":  # Ray reads these when it is imported
    os.environ.update(RAY_AUTH_MODE="token", RAY_AUTH_TOKEN=secrets.token_hex(32))

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError
from ray.cluster_utils import Cluster

import faceloom
from bench.faults.kills import _HEALTH, _TWO_MEN
from bench.scaling.reader import machine
from faceloom.weights.node_models import bring_to_node
from tests import STARTUP
from tests.clusters import add_node
from tests.e2e.command import BARE, SMALL_FACES
from tests.footage import write_clips
from tests.s3 import ACCESS_KEY, BUCKET, SECRET_KEY, s3_endpoint, write_credentials

_SETTINGS = (*SMALL_FACES, "video.piece_s=4", "run.block_clips=1", "run.face.workers=3", "copies.keep=all")
_STUCK_S = 3600.0
_LOOPBACK = "127.0.0.1"
_KEYS = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
_TOO_LATE = "a kill came too late; give more --footage"
_EXPIRED_S = 30.0
_ELSEWHERE = (
    "from faceloom.host import processes; processes.identify_machine = lambda: 'elsewhere'; "
    "from faceloom.cli import main; main()"
)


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


class Proxy(ThreadingHTTPServer):
    """Passes requests on to the server at ``behind``, if they have its present ``key`` and it is not ``away``."""

    request_queue_size = 128

    def __init__(self, behind: str, credentials: Path) -> None:
        super().__init__((_LOOPBACK, 0), _Forwarder)
        self.behind, self._credentials, self.away = behind, credentials, False
        self.writes: list[str] = []
        self.refused = 0
        self.expire()
        self.renew()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def expire(self) -> None:
        """End the session of all clients."""
        self.key = secrets.token_hex(10).upper()

    def renew(self) -> None:
        """Put the key of the new session into their file."""
        write_credentials(self._credentials, self.key)


class _Forwarder(BaseHTTPRequestHandler):
    server: Proxy
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        with suppress(ConnectionError):  # a client was killed
            super().handle()

    def _forward(self) -> None:
        body = self.rfile.read(size := int(self.headers.get("Content-Length", 0)))
        if self.server.away or len(body) < size:
            self.server.refused += 1
            self.close_connection = True
        elif f"Credential={self.server.key}/" not in self.headers.get("Authorization", ""):
            self.server.refused += 1
            told = b"<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>"
            self._answer(400, {}, b"" if self.command == "HEAD" else told)
        else:
            if self.command not in ("GET", "HEAD"):
                self.server.writes.append(f"{self.command} {self.path}")
            with closing(http.client.HTTPConnection(self.server.behind.removeprefix("http://"))) as connection:
                connection.request(self.command, self.path, body, self._sign(body))
                answer = connection.getresponse()
                self._answer(answer.status, dict(answer.getheaders()), answer.read())

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _forward  # noqa: N815

    def _sign(self, body: bytes) -> dict[str, str]:
        """The server knows only one key."""
        headers = {name: value for name, value in self.headers.items() if name.lower() not in ("expect", "host")}
        request = AWSRequest(self.command, self.server.behind + self.path, headers, body)
        S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3", "us-east-1").add_auth(request)
        return dict(request.headers)

    def _answer(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.send_response_only(status)
        for name, value in ({"content-length": str(len(body))} | {k.lower(): v for k, v in headers.items()}).items():
            if name != "transfer-encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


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


@dataclass
class Builds:
    """The cases. Each builds into the folder ``out`` of the bucket, and returns its faults."""

    bucket: Bucket
    proxy: Proxy
    cluster: Cluster
    folder: Path
    options: Sequence[str]
    outage_s: float

    def build(self, out: str) -> dict[str, str]:
        """Run a driver to its end, and return the hashes."""
        with self._drive(out, out) as wait:
            wait()
        return self.bucket.tree(out)

    def leave_alone(self, out: str) -> list[str]:
        """The case ``unattended``."""
        with self._drive(out, out) as wait:
            self._kill_node(out, wait)
            self._pass_block(out, wait)
            self.proxy.away = True
            self._hold(out, "the server was away", self.outage_s, wait)
            self.proxy.away = False
            self._pass_block(out, wait)
            for until in (lambda: True, lambda: self.bucket.names(f"{out}/export/", ".mp4")):
                wait(until)
                self.proxy.expire()
                self._hold(out, "the credentials were expired", _EXPIRED_S, wait)
                self.proxy.renew()
            wait()
        said = self._read_log(out)
        return [
            f"the driver never said {words!r}"
            for words in ("waiting for the storage", "renew the credentials")
            if words not in said
        ]

    def take_over(self, out: str) -> list[str]:
        """The case ``second-driver``."""
        direct = {"AWS_ENDPOINT_URL": self.proxy.behind, **_KEYS}
        with self._drive(out, out) as wait:
            self._pass_block(out, wait)
            self.proxy.away = True
            print(f"cut a driver off {self._describe(out)}")
            with patch.dict(os.environ, direct), self._drive("elsewhere", out, elsewhere=True) as wait_for_second:
                wait_for_second()
            wait(lambda: True)
            self.proxy.writes.clear()
            self.proxy.away = False
            wait(code=2)
        faults = [f"the first driver sent {line}" for line in self.proxy.writes]
        return faults + ["the first driver did not say why it stopped"] * ("taken over" not in self._read_log(out))

    def kill(self, out: str) -> list[str]:
        """The case ``killed``."""
        with self._drive("doomed", out) as wait:
            self._kill_node(out, wait)
            wait(lambda: self.bucket.names(f"{out}/export/", ".mp4"))
        print(f"killed the driver {self._describe(out)}")
        is_late = json.loads(self.bucket.get(f"{out}/export/export.json"))["complete"]
        self.build(out)
        return [_TOO_LATE] if is_late else []

    @contextmanager
    def _drive(self, name: str, out: str, *, elsewhere: bool = False) -> Iterator[Callable[..., None]]:
        program = ("-c", _ELSEWHERE) if elsewhere else ("-m", "faceloom")
        places = f"s3://{BUCKET}/videos", "--out", f"s3://{BUCKET}/{out}"
        where = ("--set", "run.face.workers=1") if elsewhere else ("--address", self.cluster.address)
        command = [sys.executable, "-P", *program, "build", *places, *self.options, *where]

        def wait(until: Callable[[], object] | None = None, code: int = 0) -> None:
            """By default, for the driver's end."""
            end = time.monotonic() + _STUCK_S
            while driver.poll() is None and time.monotonic() < end:
                if until is not None and until():
                    return
                time.sleep(0.25)
            if until is not None or driver.returncode != code:
                raise SystemExit(f"the driver {name} is stuck, or has ended too soon:\n{self._read_log(name)[-2000:]}")

        with _own_folders(self.folder / name), _running(command, Path.cwd(), self.folder / f"{name}.log") as driver:
            yield wait

    def add_nodes(self) -> None:
        """Make them three."""
        while len(self.cluster.list_all_nodes()) < 3:
            with _own_folders(self.folder / f"node-{secrets.token_hex(4)}"):
                add_node(self.cluster, 1, **({} if self.cluster.head_node else {"_system_config": _HEALTH}))

    def _kill_node(self, out: str, wait: Callable[..., None]) -> None:
        self._pass_block(out, wait)
        self.cluster.remove_node(next(iter(self.cluster.worker_nodes)), allow_graceful=False)
        print(f"killed a node {self._describe(out)}")
        if self._count(out)[0] == self._count("undisturbed")[0]:
            raise SystemExit(_TOO_LATE)

    def _pass_block(self, out: str, wait: Callable[..., None]) -> None:
        wanted = min(self._count(out)[0] + 1, self._count("undisturbed")[0])
        wait(lambda: len(self.bucket.names(f"{out}/dataset/ledger/")) >= wanted)

    def _hold(self, out: str, what: str, seconds: float, wait: Callable[..., None]) -> None:
        end, self.proxy.refused = time.monotonic() + seconds, 0
        wait(lambda: time.monotonic() > end)
        print(f"{what} for {seconds:g} s {self._describe(out)}; {self.proxy.refused} requests failed")

    def _count(self, out: str) -> tuple[int, int]:
        return len(self.bucket.names(f"{out}/dataset/ledger/")), len(self.bucket.names(f"{out}/export/", ".mp4"))

    def _describe(self, out: str) -> str:
        done, whole = self._count(out), self._count("undisturbed")
        return f"after {done[0]} of {whole[0]} blocks and {done[1]} of {whole[1]} exported videos"

    def _read_log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text()


_CASES = {"unattended": Builds.leave_alone, "second-driver": Builds.take_over, "killed": Builds.kill}


def compare(builds: Builds, cases: Sequence[str]) -> list[str]:
    """Run the undisturbed build and the ``cases``. Returns the faults."""
    builds.add_nodes()
    wanted, faults = builds.build("undisturbed"), list[str]()
    for case in cases:
        builds.add_nodes()
        met, found = _CASES[case](builds, case), builds.bucket.tree(case)
        met += [f"{name} differs" for name in sorted({*wanted, *found}) if wanted.get(name) != found.get(name)]
        print(f"{case}: compared {len(wanted)} files; {'; '.join(met) or 'identical'}")
        faults += met
    return faults + [f"{path} was written locally" for path in builds.folder.glob("*/work/*")]


def main() -> None:
    """Print what happened when, and the faults."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--case", action="append", choices=list(_CASES), help="default: all")
    parser.add_argument("--outage-s", type=float, default=300.0, help="how long the server is away")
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
    os.environ.update(_KEYS, AWS_CONFIG_FILE=os.devnull, AWS_DEFAULT_REGION="us-east-1")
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
        bucket, cluster = Bucket(url), Cluster()
        stack.callback(cluster.shutdown)
        for name, path in choose_footage(args.footage, folder).items():
            bucket.put(path, f"videos/{name}")
        proxy = stack.enter_context(Proxy(url, credentials := folder / "credentials"))
        stack.callback(proxy.shutdown)
        for name in _KEYS:
            del os.environ[name]
        os.environ["AWS_ENDPOINT_URL"] = f"http://{_LOOPBACK}:{proxy.server_port}"
        os.environ["AWS_SHARED_CREDENTIALS_FILE"] = str(credentials)
        faults = compare(Builds(bucket, proxy, cluster, folder, options, args.outage_s), args.case or list(_CASES))
    print(f"{machine()}; {'SeaweedFS' if args.weed else 'moto'}: {'; '.join(faults) or 'identical'}")
    sys.exit(bool(faults))


if __name__ == "__main__":
    main()
