"""Hidden files, zips from Windows, videos in Parquet, and files that are not what their names say."""

import errno
import io
import random
import tracemalloc
import unicodedata
from contextlib import suppress

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from faceloom.curation.manifest import survey
from faceloom.curation.manifest.listing_config import PLAIN_LISTING
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.pipeline.fetch import LastSourceCache
from faceloom.errors import UserError
from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage.archives import byte_ranges, column_chunks, index, parquets, scanner
from faceloom.storage.archives.entries import ArchiveError
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig
from faceloom.video.errors import LfsPointerError, NotFootageError
from tests.curation.manifest.footage_trees import MP4, Listed, write
from tests.ingest.sidecar_projects import pack_in

POINTER = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 5\n"


@pytest.fixture(autouse=True)
def _own_indexes(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


@pytest.fixture(params=["local", "remote"])
def root(request, tmp_path):
    return tmp_path / ".cache/in" if request.param == "local" else location(f"memory://{tmp_path}/in")


@pytest.mark.parametrize("given", ["", "a.tar"])
def test_hidden_videos_are_named_and_a_folder_named_like_one_is_entered(root, tmp_path, given):
    files = {"a.mp4": "a", "a.txt": "new", ".trashed-b.mp4": "b", "x/.old/a.mp4": "a", "talk.mp4/1.mp4": "c"}
    footage = write(root, {given: files} if given else files) / given
    found = Listed(footage, tmp_path, PLAIN_LISTING)
    assert (found.read(), found.captions) == ({"a.mp4": "a", "talk.mp4/1.mp4": "c"}, {"a.mp4": "new"})
    assert ".trashed-b.mp4, x/.old/a.mp4: it is hidden" in found.told


def test_a_link_shows_a_hidden_folder_and_what_hides_beside_a_packed_folder_is_named(tmp_path):
    root = write(tmp_path / "in", {".store/a.mp4": "a", "t.zip": {"t/b.mp4": "b", ".old/c.mp4": "c"}})
    (root / "shown").symlink_to(".store")
    found = Listed(root, tmp_path, PLAIN_LISTING)
    assert [*found.rows] == ["shown/a.mp4", "t/b.mp4"]
    assert "c.mp4: it is hidden" in found.told


@pytest.mark.parametrize("given", ["", "a.tar"])
def test_first_bytes_decide_where_a_name_says_nothing(root, tmp_path, given):
    videos = {name: MP4 + name.encode() for name in ("a.bin", "AVSEQ01.DAT", "k1.video")}
    files = videos | {"a.txt": "a man", "weights.bin": "numbers", "b.mp4": "b", "c.mp4.part": MP4, "GL01.LRV": MP4}
    footage = write(root, {given: files} if given else files) / given
    found = Listed(footage, tmp_path, PLAIN_LISTING)
    assert set(found.rows) == {*videos, "b.mp4"}
    assert found.captions == {"a.bin": "a man"}


NAMES = {
    "cp932": "発表 表情/ソロ インタビュー 会議",
    "gbk": "采访/第一段 采访 张伟 新闻联播 婚礼",
    "cp950": "訪談/許功蓋 會議記錄",
    "cp949": "인터뷰 회의/첫째",
    "cp866": "Интервью видео/Иван",
    "cp1251": "Интервью",
    "cp737": "συνέντευξη",
    "cp862": "ראיון",
    "cp720": "مقابلة",
    "cp874": "วิดีโอ/สัมภาษณ์",
    "cp850": "João Søren Müller été/café Größe señor",
    "cp852": "Łódź/część řeč",
    "cp857": "görüşme/Işık",
}


@pytest.mark.parametrize(("page", "name"), [(page, name) for page in NAMES for name in NAMES[page].split()])
def test_a_zip_from_windows_has_its_names(tmp_path, page, name):
    root = write(tmp_path, {"a.zip": pack_in(page, {f"{name}.mp4": "video", f"{name}.txt": "a man"})})
    found = Listed(root / "a.zip", tmp_path, PLAIN_LISTING)
    assert (found.read(), found.captions) == ({f"{name}.mp4": "video"}, {f"{name}.mp4": "a man"})


def test_the_garbled_path_that_a_dataset_has_stored_is_read_too(root, tmp_path):
    write(root, {"表情.zip": pack_in("cp932", {"表情/ソロ.mp4": "video", "表情/ソロ.txt": "a man"})})
    found = Listed(root / "表情.zip", tmp_path, PLAIN_LISTING)
    assert (found.read(), found.captions) == ({"ソロ.mp4": "video"}, {"ソロ.mp4": "a man"})
    assert read_stamps(found.column("path").values()).tolist() == [*found.stamps.values()]
    garbled = f"{root}/表情.zip!/ò/Åε/â/âì.mp4"
    assert (location(garbled).read_bytes(), read_stamps([garbled])["size"].tolist()) == (b"video", [5])


def test_a_name_that_is_utf8_by_chance_is_read_like_the_others(tmp_path):
    names = ["新闻联播.mp4", "采访.mp4", "谢.mp4"]
    assert "谢".encode("gbk").decode() == "л"
    root = write(tmp_path, {"a.zip": pack_in("gbk", dict.fromkeys(names, "video"))})
    assert sorted(Listed(root / "a.zip", tmp_path, PLAIN_LISTING).rows) == sorted(names)
    assert location(f"{root}/a.zip!/л.mp4").read_bytes() == b"video"


def test_a_list_finds_videos_and_their_captions_although_the_guess_is_wrong(root, tmp_path):
    write(root, {"a.zip": pack_in("cp866", {"я.mp4": "video", "я.txt": "a man"}), "l.csv": "video\na.zip!/я.mp4"})
    assert [*Listed(root / "a.zip", tmp_path, PLAIN_LISTING).rows] != ["я.mp4"]
    found = Listed(root / "l.csv", tmp_path, PLAIN_LISTING)
    assert (found.read(), [*found.captions.values()]) == ({"a.zip!/я.mp4": "video"}, ["a man"])


def test_a_dataset_does_not_reuse_its_listing_of_an_archive_from_an_older_index(tmp_path, monkeypatch):
    footage = write(tmp_path / "in", {"a.zip": pack_in("gbk", {"家.mp4": "video"})})
    (dataset := tmp_path / "out").joinpath("catalogue").mkdir(parents=True)
    with monkeypatch.context() as older:
        older.setattr(scanner, "guess_code_page", lambda _: "cp949")
        for module in (index, survey):
            older.setattr(module, "INDEX_FORMAT_VERSION", 0, raising=False)
        assert [*Listed(footage, tmp_path, PLAIN_LISTING, dataset).rows] == ["a/소.mp4"]
    index._recent_indexes.clear()
    assert [*Listed(footage, tmp_path, PLAIN_LISTING, dataset).rows] == ["a/家.mp4"]


def test_each_part_of_a_path_may_have_its_own_form(root, tmp_path):
    apart = unicodedata.normalize("NFD", "été")
    rows = {"été.zip!/été/café.mp4": "a", "été/é/été.mp4": "b"}
    files = {f"{apart}.zip": {f"{apart}/café.mp4": "a"}, f"{apart}/é/{apart}.mp4": "b"}
    write(root, {**files, "l.csv": "\n".join(["video", *rows])})
    assert Listed(root / "l.csv", tmp_path, PLAIN_LISTING).read() == rows


def as_parquet(columns, **options):
    pq.write_table(pa.table(columns), out := io.BytesIO(), **options)
    return out.getvalue()


def make_videos(count, size=200_000):
    return [MP4 + b"free" * 300 * at + random.Random(at).randbytes(size) for at in range(count)]


@pytest.mark.parametrize("compression", ["none", "snappy", "zstd", "gzip", "brotli", "lz4"])
@pytest.mark.parametrize(
    "options",
    [{}, {"use_dictionary": False, "row_group_size": 5}, {"data_page_version": "2.0", "write_batch_size": 2}],
)
def test_parquet_is_read_like_an_archive_and_no_page_again_for_each_video(tmp_path, monkeypatch, compression, options):
    videos = make_videos(10)
    videos[3], videos[5] = None, videos[0]
    cells = [{"bytes": video, "path": f"/home/x/{at}.mov"} for at, video in enumerate(videos)]
    columns = {"video": [*cells, None], "prompt": [f"man {at}" for at in range(11)]}
    data = as_parquet(columns, compression=compression, **options)
    found = Listed(write(tmp_path, {"a.parquet": data}) / "a.parquet", tmp_path, PLAIN_LISTING)
    assert found.captions == {f"{at}.mov": f"man {at}" for at in range(10) if at != 3}
    assert "000010.mp4, 3.mov: is a row without a video" in found.told
    sizes, read = [], byte_ranges._read_range
    monkeypatch.setattr(byte_ranges, "_read_range", lambda path, a, b: sizes.append(b - a) or read(path, a, b))
    assert [location(path).read_bytes() for path in found.column("path").values()] == [*filter(None, videos)]
    assert sum(sizes) < 1.6 * len(data)
    assert location(found.rows["9.mov"]["path"]).read_bytes(70_000, 90_000) == videos[9][70_000:90_000]
    assert [*index.get_chunk_folder().iterdir()]
    index.remove_indexes()
    assert not any(file.stat().st_size for file in temporary_folder().rglob("*") if file.is_file())


def test_a_folder_of_parquet_files_tells_videos_from_lists_and_faults(root, tmp_path):
    videos = make_videos(2, 100)
    files = {
        "a.parquet": as_parquet({"data": videos}),
        "b.parquet": as_parquet({"mp4": videos, "id": [7, 7], "caption": [["a man", "he"], []], "prompt": ["x", ""]}),
        "cut.parquet": as_parquet({"video": videos})[:-9],
        "d.parquet": as_parquet({"video": videos}, use_dictionary=False, column_encoding="DELTA_BYTE_ARRAY"),
        "lists.parquet": as_parquet({"video": [videos]}),
        "paths.parquet": as_parquet({"video": pa.nulls(2, pa.binary()), "path": ["c.mp4"] * 2}),
        "lfs.parquet": POINTER,
        "list.parquet": as_parquet({"path": ["c.mp4"], "thumbnail": [b"\xff\xd8"]}),
        "c.mp4": "c",
    }
    found = Listed(write(root, files), tmp_path, PLAIN_LISTING)
    assert [*found.rows] == [
        "a/000000.mp4",
        "a/000001.mp4",
        "b/7-000001.mp4",
        "b/7.mp4",
        "c.mp4",
        "d/000000.mp4",
        "d/000001.mp4",
    ]
    assert found.captions == {"b/7.mp4": "a man"}
    assert all(
        told in found.told
        for told in ("cut.parquet: is truncated", "lists of videos", "git lfs pull", "prompt: is a col")
    )
    assert [*Listed(root / "list.parquet", tmp_path, PLAIN_LISTING).rows] == ["c.mp4"]
    with pytest.raises(UserError, match="git lfs pull"):
        Listed(root / "lfs.parquet", tmp_path, PLAIN_LISTING)


def test_a_row_group_of_many_pages_is_never_held_whole(tmp_path):
    videos = make_videos(24, 1 << 20)
    write(tmp_path, {"a.parquet": as_parquet({"video": videos}, use_dictionary=False, write_batch_size=1)})
    tracemalloc.start()
    location(f"{tmp_path}/a.parquet!/000023.mp4").download(tmp_path / "copy", None)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 16 << 20
    assert (tmp_path / "copy").read_bytes() == videos[23]


@pytest.mark.parametrize("compression", ["none", "snappy"])
def test_a_column_of_videos_is_recognised_without_fetching_its_row_group(tmp_path, monkeypatch, compression):
    data = as_parquet({"video": make_videos(4), "clip": [b"numbers"] * 4}, compression=compression)
    files = byte_ranges.ArchiveFiles.find(f"{write(tmp_path, {'a.parquet': data})}/a.parquet")
    sizes, read = [], byte_ranges._read_range
    monkeypatch.setattr(byte_ranges, "_read_range", lambda path, a, b: sizes.append(b - a) or read(path, a, b))
    assert parquets.find_video_columns(files) == [0]
    assert sum(sizes) < len(data) / 8


def test_large_row_groups_are_read_one_at_a_time(tmp_path, monkeypatch):
    monkeypatch.setattr(column_chunks, "_LARGE_CHUNK_BYTES", 1000)
    write(tmp_path, {"a.parquet": as_parquet({"video": make_videos(2, 1000)})})
    values = column_chunks.ParquetArchive(byte_ranges.ArchiveFiles.find(f"{tmp_path}/a.parquet")).iter_values(0)
    next(values)
    with (temporary_folder() / "parquet-turn").open("w") as turn:
        assert not locks.try_lock(turn.fileno())
        values.close()
        assert locks.try_lock(turn.fileno())
    assert location(f"{tmp_path}/a.parquet!/000001.mp4").read_bytes() == make_videos(2, 1000)[1]


def test_a_listing_that_fails_does_not_keep_others_from_large_row_groups(tmp_path, monkeypatch):
    """The listing of a folder holds on to the error of one file while it waits for the next."""

    def fill_disk(_):
        raise OSError(errno.ENOSPC, "disk full")

    monkeypatch.setattr(column_chunks, "_LARGE_CHUNK_BYTES", 1000)
    monkeypatch.setattr(scanner, "_check_name", fill_disk)
    write(tmp_path, {"a.parquet": as_parquet({"video": make_videos(2, 1000)})})
    with pytest.raises(OSError, match="disk full") as raised:
        index.read_index(f"{tmp_path}/a.parquet")
    with (temporary_folder() / "parquet-turn").open("w") as turn:
        assert locks.try_lock(turn.fileno()), raised


def test_the_videos_before_a_damaged_page_are_read(tmp_path):
    videos = make_videos(4, 1000)
    options = {"use_dictionary": False, "write_batch_size": 1, "data_page_size": 1, "write_statistics": False}
    data = as_parquet({"video": videos}, compression="none", **options)
    header = data.index(videos[2]) + len(videos[2])
    write(tmp_path, {"a.parquet": data[:header] + b"\xff" * 8 + data[header + 8 :]})
    found = index.read_index(f"{tmp_path}/a.parquet")
    assert "damaged" in found.problem
    assert [location(f"{found.archive}!/{member.name}").read_bytes() for member in found.list_members()] == videos[:3]


def test_the_unpacked_row_groups_are_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(column_chunks, "_MAX_CACHE_BYTES", 450_000)
    write(tmp_path, {"a.parquet": as_parquet({"video": (videos := make_videos(6))}, row_group_size=1)})
    assert [location(f"{tmp_path}/a.parquet!/{row:06}.mp4").read_bytes() for row in range(6)] == videos
    assert len([*index.get_chunk_folder().iterdir()]) <= 3


@pytest.mark.parametrize("videos", [[MP4 + bytes(2 << 20)], [MP4 + bytes(100_000)] * 30], ids=["zeros", "repeats"])
def test_a_row_group_that_expands_too_much_is_refused(tmp_path, monkeypatch, videos):
    monkeypatch.setattr(column_chunks, "EXPANSION_ALLOWANCE_BYTES", 1 << 20)
    write(tmp_path, {"a.parquet": as_parquet({"video": videos}, compression="zstd")})
    assert "expands" in index.read_index(f"{tmp_path}/a.parquet").problem


@pytest.mark.parametrize("compression", ["none", "snappy", "zstd"])
def test_damage_in_parquet_is_a_fault_of_the_archive(tmp_path, compression):
    data = as_parquet({"video": [MP4, None, MP4 * 2], "caption": [*"abc"]}, compression=compression, store_schema=False)
    for at in range(0, len(data), 19):
        (file := tmp_path / f"{at}.parquet").write_bytes(data[:at] + bytes([data[at] ^ 0x55]) + data[at + 1 :])
        for member in index.read_index(str(file)).list_members():
            with suppress(ArchiveError):
                location(f"{file}!/{member.name}").read_bytes()


@pytest.mark.parametrize("name", ["a.mp4", "a.ts", "a.jpg"])
@pytest.mark.parametrize(
    ("text", "told"),
    [
        (POINTER, "git lfs pull"),
        ("\ufeff\n<HTML><body>Quota", "web page"),
        ('<?xml version="1.0"?>\n<Error><Code>AccessDenied', "server's error"),
        ('{"error": 1}', "server's error"),
        ("Entry not found", "server's error"),
    ],
)
def test_what_a_download_left_is_named(tmp_path, name, text, told):
    with pytest.raises(LfsPointerError if text == POINTER else NotFootageError, match=told):
        LastSourceCache(StorageConfig()).probe(str(write(tmp_path, {name: text}) / name))


@pytest.mark.parametrize("suffix", ["webp", "png", "avif"])
def test_an_animated_picture_is_no_photo(tmp_path, suffix):
    first, second = (Image.new("RGBA", (16, 16), (red, 0, 0, 99)) for red in (0, 255))
    first.save(tmp_path / f"still.{suffix}")
    first.save(tmp_path / f"moves.{suffix}", save_all=True, append_images=[second])
    found = Listed(tmp_path, tmp_path, PLAIN_LISTING, photos=True)
    assert [*found.rows] == [f"still.{suffix}"]
    assert f"moves.{suffix}: is an animated image" in found.told


def test_long_metadata_cells_are_not_all_held_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(parquets, "_MAX_SAMPLE_BYTES", 100_000)
    cell = f'{{"caption": "A man talks.", "landmarks": {[0.5] * 2000}}}'
    write(tmp_path, {"a.parquet": as_parquet({"video": make_videos(1, 100) * 200, "metadata": [cell] * 200})})
    tracemalloc.start()
    names = [member.name for member in index.read_index(str(tmp_path / "a.parquet")).list_members()]
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert sum(name.endswith(".txt") for name in names) == 200
    assert peak_bytes < 200 * 2000 * 32 / 2  # A float in a list takes 32 bytes.
