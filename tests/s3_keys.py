"""An S3 server that only lists made-up keys. Unlike moto's, its pages do not get slower with their number."""

import hashlib
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote, urlsplit


def list_page(keys: Sequence[str], asked: dict[str, str]) -> bytes:
    """The answer of ListObjectsV2 for a bucket with these sorted ``keys``."""
    prefix, items = asked.get("prefix", ""), []
    at = max(bisect_left(keys, prefix), bisect_right(keys, asked.get("start-after", "")))
    at, end = int(asked.get("continuation-token", at)), bisect_left(keys, f"{prefix}\U0010ffff")
    while at < end and len(items) < int(asked.get("max-keys", 1000)):
        if asked.get("delimiter") and (slash := keys[at].find("/", len(prefix))) >= 0:
            items.append(f"<CommonPrefixes><Prefix>{quote(keys[at][:slash])}/</Prefix></CommonPrefixes>")
            at = bisect_left(keys, f"{keys[at][:slash]}0")
            continue
        items.append(
            f"<Contents><Key>{quote(keys[at])}</Key><LastModified>2020-01-02T03:04:05.000Z</LastModified>"
            f'<ETag>"{hashlib.sha256(keys[at].encode()).hexdigest()[:32]}"</ETag><Size>{len(keys[at])}</Size>'
            "<StorageClass>STANDARD</StorageClass></Contents>"
        )
        at += 1
    more = f"<NextContinuationToken>{at}</NextContinuationToken>" * (at < end)
    return (
        f"<ListBucketResult><EncodingType>url</EncodingType><IsTruncated>{str(at < end).lower()}</IsTruncated>{more}"
        f"<KeyCount>{len(items)}</KeyCount>{''.join(items)}</ListBucketResult>"
    ).encode()


def make_server(keys: Sequence[str]) -> ThreadingHTTPServer:
    """On a free port of the loopback interface. Whatever ends in ``.mp4`` exists."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.answer(200, list_page(keys, dict(parse_qsl(urlsplit(self.path).query))))

        def do_HEAD(self) -> None:
            self.answer(200 if self.path.endswith(".mp4") else 404, b"")

        def answer(self, status: int, body: bytes) -> None:
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    return ThreadingHTTPServer(("127.0.0.1", 0), Handler)
