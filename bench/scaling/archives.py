"""What archives cost: the time to list many members, and the bytes that a build fetches from a mock S3.

    python -m bench.archives --members 10000 100000
    python -m bench.archives --footage ~/talks -- --for musubi --config demo

The first form lists a zip and a tar of empty videos with captions, as a folder and through a table, each with a new index.
The second builds the footage as loose files, a stored zip, a deflated zip and a tar. What follows -- goes to the builds.
"""

import argparse
import os
import subprocess
import sys
import time
import zipfile
from pathlib import Path
from tempfile import TemporaryDirectory

import pyarrow.parquet as pq

from bench.faults.fuzz_parsers import pack_tar, pack_zip
from faceloom.builder.sources.listing import list_footage
from faceloom.builder.steps.sidecars import SidecarFiles
from faceloom.curation.manifest.sidecar_config import BesideConfig
from faceloom.curation.manifest.stamps import read_stamps
from faceloom.curation.manifest.survey import use_listing_cache
from tests.s3 import BUCKET, Endpoint, Request, s3_endpoint


def time_listing(footage: Path, manifest: Path) -> float:
    """The CPU seconds in which a build finds the videos, their captions and their stamps."""
    began_s = time.process_time()
    with use_listing_cache():
        list_footage(footage, manifest)
        SidecarFiles(footage, manifest, BesideConfig(captions=True, downloads=True), is_manifest=False)
        read_stamps(pq.read_table(manifest)["path"].to_pylist())
    return time.process_time() - began_s


def print_listings(members: int) -> None:
    """A line for each kind of archive and of footage."""
    numbers = range(members // 2)
    files = {name: b"" for number in numbers for name in (f"videos/{number}.mp4", f"caption/{number}.txt")}
    for kind, data in (("zip", pack_zip(files)), ("tar", pack_tar(files))):
        for form, given in (("folder", ""), ("table", "rows.csv")):
            with TemporaryDirectory() as folder:
                Path(folder, f"part.{kind}").write_bytes(data)
                Path(folder, "rows.csv").write_text("\n".join(["video", *(f"{number}.mp4" for number in numbers)]))
                took_s = time_listing(Path(folder, given), manifest := Path(folder, "manifest.parquet"))
                clips = pq.read_metadata(manifest).num_rows
            each_us = took_s / members * 1e6
            print(f"{members} members, {kind}, {form}: {clips} clips, {took_s:.2f} s, {each_us:.0f} µs per member")


def count_fetched(s3: Endpoint, objects: dict[str, bytes], options: list[str]) -> tuple[list[int], int]:
    """The bytes of each read of a build from ``objects``, and the number of its samples."""
    s3.empty()
    client, sizes, prefix = s3.client(), list[int](), f"GET /{BUCKET}/in/"
    for key, data in objects.items():
        client.put_object(Bucket=BUCKET, Key=f"in/{key}", Body=data)

    def count(request: Request, _: object) -> None:
        size = len(objects.get(request.line.removeprefix(prefix).encode("latin-1").decode(), b""))
        first, last = request.environ.get("HTTP_RANGE", "0-").removeprefix("bytes=").split("-")
        wanted = slice(int(first), int(last) + 1 if last else None) if first else slice(-int(last), None)
        sizes.append(len(range(size)[wanted]))

    with TemporaryDirectory() as out, s3.fault(prefix, count):
        command = [sys.executable, "-m", "faceloom", "build", f"s3://{BUCKET}/in", "--out", out, *options]
        subprocess.run(command, env=os.environ | s3.environment, stdout=sys.stderr, check=True)
        outcomes = pq.read_table(Path(out, "dataset/ledger"), columns=["outcome"])["outcome"]
    return sizes, outcomes.to_pylist().count("kept")


def print_builds(footage: Path, options: list[str]) -> None:
    """A line for each form of the folder ``footage``, which must fit into memory."""
    files = {str(path.relative_to(footage)): path.read_bytes() for path in sorted(footage.rglob("*")) if path.is_file()}
    name = f"talks{time.time_ns()}"  # an earlier run has left its indexes
    forms = {
        "loose": {f"{name}/{key}": data for key, data in files.items()},
        "stored zip": {f"{name}.zip": pack_zip(files)},
        "deflated zip": {f"{name}.zip": pack_zip(files, zipfile.ZIP_DEFLATED)},
        "tar": {f"{name}.tar": pack_tar(files)},
    }
    loose = 0
    with s3_endpoint() as s3:
        for form, objects in forms.items():
            sizes, samples = count_fetched(s3, objects, options)
            loose = loose or sum(sizes)
            print(
                f"{form}: {samples} samples, {len(sizes)} reads, {sum(sizes)} bytes, {sum(sizes) / loose:.2f} of loose"
            )


def main() -> None:
    """Print what was asked for."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--members", type=int, nargs="+", default=[], help="list archives with so many members")
    parser.add_argument("--footage", type=Path, help="build this folder in four forms")
    parser.add_argument("options", nargs="*", help="for `faceloom build`")
    given = parser.parse_args()
    if not given.members and given.footage is None:
        parser.error("give --members or --footage")
    for members in given.members:
        print_listings(members)
    if given.footage is not None:
        print_builds(given.footage, given.options)


if __name__ == "__main__":
    main()
