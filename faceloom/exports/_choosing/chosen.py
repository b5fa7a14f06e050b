"""The clips that caps and ``--take`` have chosen for an export.

They are stored in ``chosen.parquet`` before the first is cut, because the same options choose others once footage is added or
taken down, or copies are found. What was chosen stays. Only parts that are new to the export can add to it.

The samples that were unwanted at the time, such as other people's, are stored too. If there are more of them later, other
clips take their place. If some are wanted again, all clips are chosen afresh: else there would be no room for them.
A drop does neither, since the reviewer has seen the clips as they are: a dropped clip keeps its place. One that was dropped
before the choice may take what room is left once it is restored, and so may a clip that comes to meet ``--where``.
What a reviewer has cut is always chosen.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.curation._select.clip_lengths import _TIMESTAMP_ERROR_S
from faceloom.errors import UserError
from faceloom.exports._states import UNCHOSEN_MESSAGE
from faceloom.exports.outcomes import _read_fragments
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.cuts import find_recut_sample_ids, read_cut_samples
from faceloom.shards._decisions.left_out import filter_still_left_out, get_always_left_out_ids
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._selecting.choosing import choose_samples
from faceloom.shards._selecting.composition import describe_selection
from faceloom.shards._selecting.selection import SampleQuota
from faceloom.shards._selecting.traits import mask_matching_samples, read_traits
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import parquet_source, write_table

_NAME = "chosen.parquet"


@dataclass(frozen=True)
class ExportClipChoice:
    """The chosen clips of each part of the dataset, and lines that tell of them."""

    parts: tuple[frozenset[str], ...]
    notes: tuple[str, ...]
    unwanted: tuple[str, ...] = ()
    dropped: tuple[str, ...] = ()

    def save(self, out: Path) -> None:
        """Write the choice into the export, whole or not at all."""
        ids = [clip for part in self.parts for clip in sorted(part)]
        columns = {"clip_id": pa.array([*ids, *self.unwanted, *self.dropped], pa.string())}
        if self.unwanted or self.dropped:
            columns["chosen"] = pa.array(
                [True] * len(ids) + [False] * len(self.unwanted) + [None] * len(self.dropped), pa.bool_()
            )
        write_table(out / _NAME, pa.table(columns, metadata={"parts": str(len(self.parts))}))


def select_export_clips(
    dataset: Path,
    base: DatasetRecord,
    out: Path,
    selection: SampleQuota,
    where: str | None,
    seconds: Sequence[float],
    done: Collection[int],
) -> ExportClipChoice:
    """The clips for the export ``out``, each of which lasts the longest of the ascending ``seconds`` that its sample has.

    The parts ``done`` are cut already. Raises :class:`UserError` if no clip is chosen, or if those of an earlier run
    cannot be chosen again.
    """
    traits = read_traits(dataset, base)
    fitting = np.searchsorted(seconds, traits.seconds + _TIMESTAMP_ERROR_S, "right")
    traits = replace(traits, seconds=np.array(seconds)[np.maximum(fitting - 1, 0)])
    table = SampleTable(dataset, base)
    allowed = mask_matching_samples(table, traits, where, may_be_none=bool(done))
    ids = [rows["clip_id"].combine_chunks() for rows in ClipTable(dataset, range(base.manifest.blocks)).iter_samples()]
    stored, decided = _read(out) or (pa.table({"clip_id": pa.array([], pa.string())}), 0)
    was_unwanted = was_dropped = np.zeros(len(traits), bool)
    if "chosen" in stored.column_names:
        was_unwanted = traits.mask_clips(stored["clip_id"].filter(pc.invert(stored["chosen"])))
        was_dropped = traits.mask_clips(stored["clip_id"].filter(pc.is_null(stored["chosen"])))
    before = traits.mask_clips(stored["clip_id"]) & ~was_unwanted & ~was_dropped
    left_out = table.read_left_out()
    is_dropped = traits.mask_clips(table.sources.dropped["clip_id"])
    is_unwanted = (traits.mask_clips(get_always_left_out_ids(left_out)) & ~is_dropped) | (is_dropped & was_unwanted)
    allowed = allowed & ~is_unwanted
    before |= traits.mask_clips(
        pa.array(find_recut_sample_ids(dataset, traits.clip_id.filter(before & is_unwanted).to_pylist()), pa.string())
    )
    afresh = not decided or np.any(was_unwanted & allowed)
    new = allowed & ~is_dropped
    if not afresh and not np.any(before & ~allowed):
        new &= traits.mask_clips(pa.chunked_array(ids[decided:], pa.string())) | was_dropped
    before = np.zeros(len(traits), bool) if afresh else before & allowed
    before |= (
        allowed & ~is_dropped & traits.mask_clips(read_cut_samples(dataset, ReplacedRows(dataset, base))["clip_id"])
    )
    # A worse copy would use up a part of the amounts.
    new &= ~traits.mask_clips(filter_still_left_out(left_out, traits.clip_id.filter(~allowed))["clip_id"])
    taken = (
        choose_samples(traits, selection, new, before)
        if new.any() or not (decided or (is_unwanted | is_dropped).any())
        else before
    )
    chosen = frozenset(traits.clip_id.filter(taken).to_pylist())
    parts = tuple(chosen.intersection(of_part.to_pylist()) for of_part in ids)
    if not decided and any(held != parts[part] for part, held in read_previous_choice(out, done).items()):
        raise UserError(f"{selection} selects other clips now than those that {out} holds; choose another --out")
    notes = describe_selection(traits, selection, allowed & ~is_dropped, taken & ~is_dropped)
    if not afresh:
        # The caps need not be why there is less: what was taken down is not replaced.
        notes = (notes[0], "note: the clips of earlier runs stay chosen; to choose afresh, export to another folder")
    waiting = (is_dropped | ~allowed) & ~is_unwanted & ~taken
    others = (tuple(traits.clip_id.filter(each).to_pylist()) for each in (is_unwanted, waiting))
    return ExportClipChoice(parts, notes, *others)


def read_previous_choice(out: Path, parts: Collection[int]) -> dict[int, frozenset[str]]:
    """The clips that were chosen when each of these committed ``parts`` was last updated."""
    return {
        part: frozenset(
            rows["clip_id"].filter(pc.not_equal(rows["message"].fill_null(""), UNCHOSEN_MESSAGE)).to_pylist()
        )
        for part, rows in _read_fragments(out, parts, ["clip_id", "message"])
    }


def forget_taken_down(dataset: Path, out: Path) -> None:
    """Remove the ids of clips that were taken down from the choice of ``out``, if it has one."""
    if (found := _read(out)) is None:
        return
    stored = found[0]
    taken_down = kept_out(dataset)
    left = [rows["clip_id"].combine_chunks() for rows in ClipTable(dataset).iter_samples((), taken_down)]
    write_table(out / _NAME, stored.filter(pc.is_in(stored["clip_id"], pa.chunked_array(left, pa.string()))))


def _read(out: Path) -> tuple[pa.Table, int] | None:
    """The stored clips, and the number of parts that they were chosen from."""
    path = out / _NAME
    try:
        table = pq.read_table(parquet_source(path), page_checksum_verification=True)
        return table.select(["clip_id", *{"chosen"}.intersection(table.column_names)]), int(
            (table.schema.metadata or {})[b"parts"]
        )
    except FileNotFoundError:
        return None
    except (pa.ArrowException, OSError, KeyError, ValueError) as error:
        reason = (str(error).splitlines() or [type(error).__name__])[0]
        raise UserError(f"{path} cannot be read ({reason}); delete it and run the same command again") from None
