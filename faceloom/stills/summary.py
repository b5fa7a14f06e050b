"""Write the lines of a build's summary on its *stills*, which are single training images from photos or video frames."""

from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.host.messages.commands import escape_positional, format_command
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.stills import StillRow, get_stills_per_person
from faceloom.shards.format.source_identity import format_sources

_MAX_LISTED_RULES = 4


def describe_stills(dataset: Path, table: pa.Table, chosen: Sequence[StillRow], num_people: int) -> Iterator[str]:
    """Yield the summary lines: how many stills there are, how many people have too few, and what failed.

    Args:
        table: The contents of ``stills.parquet``, with one row per attempt. ``time_s`` is None for a photo, and
            ``rule`` names the filter that has rejected an image.
        chosen: The rows that exports get, each with its ``person``.
        num_people: The number of people who should have stills.
    """
    num_wanted = get_stills_per_person(table)
    counts_by_person = Counter(row["person"] for row in chosen)
    num_photos = sum(row["time_s"] is None for row in chosen)
    line = "stills: none"
    if chosen:
        counts_by_kind = {"photo": num_photos, "video frame": len(chosen) - num_photos}
        counts_text = " and ".join(
            pluralize(number, noun, grouped=True) for noun, number in counts_by_kind.items() if number
        )
        line = f"stills: {counts_text} of {pluralize(len(counts_by_person), 'person', 'people', grouped=True)}"
    if num_lacking := num_people - sum(number >= num_wanted for number in counts_by_person.values()):
        line += f"; {pluralize(num_lacking, 'person has', 'people have', grouped=True)} fewer than {num_wanted}"
    yield line

    # ``--stills`` turns on ``short_shots`` only in a new build. Without it, people in very short shots were never
    # found.
    if num_lacking and not DatasetRecord.load(dataset).config["people"].get("short_shots"):
        yield (
            "  this build was started without --stills; a new build with --reuse also searches the shots that "
            "are too short for a sample"
        )

    table = with_columns(table, source_key=format_sources(table))
    rejected_rows = (
        table.filter(pc.field("outcome") == "rejected").select(["still_id", "source_key", "time_s", "rule"]).to_pylist()
    )
    used_sources = set(table.filter(pc.field("outcome") == "kept")["source_key"].to_pylist())
    # A photo has a row for each face, and counts as rejected only if none of them was kept. Rejecting frames is the
    # usual way to find good ones, so they are reported only if somebody has too few stills.
    rule_by_photo = {
        row["source_key"]: row["rule"]
        for row in rejected_rows
        if row["time_s"] is None and row["source_key"] not in used_sources
    }
    rule_by_frame = {row["still_id"]: row["rule"] for row in rejected_rows if row["time_s"] is not None and num_lacking}
    for noun, rule_by_name in {"photo": rule_by_photo, "frame": rule_by_frame}.items():
        if rule_counts := Counter(rule_by_name.values()).most_common():
            counts_text = ", ".join(
                [f"{rule} {number:,}" for rule, number in rule_counts[:_MAX_LISTED_RULES]]
                + ["…"] * (len(rule_counts) > _MAX_LISTED_RULES)
            )
            example_name = next(name for name, rule in rule_by_name.items() if rule == rule_counts[0][0])
            command = format_command("explain", dataset, *escape_positional(example_name))
            yield (
                f"  {pluralize(len(rule_by_name), noun, grouped=True)} rejected ({counts_text}); to see why for "
                f"one of them, run: {command}"
            )

    if len(failed_rows := table.filter(pc.field("outcome") == "failed")):
        sources_text = pluralize(len(failed_rows["source_key"].unique()), "file", grouped=True)
        yield f"  {sources_text} could not be read ({failed_rows['reason'][0]}); to try again, add --retry-failed"
