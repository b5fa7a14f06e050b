"""The requests of one `explain`, and the time to the first page of `review`, in a build of five million samples.

    python -m bench.scale_audit [--blocks 10000] [--samples 5000000] [--keep FOLDER] [--only explain|review]

The build is synthetic and seeded, and takes 3 GB. Its blocks repeat one ledger fragment with other ids and sources, and
with other values in each statistic by which the review sorts. It has a person for 300 samples, a caption for each sample,
a worse copy in each block, a thousand drops, a dropped person, and an export that has refused one clip in a hundred.
It has no videos. Faceloom's own code writes the catalogue, as at the end of a build. `--keep` leaves it for the next run.

- explain: a new process asks a mock S3 about a sample whose better copy was dropped, about a dropped one, and about a source.
- review: from the start of a new process on the local folder until Chromium shows the first cards, without pictures.
  The files may be in the system's cache. CPU time and memory are the server's, without the processes that make pictures.

The last line has the results as JSON.
"""

import argparse
import hashlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from wsgiref.types import StartResponse

import numpy as np
import psutil
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from werkzeug.utils import send_file

from bench.scaling.ledgers import _renamed, _with_renamed_samples
from faceloom.arrow.changed_columns import with_columns
from faceloom.builder.overview.near_misses import get_rule_statistics
from faceloom.builder.overview.tables import update_overview
from faceloom.curation.stored_settings import recorded_config
from faceloom.exports import outcomes
from faceloom.exports.record import ExportRecord
from faceloom.exports.targets.target import CAPTION
from faceloom.people.step import find_people
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord, LayerFile, ManifestSummary, ledger_path, tar_path
from faceloom.shards.decisions.decisions import ReviewDecision, write_decisions
from faceloom.shards.decisions.places import (
    choose_anchor_spans,
    extract_sample_spans,
    get_face_span,
    read_sample_spans,
)
from faceloom.shards.decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.inventory import add_to_inventory
from faceloom.shards.side_tables import captions, people, worse_copies
from tests.browser import READY, chromium
from tests.curation.large_ledgers import as_built
from tests.review.serving import served
from tests.s3 import BUCKET, Request, s3_endpoint

_CONFIG = {"character": {"each": True}}
_DROPS, _PERSON_SAMPLES = 1000, 300


