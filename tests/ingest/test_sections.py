"""Lists of YouTube ids, for files of ``yt-dlp --download-sections``."""

import json

import pyarrow.parquet as pq

from tests import videos

ID = "aaaaaaaaaa1"


def download(folder, title, start, end):
    videos.write(folder / f"{title} [{ID}].mp4", [videos.numbered(at) for at in range(2 * (end - start))], rate=2)
    (details := folder / f"{title} [{ID}].info.json").write_text(
        json.dumps({"section_start": start, "section_end": end})
    )
    return details


def ingest(run, folder, *rows):
    (folder / "list.csv").write_text("\n".join(["video,start,end", *rows]))
    _, *told = run("ingest", "table", "--table", folder / "list.csv", "--out", folder / "clips.parquet")
    clips = pq.read_table(folder / "clips.parquet").to_pylist()
    return [(each["source_key"][0], each["t0_s"], each["t1_s"]) for each in clips], " ".join(" ".join(told).split())


def test_times_count_from_the_start_of_the_whole_video_unless_the_row_has_a_path(tmp_path, run):
    download(tmp_path, "A. b", 6, 14)
    download(tmp_path, "B", 30, 40)
    clips, told = ingest(run, tmp_path, f"{ID},6,14", f"{ID},32,37", f"{ID},2,7", f"B [{ID}].mp4,1,5")
    assert clips == [("A", 0, 8), ("B", 2, 7), ("B", 1, 5)]
    assert "downloaded only from 6 to 14 s, 30 to 40 s" in told
    assert "milliseconds" not in told


def test_without_its_details_the_cause_is_named(tmp_path, run):
    download(tmp_path, "A", 6, 14).unlink()
    assert "--download-sections" in ingest(run, tmp_path, f"{ID},6,14")[1]
