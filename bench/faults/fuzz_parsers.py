"""Damages what Faceloom parses itself, archives and playlists, and reads it in this process. Part of :mod:`bench.fuzz`.

Each file must be read or refused with a message. A zip must give no wrong byte, and a playlist no file outside its folder.
"""

import gzip
import io
import random
import tarfile
import tempfile
import zipfile
from collections import Counter
from pathlib import Path
from unittest.mock import patch

from faceloom.storage.archives.entries import ArchiveError
from faceloom.storage.archives.index import read_index
from faceloom.storage.location import location
from faceloom.storage.transfers import read_bytes
from faceloom.video.playlists.discovery import CompositeSource, find_playlists
from faceloom.video.playlists.sources import measure_length_s

_MEMBERS = {"a.txt": b"talks", f"{'é' * 60}/b.mp4": bytes(range(50)) * 170, "c.json": b"{}" * 90, "empty": b""}
_MEDIA = (
    b'#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXT-X-KEY:METHOD=NONE\n#EXT-X-MAP:URI="a.ts",BYTERANGE="4@0"\n#EXTINF:2.0,\n'
    b"#EXT-X-BYTERANGE:4@4\na.ts\n#EXT-X-DISCONTINUITY\n#EXTINF:1.5,\na.ts\n#EXT-X-ENDLIST\n"
)
_MASTER = (
    b'#EXTM3U\n#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID="a",URI="whole.m3u8"\n'
    b'#EXT-X-STREAM-INF:BANDWIDTH=9,RESOLUTION=4x4,AUDIO="a"\nwhole.m3u8\n'
)
_TOKENS = (b"\xff" * 4, b"\xff" * 8, bytes(4), b"\x80", b"7" * 11, b"-1", b"../", b"%2e%2e/", b"\n", b'"', b"S", b"x")


def fuzz_parsers(count: int, seed: int) -> Counter[str]:
    """The outcomes of ``count`` files, by kind. Raises whatever broke a promise, with a note that names the file."""
    files = list(_make_files().items())
    outcomes: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as temporary, patch("tempfile.tempdir", temporary):  # for the indexes
        (folder := Path(temporary, "footage").resolve()).mkdir()
        (folder / "whole.m3u8").write_bytes(_MEDIA)
        for place in (folder, folder.parent):
            (place / "a.ts").write_bytes(bytes(8))
        for number in range(count):
            name, whole = files[number % len(files)]
            data = _damage(whole, random.Random(f"{seed} {number}"))
            (path := folder / f"{number}-{name}").write_bytes(gzip.compress(data) if name == "inner.tgz" else data)
            try:
                is_read = _read_playlist(path) if path.suffix == ".m3u8" else _read_archive(path)
            except Exception as error:
                error.add_note(f"file {path.name} of seed {seed}")
                raise
            outcomes[f"{path.suffix} {'read' if is_read else 'refused'}"] += 1
    return outcomes


def pack_zip(members: dict[str, bytes], method: int = zipfile.ZIP_STORED, *, zip64: bool = False) -> bytes:
    """A zip as the standard library writes it."""
    file = io.BytesIO()
    with patch("zipfile.ZIP64_LIMIT", 2 if zip64 else 1 << 30), zipfile.ZipFile(file, "w") as archive:
        for name, data in members.items():
            archive.writestr(zipfile.ZipInfo(name), data, method)
    return file.getvalue()


def pack_tar(members: dict[str, bytes], form: int = tarfile.PAX_FORMAT) -> bytes:
    """A tar as the standard library writes it, with the least padding."""
    blocks = []
    for name, data in members.items():
        info = tarfile.TarInfo(name)
        info.size = len(data)
        blocks += [info.tobuf(form, "utf-8"), data, bytes(-len(data) % tarfile.BLOCKSIZE)]
    return b"".join(blocks) + bytes(2 * tarfile.BLOCKSIZE)


def _make_files() -> dict[str, bytes]:
    methods = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA)
    return {f"{method}.zip": pack_zip(_MEMBERS, method) for method in methods} | {
        "64.zip": pack_zip(_MEMBERS, zipfile.ZIP_DEFLATED, zip64=True),
        "pax.tar": pack_tar(_MEMBERS),
        "gnu.tar": pack_tar(_MEMBERS, tarfile.GNU_FORMAT),
        "inner.tgz": pack_tar(_MEMBERS),
        "outer.tgz": gzip.compress(pack_tar(_MEMBERS), mtime=0),
        "media.m3u8": _MEDIA,
        "master.m3u8": _MASTER,
    }


def _damage(whole: bytes, draw: random.Random) -> bytes:
    data = bytearray(whole)
    headers = [at for at in range(0, len(data), tarfile.BLOCKSIZE) if data.startswith(b"ustar", at + 257)]
    for _ in range(draw.randint(1, 4)):
        at, token = draw.randrange(len(data)), draw.choice([draw.choice(_TOKENS), draw.randbytes(1)])
        if headers and draw.random() < 0.7:
            at = draw.choice(headers) + draw.choice([0, 124, 130, 156, 482, 512])  # name, size, kind, holes, pax record
        data[at : at + len(token) * (draw.random() < 0.85)] = token
    for at in headers:  # with a wrong checksum, a header would not be looked at
        data[at + 148 : at + 156] = b"%06o\0 " % (sum(data[at : at + 148] + data[at + 156 : at + 512]) + 256)
    return bytes(data[: draw.randrange(len(data))] if draw.random() < 0.1 else data)


def _read_archive(path: Path) -> bool:
    index = read_index(str(path))
    is_read = index.problem is None
    for member in index.list_members():
        try:
            index.require(member.name)
            read_bytes(where := location(f"{path}!/{member.name}"), 2, 9)
            data = read_bytes(where)
        except ArchiveError:
            is_read = False
            continue
        assert len(data) == member.size
        assert path.suffix != ".zip" or data in _MEMBERS.values()
    return is_read


def _read_playlist(path: Path) -> bool:
    for found in find_playlists(path.parent, [path.name]):
        if isinstance(found, CompositeSource):
            assert all((path.parent / key).resolve().is_relative_to(path.parent) for key in found.files)
    return measure_length_s(str(path)) is not None
