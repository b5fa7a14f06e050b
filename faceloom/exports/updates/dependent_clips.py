"""Find the exported clips that contain something from a sample which the export may no longer include."""

from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from itertools import chain
from pathlib import Path

import pyarrow as pa

from faceloom.exports.clip_ids import ClipIds
from faceloom.exports.migrations.fragments import list_clips_with_unknown_drivers
from faceloom.exports.outcomes import drivers_of
from faceloom.exports.record import ExportRecord
from faceloom.exports.reference_origins import REFERENCE_KINDS, has_origins
from faceloom.exports.references.samples import group_by_licence
from faceloom.exports.split import ExportSplit
from faceloom.exports.states import UNCHOSEN_MESSAGE, ClipExportState, ExportExclusionReason, read_state
from faceloom.exports.updates.actions import Scope
from faceloom.exports.updates.migrations import may_mix_licences
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys

REFERENCE_COLUMNS = [f"{kind}_sample" for kind in REFERENCE_KINDS]
"""The columns that name the samples from which a clip has its reference image and voice."""


class ReferenceChecker:
    """Checks the references and paired videos of an export's clips against the dataset.

    Args:
        base: The dataset's record.
        record: The options that the export is to have.
        chosen_ids: The ids of the clips that the export's condition or selection includes, if they are known.
        split: The side of each sample, if the export holds people out.
    """

    def __init__(
        self,
        dataset: Path,
        base: DatasetRecord,
        record: ExportRecord,
        scope: Scope,
        chosen_ids: frozenset[str] | None,
        split: ExportSplit | None,
    ) -> None:
        self._dataset = dataset
        self._base = base
        self._record = record
        self._target = record.target
        self._scope = scope
        self._chosen_ids = chosen_ids
        self._split = split

    def find_bereft(self, stored_samples: pa.Table | None, fragment: pa.Table, erased_ids: set[str]) -> Iterator[str]:
        """Yield the ids of the clips whose reference image, voice or paired video may come from footage that the
        dataset has lost.

        Args:
            stored_samples: The samples that the dataset has in this block. If None, nothing is yielded.
            erased_ids: The clips of this fragment that the dataset no longer has.
        """
        if stored_samples is None:
            return
        yield from (
            clip_id for clip_id, reference_id in _iter_loans(fragment) if reference_id not in self._stored_clip_ids
        )

        # Without recorded lenders, any clip from the source of an erased one may have borrowed from it.
        if erased_ids and self.is_untraced(fragment):
            rows = fragment.to_pylist()
            erased_sources = {row["source_key"] for row in rows if row["clip_id"] in erased_ids}
            yield from (row["clip_id"] for row in rows if row["source_key"] in erased_sources)

        if self._target.paired and self._scope == "takedowns":
            yield from list_clips_with_unknown_drivers(fragment)
            corpora = stored_samples["dataset"].unique().to_pylist()
            yield from (
                clip_id for clip_id, path in drivers_of(fragment).items() if self.taken_down.has_file(path, corpora)
            )

    def find_borrowers(
        self, fragment: pa.Table, left_out: Mapping[str, ExportExclusionReason], get_hidden_ids: Callable[[], set[str]]
    ) -> Iterator[str]:
        """Yield the ids of the clips whose reference image or voice may come from a sample that the export must no
        longer include.

        Such a lender is left out or not chosen, or has another licence or side than the clip.

        Args:
            get_hidden_ids: Returns the ids of the samples that must not lend. It is called only if a clip has a lender.
        """
        for clip_id, reference_id in _iter_loans(fragment):
            is_unchosen = self._chosen_ids is not None and reference_id not in self._chosen_ids
            if (
                reference_id in get_hidden_ids()
                or is_unchosen
                or self._licence_groups.get(reference_id) != self._licence_groups.get(clip_id)
                or (self._split is not None and not self._split.can_be_reference(reference_id, clip_id))
            ):
                yield clip_id

        # Without recorded lenders, any clip from the source of a dropped sample may have borrowed from it. For an
        # exported clip, only drops that the rows do not reflect yet count. For a set-aside clip, all drops do.
        if left_out and self.is_untraced(fragment):
            rows = fragment.to_pylist()
            sources_with_drops = set()
            sources_with_new_drops = set()
            for row in rows:
                if (reason := left_out.get(row["clip_id"])) and reason.state is ClipExportState.DROPPED:
                    sources_with_drops.add(row["source_key"])
                    if read_state(row) is not ClipExportState.DROPPED and row["message"] not in (
                        reason.message,
                        UNCHOSEN_MESSAGE,
                    ):
                        sources_with_new_drops.add(row["source_key"])
            suspect_sources_by_state = {
                ClipExportState.EXPORTED: sources_with_new_drops,
                ClipExportState.ASIDE: sources_with_drops,
            }
            yield from (
                row["clip_id"] for row in rows if row["source_key"] in suspect_sources_by_state.get(read_state(row), ())
            )

    def is_untraced(self, fragment: pa.Table) -> bool:
        """Return whether a fragment's clips have reference images, but no column says where they come from.

        Each image may then come from any sample of the same source and block.
        """
        return "reference" in self._target.parts and not has_origins(fragment)

    @cached_property
    def _licence_groups(self) -> dict[str, int]:
        """A number for each sample's licence, by id. Samples with the most common licence are omitted.

        It is filled only if a reference may have another licence than its clip, as after a correction of the input
        list. Otherwise it is empty.
        """
        # The dataset's `history` records any change since it was first complete, which may have been one of licences.
        may_differ = self._base.history or may_mix_licences(self._record)
        must_check = may_differ and self._scope in ("all", "run")
        return group_by_licence(self._dataset, self._base.manifest.blocks) if must_check else {}

    @cached_property
    def _stored_clip_ids(self) -> ClipIds:
        """The ids of all samples that the dataset stores, without those that were taken down."""
        samples = LedgerTable(self._dataset, range(self._base.manifest.blocks)).iter_samples(
            ["dataset"], self.taken_down
        )
        return ClipIds(chain.from_iterable(rows["clip_id"].to_pylist() for rows in samples))

    @cached_property
    def taken_down(self) -> TakedownKeys:
        """The footage that takedowns keep out of the dataset."""
        return read_takedown_keys(self._dataset)


def _iter_loans(fragment: pa.Table) -> Iterator[tuple[str, str]]:
    """Yield ``(clip id, lender id)`` for each reference image and voice whose origin the fragment records."""
    for column in REFERENCE_COLUMNS if has_origins(fragment) else ():
        yield from zip(*fragment.select(["clip_id", column]).drop_null().to_pydict().values(), strict=True)
