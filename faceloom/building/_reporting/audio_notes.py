"""Says which audio files a build could not use, how much speech it turned up, and how much has music."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._remembering import memoise_in_catalogue
from faceloom.curation.config import CurationConfig
from faceloom.host._plural import pluralize
from faceloom.managing._music import ACOUSTICS_MEASURE, MIN_MUSIC_SCORE, MUSIC_COLUMN
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._side_tables.measures import find_measure

_NAMED = 3


def describe_audio_issues(dataset: Path) -> Iterator[str]:
    """The notes for the ledger of ``dataset``. Raises :class:`UserError` if it cannot be read."""
    unused: dict[str, str] = {}
    raised = 0
    most = (0.0, "")
    for batch in ClipTable(dataset).iter_batches(["outcome", "source_key", "audio_unused", "audio_gain_db"]):
        if "audio_unused" not in batch.column_names:
            continue
        for row in batch.filter(pc.is_valid(batch["audio_unused"])).to_pylist():
            unused[row["source_key"]] = row["audio_unused"]
        louder = batch.filter(pc.and_(pc.equal(batch["outcome"], "kept"), pc.is_valid(batch["audio_gain_db"])))
        raised += len(louder)
        most = max([most, *zip(louder["audio_gain_db"].to_pylist(), louder["source_key"].to_pylist(), strict=True)])
    for source, why in [*unused.items()][:_NAMED]:
        yield f"note: {source} was read without its audio file: {why}"
    if len(unused) > _NAMED:
        yield f"note: so were {pluralize(len(unused) - _NAMED, 'more video')}; see the ledger's column audio_unused"
    if raised:
        yield (
            f"note: speech was far too quiet in {pluralize(raised, 'sample', grouped=True)}, and was turned up with its "
            f"noise, most in {most[1]} ({most[0]:.0f} dB); see the ledger's column audio_gain_db"
        )


def describe_music(dataset: Path, config: CurationConfig) -> list[str]:
    """A note if samples of ``dataset`` have music, whether the build or ``faceloom measure`` found it."""
    later = find_measure(dataset, ACOUSTICS_MEASURE)
    if later is None and ACOUSTICS_MEASURE not in config.measures:
        return []
    return memoise_in_catalogue(
        dataset, "music", lambda: [*_count_music(SampleTable(dataset))], later and later.checksum
    )


def _count_music(table: SampleTable) -> Iterator[str]:
    if MUSIC_COLUMN not in table.schema.names or not pa.types.is_floating(table.schema.field(MUSIC_COLUMN).type):
        return
    batches = table.iter_batches([MUSIC_COLUMN], "stored")
    if found := sum(len(batch.filter(pc.field(MUSIC_COLUMN) > MIN_MUSIC_SCORE)) for batch in batches):
        yield (
            f"note: music plays in {found:,} of {pluralize(table.count('stored'), 'sample', grouped=True)}; to leave "
            f'them out, use export-clips --where "{MUSIC_COLUMN} <= {MIN_MUSIC_SCORE}"'
        )
