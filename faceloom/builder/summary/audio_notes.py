"""Write the summary's notes on audio: unusable audio files, speech that was amplified, and samples with music."""

import heapq
from collections.abc import Iterator
from operator import itemgetter
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.builder.summary.cache import memoise
from faceloom.curation.audio.stored_music import ACOUSTICS_MEASURE, MIN_MUSIC_SCORE, MUSIC_COLUMN
from faceloom.curation.config import CurationConfig
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.source_identity import NAME_COLUMNS
from faceloom.shards.side_tables.measures import find_measure

_MAX_NAMED_SOURCES = 3


def describe_audio_issues(dataset: Path) -> Iterator[str]:
    """Yield notes on videos whose separate audio file could not be used, and on samples with amplified speech.

    Raises:
        UserError: If the ledger cannot be read.
    """
    unused_audio_rows: dict[tuple[str, str], dict[str, Any]] = {}
    num_amplified = 0
    most_amplified_rows: list[dict[str, Any]] = []
    ledger = LedgerTable(dataset)

    # The ledger's ``audio_unused`` says why a video's audio file was not used, and ``audio_gain_db`` by how much speech
    # was amplified. Both are null otherwise. Rows with the outcome ``kept`` are samples.
    for batch in ledger.iter_batches(["outcome", *NAME_COLUMNS, "audio_unused", "audio_gain_db"]):
        if "audio_unused" not in batch.column_names:
            continue
        for row in batch.filter(pc.is_valid(batch["audio_unused"])).to_pylist():
            unused_audio_rows[row["dataset"], row["source_key"]] = row
        amplified_rows = batch.filter(pc.and_(pc.equal(batch["outcome"], "kept"), pc.is_valid(batch["audio_gain_db"])))
        num_amplified += len(amplified_rows)
        most_amplified_rows = heapq.nlargest(
            1, most_amplified_rows + amplified_rows.to_pylist(), key=itemgetter("audio_gain_db", "source_key")
        )

    named_rows = [*unused_audio_rows.values()][:_MAX_NAMED_SOURCES]
    for source, row in zip(name_sources(ledger.root, named_rows), named_rows, strict=True):
        yield f"note: {source} was read without its audio file: {row['audio_unused']}"
    if len(unused_audio_rows) > _MAX_NAMED_SOURCES:
        yield (
            f"note: the same applies to {pluralize(len(unused_audio_rows) - _MAX_NAMED_SOURCES, 'more video')}; see "
            "the column audio_unused in the ledger (the table of per-video results)"
        )
    if num_amplified:
        (source,) = name_sources(ledger.root, most_amplified_rows)
        yield (
            f"note: speech was far too quiet in {pluralize(num_amplified, 'sample', grouped=True)}, and was amplified "
            f"along with its noise, most of all in {source} ({most_amplified_rows[0]['audio_gain_db']:.0f} dB); see "
            "the column audio_gain_db in the ledger (the table of per-video results)"
        )


def describe_music(dataset: Path, config: CurationConfig) -> list[str]:
    """Return a note if the build or a later ``faceloom measure`` has found music in some samples, or else an empty list."""
    # The measure that detects music is either in the build's settings, or was added later with a record of its own.
    added_measure = find_measure(dataset, ACOUSTICS_MEASURE)
    if added_measure is None and ACOUSTICS_MEASURE not in config.measures:
        return []

    # The note is cached in the dataset until its samples or the added measure's checksum change.
    return memoise(
        dataset, "music", lambda: [*_iter_music_note(SampleTable(dataset))], added_measure and added_measure.checksum
    )


def _iter_music_note(table: SampleTable) -> Iterator[str]:
    """Yield a note with the number of stored samples that have music, if there are any."""
    if MUSIC_COLUMN not in table.schema.names or not pa.types.is_floating(table.schema.field(MUSIC_COLUMN).type):
        return

    # The scope ``stored`` includes the samples that training leaves out, such as those dropped in review.
    batches = table.iter_batches([MUSIC_COLUMN], "stored")
    if num_with_music := sum(len(batch.filter(pc.field(MUSIC_COLUMN) > MIN_MUSIC_SCORE)) for batch in batches):
        yield (
            f"note: music plays in {num_with_music:,} of {pluralize(table.count('stored'), 'sample', grouped=True)}; "
            f'to exclude them, use export-clips --where "{MUSIC_COLUMN} <= {MIN_MUSIC_SCORE}"'
        )