def main() -> None:
    """Print the results."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--blocks", type=int, default=10_000)
    parser.add_argument("--samples", type=int, default=5_000_000)
    parser.add_argument("--keep", type=Path, metavar="FOLDER")
    parser.add_argument("--only", choices=["explain", "review"])
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        build = (asked.keep or Path(folder)).absolute()
        dataset, export = build / "dataset", build / "export"
        if not (export / EXPORT_RECORD_NAME).exists():
            if build.exists() and any(build.iterdir()):
                parser.error(f"{build} is not empty")
            write(build, asked.blocks, asked.samples)
        Catalogue(dataset).update([*READER_CATALOGUE_TABLES, captions.CAPTIONS])
        update_overview(dataset)
        shards = DatasetRecord.load(dataset).shards
        found: dict[str, float] = {"blocks": len(shards), "samples": sum(each.samples for each in shards)}
        for name, measure in (("explain", _explain), ("review", _review)):
            found |= measure(build) if asked.only in (None, name) else {}
    print(json.dumps({name: round(value, 2) for name, value in found.items()}))


def write(build: Path, blocks: int, samples: int) -> None:
    """Write the dataset and the export, without a catalogue."""
    dataset, export, each = build / "dataset", build / "export", samples // blocks
    model = as_built(max(1000, 4 * each), clips_per_source=1)
    model = model[: np.flatnonzero(np.asarray(model["outcome"]) == "kept")[each]].combine_chunks()
    sorted_by = sorted(get_rule_statistics(recorded_config(_CONFIG)).intersection(model.column_names))
    unread = [field.name for field in model.schema if field.type == pa.float64() and field.name not in sorted_by]
    model = with_columns(model, **{name: pa.repeat(1.0, len(model)) for name in unread if name not in ("t0_s", "t1_s")})
    rng, checksums, face_tracks, firsts = np.random.default_rng(0), [], [], []
    for block in range(blocks):
        keys = pc.binary_join_element_wise(f"channel-{block:05}", model["source_key"], "/")
        changed = {name: _renamed(model[name], block) for name in ("clip_id", "of_clip", "track")}
        changed |= {
            "source_key": keys,
            "path": keys,
            "stretches": _with_renamed_samples(model["stretches"].chunk(0), block),
        }
        factors = rng.uniform(0.98, 1.02, len(model))
        changed |= {
            name: pa.array((np.asarray(model[name]) * factors).astype(np.float16).astype(float), from_pandas=True)
            for name in sorted_by
        }
        rows = pa.table([changed.get(name, model[name]) for name in model.column_names], model.schema)
        checksums.append(hashlib.sha256(_save(ledger_path(dataset, block), rows).read_bytes()).hexdigest())
        kept = extract_sample_spans(rows, block)
        texts = pc.binary_join_element_wise("A close-up of person", kept["clip_id"], "who talks and smiles.", " ")
        _save(
            dataset / captions.captions_file(block),
            _fill(captions.SCHEMA, kept, caption=texts, caption_from="measured"),
        )
        unfit = pa.array((rng.random(each) < 0.01).astype(np.int8))
        fate = {
            "outcome": pa.array(["exported", "left out"]).take(unfit),
            "message": pa.array([None, "is too short"]).take(unfit),
        }
        _save(outcomes.fragment_path(export, block), _fill(outcomes.SCHEMA, kept, caption=texts, **fate))
        face_tracks.append(kept.filter(pc.equal(kept["clip_id"], kept["track"])))
        firsts.append(kept[:2].to_pylist())
    nothing = {"layer": "base", "bytes": 0, "sha256": "0" * 64, "index_sha256": "0" * 64}
    record = DatasetRecord(
        complete=True,
        config=_CONFIG,
        config_fingerprint="0" * 64,
        fingerprints={},
        licences=("CC-BY-4.0",),
        manifest=ManifestSummary.of("", blocks * model["of_clip"].null_count, model["of_clip"].null_count),
        shards=tuple(
            LayerFile(part=block, file=str(tar_path("", block)), samples=each, **nothing) for block in range(blocks)
        ),
        ledger=tuple(checksums),
    )
    record.save(dataset)
    add_to_inventory(dataset, map(captions.captions_file, range(blocks)))
    seen = pa.concat_tables(face_tracks).combine_chunks()
    who = pa.array(rng.integers(0, 2 + samples // _PERSON_SAMPLES, len(seen))).cast(pa.string())
    seen = _fill(people.SCHEMA, seen, lane_id=seen["track"], lane=0, person=who, sure=True, may_be=[], chosen=True)
    people.write_people(dataset, seen)
    copies = [
        worse | {"footage": worse["part"], "better_source": better["source_key"], "better_samples": [better["clip_id"]]}
        for (better, _), (_, worse) in zip(firsts, reversed(firsts), strict=True)
    ]
    worse_copies.write_copies(dataset, pa.Table.from_pylist(copies, worse_copies.SCHEMA))
    drops = [
        ReviewDecision(action="drop", of="clip", places=(get_face_span(row, row["clip_id"]),))
        for row, _ in firsts[:: -(-blocks // _DROPS)]
    ]
    write_decisions(
        dataset, [*drops, ReviewDecision(action="drop", of="person", places=choose_anchor_spans(seen[-1:]))]
    )
    find_people(dataset)
    ExportRecord(dataset=record.checksum, trainer="musubi", frames=81, caption=CAPTION, complete=True).write(
        export / EXPORT_RECORD_NAME
    )


def _fill(schema: pa.Schema, rows: pa.Table, **values: object) -> pa.Table:
    """The columns of ``schema`` from ``rows`` and ``values``, which are columns or constants. All others are null."""
    known = dict(zip(rows.column_names, rows.columns, strict=True)) | values
    cells = ((known.get(field.name), field.type) for field in schema)
    return pa.table(
        [cell if hasattr(cell, "type") else pa.repeat(pa.scalar(cell, kind), len(rows)) for cell, kind in cells], schema
    )


def _save(path: Path, table: pa.Table) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(table, path)
    return path


def _explain(build: Path) -> dict[str, float]:
    def from_disk(request: Request, start: StartResponse) -> list[bytes] | None:
        """The mock would hold all files in memory. It answers only for missing files, and lists nothing."""
        file = build / request.environ["PATH_INFO"].removeprefix(f"/{BUCKET}/build/")
        return list(send_file(file, request.environ)(request.environ, start)) if file.is_file() else None

    dataset, found = build / "dataset", dict[str, float]()
    first, last = (read_sample_spans(dataset, [block]) for block in (0, len(DatasetRecord.load(dataset).ledger) - 1))
    names = {"copy": last["clip_id"][1], "id": first["clip_id"][0], "source": last["source_key"][-1]}
    with s3_endpoint() as s3, s3.fault(f"^(GET|HEAD) /{BUCKET}/build/", from_disk):
        for kind, name in names.items():
            s3.lines.clear()
            before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            command = [sys.executable, "-m", "faceloom", "explain", f"s3://{BUCKET}/build", name.as_py()]
            subprocess.run(command, env=os.environ | s3.environment, stdout=subprocess.DEVNULL, check=True)
            if s3.count("prefix=build(/|%2F)dataset(/|%2F)(ledger|shards|telemetry|captions|catalogue)"):
                sys.exit("explain has listed a large folder, whose requests this benchmark cannot count")
            found[f"explain_{kind}_requests"] = len(s3.lines)
            found[f"explain_{kind}_cpu_s"] = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s
    return found | {"explain_requests": max(found[f"explain_{kind}_requests"] for kind in names)}


def _review(build: Path) -> dict[str, float]:
    with chromium() as browser:
        page, start = browser.new_page(viewport={"width": 1440, "height": 900}), time.perf_counter()
        with served(build) as server:
            page.goto(server.url)
            page.wait_for_selector(READY, timeout=600_000)
            seconds, process = time.perf_counter() - start, psutil.Process(server.process.pid)
            found = {"review_first_page_s": seconds, "review_cpu_s": sum(process.cpu_times()[:2])}
            return found | {
                "review_gib": process.memory_info().rss / 2**30,
                "review_cards": page.locator(".card").count(),
            }


if __name__ == "__main__":
    main()
