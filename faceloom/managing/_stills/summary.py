"""What the summary of a build says of its stills."""

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host._commands import escape_positional, format_command
from faceloom.host._plural import pluralize
from faceloom.shards._decisions.stills import StillRow, get_stills_per_person
from faceloom.shards.dataset import DatasetRecord

_REASONS = 4


def describe_stills(dataset: Path, table: pa.Table, chosen: Sequence[StillRow], people: int) -> Iterator[str]:
    """``chosen`` are the rows of ``table`` that exports get. So many ``people`` should have some."""
    wanted = get_stills_per_person(table)
    of_each = Counter(row["person"] for row in chosen)
    photos = sum(row["time_s"] is None for row in chosen)
    line = "stills: none"
    if chosen:
        kinds = {"photo": photos, "video frame": len(chosen) - photos}
        told = " and ".join(pluralize(number, noun, grouped=True) for noun, number in kinds.items() if number)
        line = f"stills: {told} of {pluralize(len(of_each), 'person', 'people', grouped=True)}"
    if short := people - sum(number >= wanted for number in of_each.values()):
        line += f"; {pluralize(short, 'person has', 'people have', grouped=True)} fewer than {wanted}"
    yield line
    if short and not DatasetRecord.load(dataset).config["people"].get("short_shots"):
        yield "  this build was begun without --stills; a new one with --reuse also searches shots too short for a clip"
    rejected = (
        table.filter(pc.field("outcome") == "rejected").select(["still_id", "source_key", "time_s", "rule"]).to_pylist()
    )
    used = set(table.filter(pc.field("outcome") == "kept")["source_key"].to_pylist())
    # A photo has a row for each face.
    # Rejected frames are the usual way to good ones, so they matter only if too few were found.
    of_photos = {
        row["source_key"]: row["rule"] for row in rejected if row["time_s"] is None and row["source_key"] not in used
    }
    of_frames = {row["still_id"]: row["rule"] for row in rejected if row["time_s"] is not None and short}
    for noun, by_name in {"photo": of_photos, "frame": of_frames}.items():
        if rules := Counter(by_name.values()).most_common():
            told = ", ".join(
                [f"{rule} {number:,}" for rule, number in rules[:_REASONS]] + ["…"] * (len(rules) > _REASONS)
            )
            first = next(name for name, rule in by_name.items() if rule == rules[0][0])
            command = format_command("explain", dataset, *escape_positional(first))
            yield f"  {pluralize(len(by_name), noun, grouped=True)} rejected ({told}); for one of them: {command}"
    if len(failed := table.filter(pc.field("outcome") == "failed")):
        sources = pluralize(len(failed["source_key"].unique()), "source", grouped=True)
        yield f"  {sources} could not be read ({failed['reason'][0]}); to try again, add --retry-failed"
