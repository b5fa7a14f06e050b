"""How fast `faceloom review` starts, opens, scrolls and saves, by the number of samples.

    python -m bench.review [--samples 10000 100000] [--fragment-rows 256]

The build is synthetic and seeded: a ledger as `build` writes it, a thousand people, a caption of its own for each sample,
and an export whose videos are links to a few real files of 832×480. Chromium has a window of 1440×900 and no GPU.

- started: from the command to its address, with the server's peak memory at the end.
- opened: from navigation until the first screen of cards has its texts; and until it has all its pictures.
- scrolling: 600 frames in each of which the grid moves by 8 px, while pictures load; by 40 px; and to a random place.
  Given are the median, the 95th percentile and the longest time between frames. At 60 frames a second, that is 17 ms.
- decided: the median of 50 drops, from the key until the decision is on disk and on the screen.
- sorted: from choosing a column that was not read before, until the cards show.
"""

import argparse
import os
import platform
import re
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from playwright.sync_api import Browser
from rich.console import Console
from rich.table import Table

from bench.scaling.ledgers import _fragments
from faceloom.exports.outcomes import SCHEMA, fragment_path
from faceloom.exports.record import ExportRecord
from faceloom.exports.targets.target import CAPTION
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.storage.whole_files import write_table
from tests import fetched, videos
from tests.browser import READY, chromium
from tests.curation.large_ledgers import add_people, write_fragments
from tests.review.serving import Tab, served

_MOST_LINKS = 50_000  # ext4 allows 65 000 for a file
_DROPS = 50
_SCROLL = """async ([frames, step]) => {
  const box = document.getElementById('grid'), gaps = [];
  let before = await new Promise(requestAnimationFrame);
  for (let frame = 1; frame <= frames; frame++) {
    box.scrollTop = step ? box.scrollTop + step : (frame * 0.618 % 1) * box.scrollHeight;
    const now = await new Promise(requestAnimationFrame);
    gaps.push(now - before);
    before = now;
  }
  return gaps;
}"""
_DROP = """async () => {
  const start = performance.now(), box = document.getElementById('grid');
  const card = document.getElementById(box.getAttribute('aria-activedescendant'));
  box.dispatchEvent(new KeyboardEvent('keydown', { key: 'd', bubbles: true }));
  while (!card.querySelector('.badge.drop')) await new Promise(requestAnimationFrame);
  return performance.now() - start;
}"""


def main() -> None:
    """Print one column for each size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--samples", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--fragment-rows", type=int, default=256)
    asked, results = parser.parse_args(), []
    with chromium() as browser:
        version = browser.version
        for samples in asked.samples:
            with tempfile.TemporaryDirectory() as folder:
                _write(Path(folder), samples, asked.fragment_rows)
                results.append(_measure(Path(folder), browser))
    table = Table("", *(each["samples"] for each in results))
    for name in list(results[0])[1:]:
        table.add_row(name, *(each[name] for each in results))
    console = Console()
    console.print(table)
    console.print(f"{platform.processor() or platform.machine()}, {os.cpu_count()} CPUs, Chromium {version}")


def _write(build: Path, samples: int, fragment_rows: int) -> None:
    def enough() -> Iterator[pa.Table]:
        left = samples
        for fragment in _fragments("build", 2 * samples, fragment_rows):
            yield fragment
            if (left := left - pc.sum(pc.equal(fragment["outcome"], "kept")).as_py()) <= 0:
                return

    dataset, export = write_fragments(build / "dataset", enough(), {"character": {"each": True}}), build / "export"
    add_people(dataset, 1000)
    (export / "videos").mkdir(parents=True)
    frames = [cv2.resize(frame, (832, 480)) for frame in fetched.frames("demo/woman.mp4")[:81]]
    video, count = videos.write(build / "clip.mp4", frames, rate=16, sound=videos.clicks(81 / 16, [1])), 0
    for block, fragment in iter_ledger_fragments(dataset, ["clip_id", "source_key", "outcome"]):
        rows = fragment.filter(pc.equal(fragment["outcome"], "kept")).to_pylist()
        for row in rows:
            row |= {"outcome": "exported", "caption": f"A close-up of person {row['clip_id']}, who talks and smiles."}
            if not (count := count + 1) % _MOST_LINKS:
                video = shutil.copy(video, build / f"clip-{count}.mp4")
            os.link(video, export / "videos" / f"{row['clip_id']}.mp4")
        write_captions(dataset, block, {row["clip_id"]: Caption(row["caption"], "measured") for row in rows})
        write_table(fragment_path(export, block), pa.Table.from_pylist(rows, SCHEMA))
    checksum = DatasetRecord.load(dataset).checksum
    ExportRecord(dataset=checksum, trainer="musubi", frames=81, caption=CAPTION, complete=True).write(
        export / EXPORT_RECORD_NAME
    )


def _measure(build: Path, browser: Browser) -> dict[str, str]:
    start = time.perf_counter()
    with served(build) as server, browser.new_context(viewport={"width": 1440, "height": 900}) as context:
        started_s, tab = time.perf_counter() - start, Tab(context.new_page())
        start = time.perf_counter()
        tab.page.goto(server.url)
        tab.page.wait_for_selector(READY)
        opened_s = time.perf_counter() - start
        tab.wait_for("[...sheet.querySelectorAll('.picture')].slice(0, 12).every(each => each.firstChild.naturalWidth)")
        pictured_s = time.perf_counter() - start
        found = {"samples": tab.text("#position").split()[-1], "opened": f"{opened_s:.2f} s; {pictured_s:.1f} s"}
        for name, step_px in (("scrolling slowly", 8), ("scrolling fast", 40), ("jumping", 0)):
            gaps_ms = tab.page.evaluate(_SCROLL, [600, step_px])
            found[name] = ", ".join(f"{each:.0f}" for each in np.percentile(gaps_ms, [50, 95, 100])) + " ms"
        tab.press("Home", "ArrowRight", "Home")
        found["decided"] = f"{statistics.median(tab.page.evaluate(_DROP) for _ in range(_DROPS)):.0f} ms"
        start = time.perf_counter()
        tab.page.select_option("[name=sort]", "sharpness")
        tab.settle()
        found["sorted"] = f"{time.perf_counter() - start:.1f} s"
        peak = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())
        assert peak is not None
        found["started"] = f"{started_s:.1f} s; {int(peak[1]) / 2**20:.2f} GiB"
        server.stop()
    return found


if __name__ == "__main__":
    main()
