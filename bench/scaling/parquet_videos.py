"""The memory, the bytes read and the CPU time for indexing a Parquet file and then copying each of its videos.

    python -m bench.parquet_videos

All videos lie in one page. They are random bytes. Each step has a process of its own.
"""

import os
import resource
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.storage.archives.paths import MemberPath

VIDEOS, VIDEO_BYTES = 64, 4 << 20


def write(file: Path) -> None:
    """The stem of ``file`` is the compression."""
    table = pa.table({"video": [b"\0\0\0\x18ftypisom" + os.urandom(VIDEO_BYTES) for _ in range(VIDEOS)]})
    pq.write_table(table, file, compression=file.stem, dictionary_pagesize_limit=1 << 30, write_statistics=False)


def measure(file: Path) -> str:
    """Bytes count those of unpacked row groups too."""

    def look() -> tuple[float, float, float]:
        read = int(Path("/proc/self/io").read_text().split()[1]) / file.stat().st_size
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024, read, time.process_time()

    before = look()
    count = len(members := [*MemberPath(str(file), "").iterdir()])
    for member in members:
        member.download(Path(os.devnull), None)
    mib, read, cpu_s = (now - then for now, then in zip(look(), before, strict=True))
    return f"{file.stem}: {count} videos, {mib:.0f} MiB more, {read:.2f} times the file, {cpu_s:.1f} CPU s"


def main() -> None:
    """Print a line for each compression."""
    with TemporaryDirectory() as folder, ProcessPoolExecutor(1, max_tasks_per_child=1) as pool:
        os.environ["TMPDIR"] = folder
        for compression in ("snappy", "zstd"):
            pool.submit(write, file := Path(folder, f"{compression}.parquet")).result()
            print(pool.submit(measure, file).result())


if __name__ == "__main__":
    main()
