"""Report for ``faceloom what-if`` which samples other settings would add or remove.

The prediction runs the selection of samples again on the dataset's stored analysis. If only a subset of the videos was
used, ``scale`` extrapolates the totals to the dataset. Otherwise it is 1.
"""

import codecs
import csv
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

from faceloom.audit.prediction.dataset import ReselectionResult, reselect_dataset
from faceloom.audit.prediction.query import ReselectionQuery
from faceloom.audit.prediction.records import PredictedSample
from faceloom.curation.accounting.words import describe_sample_change
from faceloom.curation.config import CurationConfig
from faceloom.host.messages.numbers import format_footage
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import make_write_error
from faceloom.shards.contents.lookup import find_source_rows
from faceloom.shards.format.source_identity import SourceNames, format_video_time
from faceloom.storage.overwrite_guard import begins_with, refuse_foreign
from faceloom.storage.whole_files import replacement
from faceloom.text.cells import guarded

_CSV_HEADER = [field.name for field in fields(PredictedSample) if field.name != "dataset"]


@dataclass(frozen=True)
class SelectionReport:
    """The result of :func:`report_selection`.

    Attributes:
        found: The totals, for a single query.
        first: The first few samples that are new or gone.
        source_names: Gives the names by which the sources of these samples are printed.
    """

    found: ReselectionResult
    first: list[PredictedSample]
    source_names: SourceNames

    def as_json(self) -> dict[str, Any]:
        """Return the report as a JSON object. Its figures cover the videos that were selected again, and are not scaled
        up.
        """
        (totals,) = self.found.outlooks
        figures = {name: round(value, 6) if isinstance(value, float) else value for name, value in vars(totals).items()}
        blocks = {"blocks": self.found.blocks, "of_blocks": self.found.of_blocks, "scale": self.found.scale}
        return {**figures, **blocks, "changed_samples": [*map(asdict, self.first)]}

    def get_exact_totals(self) -> dict[str, float]:
        """Return the new sample count and kept seconds, which override the estimates from the stored statistics alone.

        The result is empty unless all videos were selected again.
        """
        (totals,) = self.found.outlooks
        new_totals = {"samples_now": totals.samples_after, "seconds_now": round(totals.seconds_after, 6)}
        return new_totals if self.found.scale == 1 else {}

    def format_lines(self) -> Iterator[str]:
        """Yield the report as text: the change in samples, what remains open, and the first samples that are new or gone."""
        result = self.found
        (totals,) = result.outlooks
        total_s = totals.seconds
        yield describe_sample_change(
            (totals.samples_before, totals.samples_after),
            (totals.seconds_before, totals.seconds_after),
            total_s,
            (totals.fates["new"], totals.fates["gone"]),
        )
        if result.scale != 1:
            estimated_samples = round(totals.samples_after * result.scale)
            estimated_s = totals.seconds_after * result.scale
            yield (
                f"this covers {format_footage(total_s)} of footage, "
                f"in {result.blocks} of {result.of_blocks} blocks; "
                f"the estimate for the whole dataset is about {estimated_samples:,} samples "
                f"({format_footage(estimated_s)}); "
                "increase --hours to cover more"
            )

        # `unsure` counts the samples that a measure has not seen, and `open_s` is the open footage that has no sample.
        if totals.unsure:
            unsure_text = pluralize(totals.unsure, "sample has", "samples have")
            yield (
                f"pending: {unsure_text} not been checked by all filters yet ({', '.join(sorted(totals.unseen))}), "
                "and may still be rejected"
            )
        if round(totals.open_s, 1):
            yield (
                f"pending: {format_footage(totals.open_s, total_s)} of footage was skipped by the analysis, "
                "so the counts above omit any samples that it would add; rebuild to find out"
            )

        # Explain why nothing changes. `instead` has the rejected seconds that are now lost for another reason.
        if not (totals.fates["new"] or totals.fates["gone"]):
            if other_reasons := [
                f"{format_footage(reason_s, total_s)} {reason}"
                for reason, reason_s in totals.instead.most_common(3)
                if round(reason_s, 1)
            ]:
                yield f"no sample changes, because the footage now goes unused for other reasons: {'; '.join(other_reasons)}"
            elif not round(totals.open_s, 1):
                yield "no sample changes, because all samples still pass, and rejected footage still fails the same filters"

        # `damage` has a message for each block whose analysis was unusable. Only the first is shown.
        yield from (f"note: {message}" for message in totals.damage[:1])

        for sample in self.first:
            note = "  (pending)" if sample.unseen else f": {sample.why}" if sample.why else ""
            span = f"{format_video_time(sample.t0_s)} to {format_video_time(sample.t1_s)}"
            source_name = self.source_names.format_row(vars(sample))
            change = "added" if sample.fate == "new" else "removed"
            yield f"  {change:7} {sample.clip_id}  {source_name}, {span}, face {sample.lane}{note}"
        if (num_omitted := totals.fates["new"] + totals.fates["gone"] - len(self.first)) and self.first:
            yield f"  and {num_omitted} more; pass --samples FILE to list all"


def report_selection(
    dataset: Path, config: CurationConfig, max_footage_s: float, limit: int, out: Path | None = None
) -> SelectionReport:
    """Predict which samples a dataset would have under ``config``.

    Args:
        max_footage_s: Use about this many seconds of the dataset's footage.
        limit: The maximum number of new or gone samples in the report.
        out: A CSV file to which all samples of that footage are written, including the unchanged ones, or None.

    Raises:
        UserError: If the dataset cannot be read, or if ``out`` cannot be written or is an existing file of another kind.
    """
    first_changes: list[PredictedSample] = []
    try:
        with ExitStack() as files:
            writer = None
            if out is not None:
                refuse_foreign(out, begins_with(",".join(_CSV_HEADER).encode()), "samples")
                writer = csv.writer(codecs.getwriter("utf-8")(files.enter_context(replacement(out.absolute()))))
                writer.writerow(_CSV_HEADER)

            def record_samples(samples: Sequence[PredictedSample]) -> None:
                first_changes.extend(
                    [sample for sample in samples if sample.fate != "same"][: limit - len(first_changes)]
                )
                if writer is not None:
                    writer.writerows(map(_make_csv_row, samples))

            result = reselect_dataset(dataset, [ReselectionQuery(config)], max_footage_s, record_samples)
    except OSError as error:
        if out is None:
            raise
        raise make_write_error(out, error, "pass another file with --samples") from None
    source_rows = find_source_rows(dataset, {sample.source_key for sample in first_changes})
    return SelectionReport(result, first_changes, SourceNames.from_rows(source_rows))


def _make_csv_row(sample: PredictedSample) -> list[object]:
    """Return the fields of a sample as CSV cells, with text escaped so that no spreadsheet runs it as a formula."""
    cells = asdict(sample) | {"unseen": " ".join(sample.unseen)}
    return [guarded(cell) if isinstance(cell, str) else cell for cell in map(cells.get, _CSV_HEADER)]
