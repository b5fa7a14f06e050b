"""Archives as folders. The standard library and the system's tar write them."""

import gzip
import io
import itertools
import lzma
import os
import random
import re
import struct
import subprocess
import sys
import tarfile
import tracemalloc
import zipfile
import zlib
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from bench.faults.fuzz_parsers import fuzz_parsers, pack_tar, pack_zip
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.planning.lengths import LengthReader
from faceloom.storage.archives import byte_ranges, gzips, index, zips
from faceloom.storage.archives.entries import ArchiveError
from faceloom.storage.archives.member_reader import read_chunks
from faceloom.storage.archives.names import is_archive, is_later_part
from faceloom.storage.location import location
from faceloom.storage.storage_errors import TooLarge
from faceloom.storage.transfers import StorageConfig, attempts, download, read_bytes, walk_remote_files
from faceloom.storage.urls import is_remote
from faceloom.video.files.remote_length import read_remote_duration_s
from tests.s3 import BUCKET, PREFIX, Endpoint
from tests.videos import add_video


def noise(size: int, seed: int = 0) -> bytes:
    """It shrinks a little, so deflate's blocks end within bytes."""
    return np.random.default_rng(seed).integers(0, 128, size, np.uint8).tobytes()


FILES = {"a.mp4": noise(300_000), "a.txt": b"talks", f"{'é' * 70}/b #1?.mp4": noise(150_001, 1), "empty": b""}


def pack_streams(files: dict[str, bytes]) -> bytes:
    tar = pack_tar(files)
    return b"".join(gzip.compress(tar[at : at + 65_000]) for at in range(0, len(tar), 65_000))


