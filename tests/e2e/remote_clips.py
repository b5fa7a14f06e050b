"""Upload clips to S3, and compare their dataset with that of the local clips."""

import io
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq

from faceloom.curation.manifest.clips import Clip, open_manifest, write_manifest
from faceloom.shards.contents.kinds import CARD_NAME, SHARDS_CARD_NAME
from faceloom.storage.location import location
from tests.e2e.command import tree
from tests.s3 import BUCKET, Endpoint

OUT = "s3://footage/sets/man"


def uploaded(s3: Endpoint, manifest: Path) -> dict[str, str]:
    """Put the clips' files into the bucket, and a manifest of them; the local path of each URL."""
    local_of: dict[str, str] = {}
    client = s3.client()

    def moved(clip: Clip) -> Clip:
        url = f"s3://{BUCKET}/in/{Path(clip.path).name}"
        if Path(clip.path).exists():
            client.put_object(Bucket=BUCKET, Key=f"in/{Path(clip.path).name}", Body=Path(clip.path).read_bytes())
        local_of[url] = clip.path
        return replace(clip, path=url)

    (clips,) = open_manifest(manifest).blocks(100)
    write_manifest([moved(clip) for clip in clips], location(f"s3://{BUCKET}/lists/m.parquet"))
    return local_of


def rows(fragment: bytes, local_of: dict[str, str]) -> list[dict[str, Any]]:
    """The rows of a ledger fragment as they would be if the sources lay where ``local_of`` says."""
    found = pq.read_table(io.BytesIO(fragment)).to_pylist()
    for row in found:
        for url, local in local_of.items():
            row["path"] = local if row["path"] == url else row["path"]
            row["message"] = row["message"] and row["message"].replace(url, local)
        if row["source_key"] == "absent":
            row["stage"] = "probe"  # where a local file is missed first
    return found


def assert_same_dataset(made: dict[str, bytes], undisturbed: Path, local_of: dict[str, str]) -> None:
    """The files ``made`` from the clips behind URLs are those that were made from the local clips."""
    # Only a remote or large dataset caches its tables in a catalogue.
    made = {name: data for name, data in made.items() if not name.startswith(("telemetry/", "catalogue/"))}
    assert made.keys() == tree(undisturbed).keys()
    here, there = json.loads((undisturbed / "dataset.json").read_bytes()), json.loads(made["dataset.json"])
    for name, data in made.items():
        expected = (undisturbed / name).read_bytes()
        if name.endswith((CARD_NAME, SHARDS_CARD_NAME)):
            # A card names the checksum of its dataset, and ends with a hash of itself.
            card = data.decode().replace(there["checksum"], here["checksum"])
            assert card.splitlines()[:-1] == expected.decode().splitlines()[:-1], name
        elif name.startswith("shards/"):
            assert data == expected, name
        elif name.startswith("ledger/"):
            assert rows(data, local_of) == rows(expected, local_of), name
    for differs in ("checksum", "ledger", "manifest"):  # for the paths of the sources are others
        del here[differs], there[differs]
    assert there == here
