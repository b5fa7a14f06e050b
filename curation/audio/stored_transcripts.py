"""Read the transcripts of a dataset's samples."""

from collections.abc import Collection
from pathlib import Path

from faceloom.curation.audio.transcript import (
    CONFIDENCE_COLUMN,
    LANGUAGE_COLUMN,
    TRANSCRIPT_MEASURE,
    WORDS_COLUMN,
    Transcript,
)
from faceloom.errors import UserError
from faceloom.shards.contents.measure_rows import read_measure_rows


def read_transcripts(dataset: Path, block: int, clip_ids: Collection[str]) -> dict[str, Transcript]:
    """Return the transcripts of those of these samples that have one, keyed by id. They come from curation or from
    ``faceloom measure``.

    Raises:
        UserError: If a transcript is damaged, or if transcription is unfinished or out of date.
    """
    wanted_ids = set(clip_ids)
    transcripts = {}
    # Read the confidence separately, because a user's own measure of this name need not have that column.
    confidence_by_id = {
        row["clip_id"]: row.get(CONFIDENCE_COLUMN)
        for row in read_measure_rows(dataset, block, TRANSCRIPT_MEASURE, [CONFIDENCE_COLUMN])
    }
    for row in read_measure_rows(dataset, block, TRANSCRIPT_MEASURE, [WORDS_COLUMN, LANGUAGE_COLUMN]):
        if row["clip_id"] in wanted_ids and row[WORDS_COLUMN] is not None:
            try:
                language = row.get(LANGUAGE_COLUMN) or ""
                confidence = confidence_by_id.get(row["clip_id"])
                transcripts[row["clip_id"]] = Transcript.from_json(language, row[WORDS_COLUMN], confidence)
            except (ValueError, TypeError) as error:
                raise UserError(
                    f"{dataset}: {WORDS_COLUMN} of sample {row['clip_id']} is not in the format that the transcript "
                    f"measure writes ({error})"
                ) from None
    return transcripts
