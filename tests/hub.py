"""A server on the loopback interface that stands in for the makers of models, and for the Hugging Face hub."""

import hashlib
import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Server(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.files: dict[str, bytes] = {}
        self.faults: dict[str, str] = {}
        """By the end of a path: ``cut``, ``damaged``, ``slow`` or ``silent``."""
        self.asked: list[str] = []
        self.commit = ""
        self.closing = threading.Event()

    def publish(self, hub_id: str, commit: str, files: dict[str, bytes], revision: str | None = None) -> None:
        """Offer a repository as the hub does, under ``commit`` and under the branch ``revision``, if there is one."""
        if revision:
            self.publish(hub_id, commit, files)
        self.commit, revision = commit, revision or commit
        tree = []
        for path, data in files.items():
            self.files[f"/{hub_id}/resolve/{revision}/{path}"] = data
            sha256 = hashlib.sha256(data).hexdigest()
            large = {"oid": sha256, "size": len(data), "pointerSize": 134} if path.endswith(".safetensors") else None
            blob_id = hashlib.sha1(b"blob %d\0%b" % (len(data), data)).hexdigest()  # noqa: S324 - as git does
            tree.append({"type": "file", "path": path, "size": len(data), "oid": blob_id, "lfs": large})
        self.files[f"/api/models/{hub_id}/revision/{revision}"] = json.dumps({"id": hub_id, "sha": commit}).encode()
        self.files[f"/api/models/{hub_id}/tree/{revision}"] = json.dumps(tree).encode()

    def downloads(self, name: str) -> int:
        return sum(path.endswith(name) for path in self.asked)


class _Handler(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        fault = next((fault for end, fault in self.server.faults.items() if path.endswith(end)), None)
        if fault == "silent":
            self.server.closing.wait()
            return
        if fault == "slow":
            self.server.closing.wait(0.2)
        data = self.server.files.get(path, b"")
        if not fault and (resumed := re.fullmatch(r"bytes=(\d+)-", self.headers.get("Range", ""))):
            self.send_response(206)
            self.send_header("Content-Range", f"bytes {resumed[1]}-{len(data) - 1}/{len(data)}")
            data = data[int(resumed[1]) :]
        else:
            self.send_response(200 if path in self.server.files else 404)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("ETag", hashlib.sha256(data).hexdigest())
        self.send_header("X-Repo-Commit", self.server.commit)
        self.end_headers()
        if self.command == "GET":
            self.server.asked.append(path)
            with suppress(ConnectionError):
                self.wfile.write({"cut": data[: len(data) // 2], "damaged": bytes(len(data))}.get(fault or "", data))

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving() -> Iterator[Server]:
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.closing.set()
            server.shutdown()
