"""What ``faceloom what-if`` says of a selection that was run again."""

import codecs
import csv
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

from faceloom.audit._reselect.block import ReselectionQuery
from faceloom.audit._reselect.dataset import ReselectionResult, reselect_dataset
from faceloom.audit._reselect.outlook import PredictedSample
from faceloom.curation._time.words import describe_sample_change, format_footage_duration, format_video_time
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.inputs.cell_values import guarded
from faceloom.storage._whole_files import replacement
from faceloom.storage.overwriting import begins_with, refuse_foreign

_HEADINGS = [each.name for each in fields(PredictedSample)]


@dataclass(frozen=True)
class SelectionReport:
    """What was ``found``, and the ``first`` samples that come or go."""

    found: ReselectionResult
    first: list[PredictedSample]

    def as_json(self) -> dict[str, Any]:
        """The figures are those of the clips that were selected again."""
        (outlook,) = self.found.outlooks
        figures = {
            name: round(value, 6) if isinstance(value, float) else value for name, value in vars(outlook).items()
        }
        blocks = {"blocks": self.found.blocks, "of_blocks": self.found.of_blocks, "scale": self.found.scale}
        return {**figures, **blocks, "changed_samples": [*map(asdict, self.first)]}

    def get_exact_totals(self) -> dict[str, float]:
        """What corrects the figures that the ledger alone gives; nothing, unless all clips were selected again."""
        (outlook,) = self.found.outlooks
        after = {"samples_now": outlook.samples_after, "seconds_now": round(outlook.seconds_after, 6)}
        return after if self.found.scale == 1 else {}

    def format_lines(self) -> Iterator[str]:
        """The same as text."""
        found = self.found
        (outlook,), whole_s = found.outlooks, found.outlooks[0].seconds
        yield describe_sample_change(
            (outlook.samples_before, outlook.samples_after),
            (outlook.seconds_before, outlook.seconds_after),
            whole_s,
            (outlook.fates["new"], outlook.fates["gone"]),
        )
        if found.scale != 1:
            samples = round(outlook.samples_after * found.scale)
            seconds = outlook.seconds_after * found.scale
            yield (
                f"this is from {format_footage_duration(whole_s, whole_s)} of footage, in {found.blocks} of {found.of_blocks} blocks; "
                f"all would give about {samples:,} ({format_footage_duration(seconds, seconds)}); --hours takes more"
            )
        if outlook.unsure:
            unsure = pluralize(outlook.unsure, "of them has", "of them have")
            yield f"open: {unsure} not been measured yet ({', '.join(sorted(outlook.unseen))}), and may still be rejected"
        if round(outlook.open_s, 1):
            yield f"open: {format_footage_duration(outlook.open_s, whole_s)} without a sample were not analysed far enough to tell"
        if not (outlook.fates["new"] or outlook.fates["gone"]):
            if others := [
                f"{format_footage_duration(s, whole_s)} {why}"
                for why, s in outlook.instead.most_common(3)
                if round(s, 1)
            ]:
                yield f"no sample changes, because the time is now lost for other reasons: {'; '.join(others)}"
            elif not round(outlook.open_s, 1):
                yield "no sample changes, because all still pass, and what was lost still breaks the same rules"
        yield from (f"note: {message}" for message in outlook.damage[:1])
        for each in self.first:
            note = "  (open)" if each.unseen else f": {each.why}" if each.why else ""
            span = f"{format_video_time(each.t0_s)} to {format_video_time(each.t1_s)}"
            yield f"  {each.fate:4} {each.clip_id}  {each.source_key}, {span}, lane {each.lane}{note}"
        if (more := outlook.fates["new"] + outlook.fates["gone"] - len(self.first)) and self.first:
            yield f"  and {more} more; --samples FILE lists all"


def report_selection(
    dataset: Path, config: CurationConfig, most_s: float, limit: int, out: Path | None = None
) -> SelectionReport:
    """What ``config`` would give, from about ``most_s`` of footage, with the first ``limit`` samples that come or go.

    All samples are written to the CSV file ``out``, if it is given. Raises :class:`UserError`.
    """
    first: list[PredictedSample] = []
    try:
        with ExitStack() as files:
            table = None
            if out is not None:
                refuse_foreign(out, begins_with(",".join(_HEADINGS).encode()), "samples")
                table = csv.writer(codecs.getwriter("utf-8")(files.enter_context(replacement(out.absolute()))))
                table.writerow(_HEADINGS)

            def name(samples: Sequence[PredictedSample]) -> None:
                first.extend([each for each in samples if each.fate != "same"][: limit - len(first)])
                if table is not None:
                    table.writerows(map(_cells, samples))

            return SelectionReport(reselect_dataset(dataset, [ReselectionQuery(config)], most_s, name), first)
    except OSError as error:
        raise UserError(f"cannot write --samples {out}: {error.strerror}; choose another file") from None


def _cells(sample: PredictedSample) -> list[object]:
    cells = asdict(sample) | {"unseen": " ".join(sample.unseen)}
    return [guarded(cell) if isinstance(cell, str) else cell for cell in cells.values()]
