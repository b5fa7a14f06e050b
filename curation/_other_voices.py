"""Which clips of a dataset have another voice than that of their person."""

from collections import Counter
from pathlib import Path

from faceloom.curation._audio.roles import LISTENING_COLUMN, MEASURE, OVERLAP_COLUMN, other_voice
from faceloom.curation._measured import measured_rows
from faceloom.curation.ledger import read_fragments
from faceloom.host._plural import counted
from faceloom.shards.dataset import DatasetRecord, ledger_path


def shared_audio(dataset: Path, part: int) -> dict[str, str]:
    """The clips of ``part`` in which the measure ``speaker`` has found another voice, each with the reason.

    Raises :class:`UserError` if the measuring is unfinished.
    """
    rows = measured_rows(dataset, part, MEASURE, [LISTENING_COLUMN, OVERLAP_COLUMN])
    return {row["clip_id"]: reason for row in rows if (reason := other_voice(row))}


def samples_with_other_voice(dataset: Path) -> str | None:
    """Their number and the reasons, in words; None if there are none. Raises like :func:`shared_audio`."""
    reasons: Counter[str] = Counter()
    for part in range(DatasetRecord.load(dataset).manifest.blocks):
        if found := shared_audio(dataset, part):
            (ledger,) = read_fragments([ledger_path(dataset, part)], ["clip_id", "outcome"])
            kept = (row["clip_id"] for row in ledger.to_pylist() if row["outcome"] == "kept")
            reasons.update(found[clip_id] for clip_id in kept if clip_id in found)
    each = ", ".join(f"{samples:,} × {reason}" for reason, samples in reasons.most_common())
    return f"{counted(reasons.total(), 'sample', grouped=True)} with another voice ({each})" if reasons else None