def pack_descriptors(files: dict[str, bytes]) -> bytes:
    class Pipe(io.BytesIO):
        def seek(self, *_: Any) -> int:
            raise OSError

    with zipfile.ZipFile(pipe := Pipe(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.comment = b"comment" * 100
        archive.mkdir("folder")
        for name, data in files.items():
            archive.writestr(name.replace("/", "\\"), data)
    return pipe.getvalue()


PACKERS: dict[str, Callable[[dict[str, bytes]], bytes]] = {
    "stored.zip": pack_zip,
    "deflated.zip": lambda files: pack_zip(files, zipfile.ZIP_DEFLATED),
    "bzip2.zip": lambda files: pack_zip(files, zipfile.ZIP_BZIP2),
    "lzma.zip": lambda files: pack_zip(files, zipfile.ZIP_LZMA),
    "zstd.zip": lambda files: pack_zip(files, zipfile.ZIP_ZSTANDARD),
    "64.ZIP": lambda files: pack_zip(files, zip64=True),
    "piped.zip": lambda files: overwrite(pack_zip(files), -6, b"\xff" * 4),  # as `zip -fz -` ends it
    "descriptors.zip": pack_descriptors,
    "pax.tar": pack_tar,
    "gnu.tar": lambda files: pack_tar(files, tarfile.GNU_FORMAT),
    "ustar.tar": lambda files: pack_tar(files, tarfile.USTAR_FORMAT),
    "repeated.tar": lambda files: pack_tar(dict.fromkeys(files, b"old")) + pack_tar(files),
    "one.tgz": lambda files: gzip.compress(pack_tar(files), 1),
    "streams.tar.gz": pack_streams,
}


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


def unpack(archive: str) -> dict[str, bytes]:
    found = walk_remote_files(location(f"{archive}!"))
    return {key.partition("!/")[2]: read_bytes(location(key)) for key, entry in found if not entry["problem"]}


def overwrite(data: bytes, at: int, new: bytes) -> bytes:
    return data[:at] + new + data[at + len(new) :]


def edit_record(at: int, new: bytes, data: bytes = pack_zip({"b": b"b" * 50, "a.mp4": b"a" * 50})) -> bytes:
    return overwrite(data, data.rindex(b"PK\1\2") + at, new)


@pytest.mark.parametrize("name", PACKERS)
def test_an_archive_reads_like_its_folder(name: str) -> None:
    Path(name).write_bytes(PACKERS[name](FILES))
    assert unpack(name) == FILES
    for member, data in FILES.items():
        path = location(text := f"{name}!/{member}")
        assert (str(path), is_remote(path), path.stat().st_size) == (text, True, len(data))
        assert path in path.parent.iterdir()
        assert not path.with_suffix(".wav").exists()
        assert read_bytes(path, 3, 200_000) == data[3:200_000]
        download(path, Path("copy"))
        assert Path("copy").read_bytes() == data
        with path.open("rb") as file:
            for at in (140_000, 0, 299_990):
                file.seek(at)
                assert file.read(20) == data[at : at + 20]


@pytest.mark.parametrize(
    ("kind", "names"),
    [
        ("deflated.zip", ["X_part7_partaa", "X_part7_partab", "X_part7_partac"]),
        ("64.ZIP", ["x.zip.001", "x.zip.002", "x.zip.003"]),
        ("one.tgz", ["x.tar.gz.aa", "x.tar.gz.ab", "x.tar.gz.ac"]),
        ("pax.tar", ["x.tar.aaaa", "x.tar.aaab", "x.tar.aaac"]),
        ("pax.tar", ["x.tar.part-00", "x.tar.part-01", "x.tar.part-02"]),
    ],
)
def test_parts_are_one_archive_and_a_missing_one_is_named(kind: str, names: list[str]) -> None:
    for name, data in zip(names, np.array_split(np.frombuffer(PACKERS[kind](FILES), np.uint8), 3), strict=True):
        data.tofile(name)
    assert [is_later_part(name, names) for name in names] == [False, True, True]
    assert unpack(names[0]) == FILES
    os.truncate(names[1], 100_000)
    assert index.read_index(names[0]).problem
    Path(names[1]).unlink()
    for name in names[::2]:
        assert f"{names[1]} is missing" in str(index.read_index(name).problem)


def test_other_names_and_real_folders_are_left_alone() -> None:
    assert not any(map(is_archive, ["part_001", "talk_part2", "a.tar.md5", "a.zip.mp4", "a.tar.ts", "a_partly"]))
    Path("a.zip!").mkdir()
    for text in ("a.zip!/b.mp4", "wow!/b.mp4"):
        assert location(text) == Path(text)


@pytest.mark.parametrize("encoding", ["utf-8", "cp437"])
def test_a_name_without_the_flag_for_utf8_is_decoded(encoding: str) -> None:
    raw = "Müller.mp4".encode(encoding)
    Path("a.zip").write_bytes(pack_zip({"x" * len(raw): b"1"}).replace(b"x" * len(raw), raw))
    assert unpack("a.zip") == {"Müller.mp4": b"1"}


@pytest.mark.filterwarnings("ignore:Empty unicode path")
@pytest.mark.parametrize(("stated", "name"), [("Miller.mp4", "Miller.mp4"), ("", "Müller.mp4")])
def test_the_field_for_a_unicode_name_counts_unless_it_is_empty(stated: str, name: str) -> None:
    raw = "Müller.mp4".encode()
    info = zipfile.ZipInfo("x" * len(raw))
    info.extra = struct.pack("<HHBL", 0x7075, 5 + len(stated), 1, zlib.crc32(raw)) + stated.encode()
    with zipfile.ZipFile(out := io.BytesIO(), "w") as archive:
        archive.writestr(info, b"1")
    Path("a.zip").write_bytes(out.getvalue().replace(b"x" * len(raw), raw))
    assert unpack("a.zip") == {name: b"1"}


@pytest.mark.parametrize("form", ["gnu", "pax"])
def test_hard_links_are_read_but_no_symbolic_links_or_sparse_files(form: str) -> None:
    with Path("holes").open("wb") as file:
        for number in range(40):
            os.pwrite(file.fileno(), b"x", number << 20)
    Path("a").write_bytes(b"one")
    Path("b").hardlink_to("a")
    Path("c").symlink_to("a")
    subprocess.run(["tar", f"--format={form}", "-Scf", "x.tar", "./holes", "./a", "./b", "./c"], check=True)
    assert unpack("x.tar") == {"a": b"one", "b": b"one"}
    with pytest.raises(ArchiveError, match="sparse"):
        read_bytes(location("x.tar!/holes"))


@pytest.mark.parametrize("name", ["stored.zip", "pax.tar"])
def test_no_name_leads_outside_and_no_inner_archive_is_opened(name: str) -> None:
    Path(name).write_bytes(PACKERS[name]({"../a": b"1", "b\\..\\..\\a": b"2", "/c": b"3", "in.zip": pack_zip(FILES)}))
    assert unpack(name) == {"c": b"3"}
    with pytest.raises(ArchiveError, match="inside an archive"):
        read_bytes(location(f"{name}!/in.zip!/a.mp4"))


@pytest.mark.parametrize("name", ["pax.tar", "one.tgz"])
def test_the_whole_members_of_a_cut_off_tar_are_read(name: str) -> None:
    Path(name).write_bytes(PACKERS[name](FILES)[:-50_000])
    assert unpack(name) == {key: FILES[key] for key in ("a.mp4", "a.txt")}
    assert "truncated" in str(index.read_index(name).problem)


def test_an_incremental_tar_in_more_than_90_numbered_parts() -> None:
    Path("a").write_bytes(data := noise(100_000))
    subprocess.run(["tar", "-Gcf", "whole", "a"], check=True)
    subprocess.run(["split", "-db1k", "whole", "x.tar."], check=True)
    names = [path.name for path in Path().glob("x.*")]
    assert [name for name in names if not is_later_part(name, names)] == ["x.tar.00"]
    assert unpack("x.tar.00") == {"a": data}


@pytest.mark.parametrize("name", ["one.tgz", "streams.tar.gz"])
def test_a_damaged_tgz_gives_no_damaged_member(name: str) -> None:
    whole, read = PACKERS[name](FILES), set()
    for at in random.Random(0).sample(range(20, len(whole) - 20), 30):
        Path(archive := f"{at}.tgz").write_bytes(overwrite(whole, at, b"bad"))
        found = index.read_index(archive)
        assert found.problem
        for member in found.list_members():
            if not member.problem:
                assert read_bytes(location(f"{archive}!/{member.name}")) == FILES[member.name]
                read.add(member.name)
    assert ("a.mp4" in read) == (name == "streams.tar.gz")


@pytest.mark.parametrize(
    ("limit", "told"), [("_MAX_UNCOMPRESSED_BYTES", "too large"), ("EXPANSION_ALLOWANCE_BYTES", "expands")]
)
def test_the_members_of_a_tgz_before_a_limit_are_read(limit: str, told: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gzips, limit, 1 << 20)
    Path("x.tgz").write_bytes(gzip.compress(pack_tar({"a.mp4": FILES["a.mp4"], "zeros": bytes(16 << 20)})))
    assert unpack("x.tgz") == {"a.mp4": FILES["a.mp4"]}
    assert told in str(index.read_index("x.tgz").problem)


def test_a_right_checksum_clears_the_members_before_a_bad_header() -> None:
    Path("x.tgz").write_bytes(gzip.compress(pack_tar(FILES) + noise(9000)))
    assert unpack("x.tgz") == FILES


def make_header(size: int, kind: bytes = tarfile.REGTYPE) -> bytes:
    info = tarfile.TarInfo("a.mp4")
    info.size, info.type = size, kind
    return info.tobuf(tarfile.GNU_FORMAT)


BAD: dict[str, Callable[[], bytes]] = {
    "encrypted": lambda: edit_record(8, b"\1"),
    "Deflate64": lambda: edit_record(10, b"\x09"),
    "overlap": lambda: edit_record(42, bytes(4)),
    "damaged": lambda: overwrite(pack_zip(FILES), 999, b"bad"),
    "is damaged": lambda: edit_record(24, struct.pack("<L", 99), PACKERS["bzip2.zip"]({"a.mp4": bytes(40 << 20)})),
    "truncated": lambda: pack_zip(FILES)[:-30],
    "size that it declares": lambda: pack_zip({"b": b""}) + pack_zip(FILES),
    "damaged directory": lambda: edit_record(0, b"bad"),
    "spans": lambda: overwrite(pack_zip(FILES), -18, b"\1")[100:],
    "expands": lambda: PACKERS["deflated.zip"]({"a.mp4": bytes(40 << 20)}),
    "archive expands": lambda: gzip.compress(make_header(1 << 40)) + gzip.compress(bytes(4 << 20)) * 999,
    "header of more": lambda: make_header(1 << 40, tarfile.XHDTYPE),
    "unfinished download": lambda: pack_tar({"b": b""}) + bytes(5 << 20),
    "xz -d": lambda: lzma.compress(pack_tar({})),
    "RAR": lambda: b"Rar!\x1a\7\0",
    "empty": bytes,
}


@pytest.mark.parametrize("told", BAD)
def test_a_bad_archive_is_explained_with_little_memory(told: str) -> None:
    Path("x.zip").write_bytes(BAD[told]())
    tracemalloc.start()
    try:
        with pytest.raises(ArchiveError, match=rf"x\.zip.*{told}"):
            download(location("x.zip!/a.mp4"), Path("copy"))
        assert tracemalloc.get_traced_memory()[1] < 16 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("name", ["stored.zip", "64.ZIP", "piped.zip"])
@pytest.mark.parametrize(
    ("at", "new", "told"), [(0, b"bad", "magic number"), (6, b"\xff", "version 25.5")], ids=["signature", "version"]
)
@pytest.mark.parametrize("damaged", "abc")
def test_a_damaged_record_of_a_zip_costs_only_its_member(
    name: str, at: int, new: bytes, told: str, damaged: str
) -> None:
    data = PACKERS[name](files := {key: key.encode() * 50 for key in "abc"})
    records = dict(zip(files, re.finditer(b"PK\1\2", data), strict=True))
    Path(name).write_bytes(overwrite(data, records[damaged].start() + at, new))
    del files[damaged]
    assert unpack(name) == files
    with pytest.raises(ArchiveError, match=f"damaged directory.* 1 file .*{told}"):
        read_bytes(location(f"{name}!/{damaged}"))


def test_names_that_are_wrongly_marked_as_utf8_are_read() -> None:
    names = ["свадьба в деревне.mp4", "интервью с мамой.mp4"]
    files = {name: name.encode() for name in names} | {"plain.mp4": b"plain"}
    # The stand-ins are not ASCII, so they get the mark.
    stand_ins = {name: f"é{number}".ljust(len(name) - 1, "_") for number, name in enumerate(names)}
    data = pack_zip({stand_ins.get(name, name): content for name, content in files.items()})
    for name, stand_in in stand_ins.items():
        data = data.replace(stand_in.encode(), name.encode("cp866"))
    Path("x.zip").write_bytes(data)
    assert unpack("x.zip") == files
    assert index.read_index("x.zip").problem is None


def test_a_directory_of_nothing_but_signatures_is_soon_given_up() -> None:
    directory = b"PK\1\2" * 100_000
    Path("x.zip").write_bytes(directory + struct.pack("<4s8xLL2x", b"PK\5\6", len(directory), 0))
    assert "at least 1000 files" in str(index.read_index("x.zip").problem)


def test_a_huge_zip_directory_or_lzma_window_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zips, "_MAX_LZMA_WINDOW_BYTES", 200_000)
    Path("lzma.zip").write_bytes(PACKERS["lzma.zip"](FILES))
    with pytest.raises(ArchiveError, match="needs 8 MiB of memory"):
        read_bytes(location("lzma.zip!/a.mp4"))
    assert read_bytes(location("lzma.zip!/a.txt")) == FILES["a.txt"]
    monkeypatch.setattr(zips, "MAX_INDEX_DATA_BYTES", 1000)
    Path("many.zip").write_bytes(pack_zip({str(number): b"" for number in range(30)}))
    assert "too many members" in str(index.read_index("many.zip").problem)


def test_a_zip_whose_offsets_wrap_at_4_gib_is_read() -> None:
    """macOS writes such zips. The gap before the second member is a hole in the file, and takes no space."""
    data = pack_zip({"a": b"one", "b": b"two"})
    second, directory = data.rindex(b"PK\3\4"), data.index(b"PK\1\2")
    far = (1 << 32) - 20
    data = edit_record(42, struct.pack("<L", far), data)
    data = overwrite(data, -6, struct.pack("<L", (far + directory - second) % (1 << 32)))
    with Path("x.zip").open("wb") as file:
        file.write(data[:second])
        file.seek(far)
        file.write(data[second:])
    assert unpack("x.zip") == {"a": b"one", "b": b"two"}


@pytest.mark.parametrize("name", ["64.ZIP", "bzip2.zip", "one.tgz"])
def test_a_failure_of_the_storage_is_never_taken_for_damage(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request fails in turn, also those that a library makes."""
    data, read = PACKERS[name](files := {"a.mp4": FILES["a.mp4"]}), byte_ranges._read_range

    def fail_once(path: Path, start: int, stop: int) -> bytes:
        if next(requests) == failing:
            raise ConnectionResetError
        return read(path, start, stop)

    monkeypatch.setattr(byte_ranges, "_read_range", fail_once)
    for failing in itertools.count():
        Path(archive := f"{failing}{name}").write_bytes(data)
        requests = itertools.count()
        with suppress(ConnectionResetError):
            assert unpack(archive) == files
            break
    assert next(requests) == failing > 4


def test_a_missing_library_is_not_remembered_as_damage(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("x.tgz").write_bytes(PACKERS["one.tgz"](FILES))
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "indexed_gzip", None)
        with pytest.raises(ImportError, match="indexed_gzip"):
            index.read_index("x.tgz")
    assert unpack("x.tgz") == FILES


def test_the_limit_on_copies_spares_a_local_member_that_does_not_expand() -> None:
    Path("x.zip").write_bytes(PACKERS["deflated.zip"]({"a": noise(9000), "b": bytes(9000)}))
    download(location("x.zip!/a"), Path("copy"), 100)
    with pytest.raises(TooLarge):
        download(location("x.zip!/b"), Path("copy"), 100)


def test_a_tgz_is_read_in_a_few_passes_in_any_order_by_any_process(monkeypatch: pytest.MonkeyPatch) -> None:
    files = {f"{n}.{kind}": noise(size, n) for n in range(40) for kind, size in (("mp4", 150_000), ("txt", 90))}
    size = Path("x.tgz").write_bytes(PACKERS["one.tgz"](files))
    read, sizes = byte_ranges._read_range, []

    def count(path: Path, start: int, stop: int) -> bytes:
        sizes.append(stop - start)
        return read(path, start, stop)

    monkeypatch.setattr(byte_ranges, "_read_range", count)
    for name in random.Random(0).sample(list(files), len(files)):
        index._recent_indexes.clear()
        assert read_bytes(location(f"x.tgz!/{name}")) == files[name]
    assert sum(sizes) < 4.5 * size  # Indexing takes two passes.


@pytest.mark.parametrize("cut", [1, 5, 8, 9, 12])
def test_a_tgz_that_is_cut_off_in_its_trailer_is_read(cut: int) -> None:
    Path("x.tgz").write_bytes(PACKERS["one.tgz"](FILES)[:-cut])
    assert unpack("x.tgz") == FILES
    assert "truncated" in str(index.read_index("x.tgz").problem)


def test_the_seek_points_of_a_tgz_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gzips, "_MAX_POINTS", 4)
    files = {f"{n}.mp4": noise(150_000, n) for n in range(20)}
    Path("x.tgz").write_bytes(PACKERS["one.tgz"](files))
    assert unpack("x.tgz") == files
    assert len(index.read_index("x.tgz").read_seek_points()[1]) < 5 * (32 << 10)


@pytest.mark.parametrize(("limit", "value"), [("_MAX_STREAMS", 6), ("_MAX_UNCOMPRESSED_BYTES", 350_000)])
def test_a_tgz_is_read_up_to_its_limits(limit: str, value: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gzips, limit, value)
    Path("x.tgz").write_bytes(pack_streams(FILES))
    assert unpack("x.tgz") == {key: FILES[key] for key in ("a.mp4", "a.txt")}
    assert "gzip -d" in str(index.read_index("x.tgz").problem)


def test_reading_a_tgz_that_has_shrunk_since_it_was_indexed_ends() -> None:
    Path("x.tgz").write_bytes(PACKERS["one.tgz"](FILES))
    found = index.read_index("x.tgz")
    os.truncate("x.tgz", 1000)
    with pytest.raises(ArchiveError, match="truncated"):
        next(read_chunks(found, found.require([*FILES][2])))


@pytest.mark.parametrize("name", ["stored.zip", "pax.tar", "one.tgz"])
def test_a_replaced_archive_is_noticed(name: str, s3: Endpoint) -> None:
    versions = set()
    for seed in (1, 2):
        Path(name).write_bytes(data := PACKERS[name]({"a": noise(20_000, seed)}))
        s3.client().put_object(Bucket=BUCKET, Key=f"{PREFIX}/{name}", Body=data)
        for archive in (name, f"s3://{BUCKET}/{PREFIX}/{name}"):
            assert read_bytes(location(f"{archive}!/a")) == noise(20_000, seed)
            versions |= {(archive, member.version) for member in index.read_index(archive).list_members()}
    assert len(versions) == 4


def make_video(frames: int) -> bytes:
    with av.open(file := io.BytesIO(), "w", format="mp4") as out:
        stream = add_video(out, "mpeg4", 25, {"qmax": "2"})
        stream.width = stream.height = 128
        for pixels in np.random.default_rng(0).integers(0, 256, (frames, 128, 128, 3), np.uint8):
            out.mux(stream.encode(av.VideoFrame.from_ndarray(pixels, format="rgb24")))
        out.mux(stream.encode(None))
    return file.getvalue()


@pytest.mark.parametrize("frames", [2, 60])
def test_listing_lengths_and_copies_fetch_little_more_than_of_loose_files(frames: int, s3: Endpoint) -> None:
    video, names = make_video(frames), ["stored.zip", "deflated.zip", "pax.tar"]
    files = {f"{n}.{kind}": data for n in range(3) for kind, data in (("mp4", video), ("txt", b"talks"))}
    objects = {f"loose/{key}": data for key, data in files.items()} | {name: PACKERS[name](files) for name in names}
    client, fetched = s3.client(), dict.fromkeys(["loose", *names], 0)
    for key, data in objects.items():
        client.put_object(Bucket=BUCKET, Key=f"{PREFIX}/{key}", Body=data)

    def count(request: Any, _: object) -> None:
        key = request.line.removeprefix(f"GET /{BUCKET}/{PREFIX}/")
        first, last = request.environ.get("HTTP_RANGE", "0-").removeprefix("bytes=").split("-")
        fetched[key.partition("/")[0]] += len(objects[key][int(first) : int(last) + 1 if last else None])

    config = StorageConfig(scratch=str(Path.cwd()))
    with s3.fault(rf"GET /{BUCKET}/\w", count), attempts(config), closing(LengthReader(config, 60, 300)) as reader:
        for folder in ("loose", *(f"{name}!" for name in names)):
            root = location(f"s3://{BUCKET}/{PREFIX}/{folder}")
            assert len(list(walk_remote_files(root))) == len(files)
            clips = [Clip("d", key, str(root / key)) for key in files if key.endswith("mp4")]
            assert reader.lengths(clips) == pytest.approx([frames / 25] * 3)
            for key, data in files.items():
                download(root / key, Path("copy"))
                assert Path("copy").read_bytes() == data
    assert max(fetched.values()) < 1.25 * fetched["loose"]


def test_a_damaged_member_has_no_length_and_prints_nothing(capfd: pytest.CaptureFixture[str]) -> None:
    Path("x.zip").write_bytes(edit_record(16, b"bad", PACKERS["deflated.zip"]({"a.mp4": make_video(15)})))
    assert read_remote_duration_s(("x.zip!/a.mp4", None), StorageConfig(), 0) is None
    assert not capfd.readouterr().err


def test_damaged_archives_and_playlists_are_read_or_refused() -> None:
    assert fuzz_parsers(110, 0).total() == 110
