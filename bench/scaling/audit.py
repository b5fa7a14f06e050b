"""The audit page of a large ledger: time to write it, its size, and how fast Chromium opens it.

    python -m bench.audit [--rows 10000 40000 1000000] [--stretches 30]

Ledgers are synthetic and seeded, in fragments of 4096 rows; a million rows are 50 000 different ones, 20 times each.
There are no previews; each would add about
15 kB. Each row is a source with a timeline, of `--stretches` stretches if that is given. There are no frames; each would
add about 15 kB too.

- written: `faceloom audit` without its start-up.
- opened: from navigation until the page shows its counts and timelines; also as CPU time of the page's process.
"""

import argparse
import os
import platform
import tempfile
import time
from pathlib import Path

from rich.console import Console
from rich.table import Table

from faceloom.audit.page.page import write_page
from tests.browser import READY, Visit, chromium, visiting
from tests.curation.large_ledgers import made_up_ledger, with_stretches, write_ledger


def main() -> None:
    """Print one row a size of ledger."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, nargs="+", default=[10_000, 40_000, 1_000_000])
    parser.add_argument("--stretches", type=int, default=0, help="of each source; an even number")
    asked = parser.parse_args()
    table = Table(
        "rows",
        "written in s",
        "MB",
        "opened in s",
        "in CPU s",
    )
    for column in table.columns:
        column.justify = "right"
    with chromium() as browser:
        version = browser.version
        for rows in asked.rows:
            with tempfile.TemporaryDirectory() as folder, visiting(browser) as visit:
                table.add_row(*_measure(Path(folder), rows, asked.stretches, visit))
    console = Console()
    console.print(table)
    console.print(f"{platform.processor() or platform.machine()}, {os.cpu_count()} CPUs, Chromium {version}")


def _measure(folder: Path, rows: int, stretches: int, visit: Visit) -> tuple[str, ...]:
    ledger = made_up_ledger(rows)
    root = write_ledger(folder / "set", with_stretches(ledger, stretches) if stretches else ledger, fragment_rows=4096)
    start = time.perf_counter()
    written = write_page(root, folder / "audit.html")
    wrote_s = time.perf_counter() - start
    session = visit.page.context.new_cdp_session(visit.page)
    session.send("Performance.enable")
    start = time.perf_counter()
    visit.page.goto((folder / "audit.html").as_uri())
    visit.page.wait_for_selector(READY)
    opened_s = time.perf_counter() - start
    metrics = {each["name"]: each["value"] for each in session.send("Performance.getMetrics")["metrics"]}
    return (
        f"{rows:,}",
        f"{wrote_s:.1f}",
        f"{written.bytes / 1e6:.1f}",
        f"{opened_s:.2f}",
        f"{metrics['ProcessTime']:.2f}",
    )


if __name__ == "__main__":
    main()
