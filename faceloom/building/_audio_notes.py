"""Says which audio files a build could not use, and how much speech it turned up."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._batches import Fragments
from faceloom.host._plural import counted

_NAMED = 3


def audio_lines(dataset: Path) -> Iterator[str]:
    """The notes for the ledger of ``dataset``. Raises :class:`UserError` if it cannot be read."""
    unused: dict[str, str] = {}
    raised, most = 0, (0.0, "")
    for batch in Fragments(dataset).batches(["outcome", "source_key", "audio_unused", "audio_gain_db"]):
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
        yield f"note: so were {counted(len(unused) - _NAMED, 'more video')}; see the ledger's column audio_unused"
    if raised:
        yield (
            f"note: speech was far too quiet in {counted(raised, 'sample', grouped=True)}, and was turned up with its "
            f"noise, most in {most[1]} ({most[0]:.0f} dB); see the ledger's column audio_gain_db"
        )
