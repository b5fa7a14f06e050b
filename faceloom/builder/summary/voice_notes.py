"""Write the summary's notes on where the voice came from: separate audio files, and files that have only audio."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pyarrow.compute as pc

from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.format.source_identity import NAME_COLUMNS

_MAX_NAMED_SOURCES = 3

type _Source = tuple[str, str]
"""The dataset and the source key of a video."""


def describe_voice_sources(dataset: Path) -> Iterator[str]:
    """Yield notes that count the videos whose audio a file has or has not replaced, and the files without video.

    Raises:
        UserError: If the ledger cannot be read.
    """
    replaced: dict[_Source, dict[str, Any]] = {}
    with_audio_file: dict[_Source, dict[str, Any]] = {}
    audio_only: dict[_Source, dict[str, Any]] = {}
    ledger = LedgerTable(dataset)
    is_sample = pc.field("outcome") == "kept"

    # ``audio_replaced`` is null unless a video has both audio of its own and an audio file.
    for batch in ledger.iter_batches(["outcome", "rule", *NAME_COLUMNS, "audio_replaced"]):
        if "audio_replaced" not in batch.column_names:
            continue
        for rows, condition in (
            (replaced, is_sample & (pc.field("audio_replaced") == 1)),
            (with_audio_file, is_sample & pc.field("audio_replaced").is_valid()),
            (audio_only, pc.field("rule") == "audio_only"),
        ):
            rows.update({(row["dataset"], row["source_key"]): row for row in batch.filter(condition).to_pylist()})

    def count_and_name(rows: Sequence[dict[str, Any]], noun: str) -> str:
        names = [*name_sources(ledger.root, rows[:_MAX_NAMED_SOURCES]), *["…"] * (len(rows) > _MAX_NAMED_SOURCES)]
        return f"{pluralize(len(rows), noun, grouped=True)} ({', '.join(names)})"

    if replaced:
        yield (
            f"note: a separate audio file replaced the audio of {count_and_name([*replaced.values()], 'video')}; see "
            "the column audio_replaced in the ledger (the table of per-video results)"
        )
    if unreplaced := [row for source, row in with_audio_file.items() if source not in replaced]:
        yield (
            f"note: the audio file of {count_and_name(unreplaced, 'video')} was not used, because it has no cleaner "
            "recording of the video's speech; to insist on a file, name it in the column audio of a video list"
        )
    if audio_only:
        yield (
            f"note: only audio was found in {count_and_name([*audio_only.values()], 'file')}; to use such a file, give "
            "it the name of its video with the extension .m4a, or name it in the column audio of a video list"
        )
