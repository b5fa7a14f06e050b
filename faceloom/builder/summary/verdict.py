"""Report the end of a build to scripts: whether it has met the user's limits, and its summary as JSON.

The *yield* is the fraction of the footage's seconds that became samples. ``result`` counts the manifest's entries, each
of which is kept, rejected by a filter, or failed with an error. ``exported`` counts the clips that were written for a
trainer, and its ``clips`` is None if there is no export.
"""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from faceloom.builder.result import BuildResult, ExportSummary, describe_failure
from faceloom.errors import UserError
from faceloom.runtime.logs import JSON_ONLY

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class BuildSuccessLimits:
    """The fractions of ``--min-yield`` and ``--max-failed``, or None. They decide only the exit code, and are not stored."""

    min_yield: float | None = None
    max_failed: float | None = None

    def __post_init__(self) -> None:
        for option, fraction in {"--min-yield": self.min_yield, "--max-failed": self.max_failed}.items():
            if fraction is not None and not 0 <= fraction <= 1:
                raise UserError(f"{option} {fraction:g}: pass a fraction from 0 to 1, such as 0.2 for 20 %")

    def list_breaches(self, result: BuildResult, exported: ExportSummary) -> Iterator[str]:
        """Yield a message for each limit that the build violates. If no footage could be read, the yield counts as 0.

        ``--max-failed`` applies to curation and to the export separately.
        """
        if self.min_yield is not None and (yield_fraction := _compute_yield(result) or 0.0) < self.min_yield:
            yield (
                f"the yield is {_format_fraction(yield_fraction, self.min_yield)} ({result.seconds_out:.1f} of "
                f"{result.seconds_in:.1f} s), below --min-yield {self.min_yield:g}"
            )
        num_export_clips = (exported.clips or 0) + exported.failed
        for num_failed, num_clips, noun in (
            (result.failed, result.clips, "videos"),
            (exported.failed, num_export_clips, "clips in the export"),
        ):
            if self.max_failed is not None and num_failed and num_failed / num_clips > self.max_failed:
                yield (
                    f"the fraction of failed {noun} is {_format_fraction(num_failed / num_clips, self.max_failed)} "
                    f"({num_failed} of {num_clips}), above --max-failed {self.max_failed:g}"
                )


def report_build_verdict(
    result: BuildResult, exported: ExportSummary, limits: BuildSuccessLimits, printed_lines: Sequence[str]
) -> dict[str, Any]:
    """Log the build's totals, and return what ``build --json`` prints.

    Args:
        printed_lines: The lines that were printed for the user. The notes and the next command are extracted from them.
    """
    breaches = list(limits.list_breaches(result, exported))
    failure = describe_failure(result)
    totals = _count_totals(result, exported)
    # ``failure`` says why the build as a whole has failed, and may name a source file. The logged line names none, so a
    # takedown need not erase it. ``JSON_ONLY`` keeps the line out of the human-readable log.
    faults = ["no samples were made"] * bool(failure) + breaches
    message = f"build failed: {'; '.join(faults)}" if faults else "build complete"
    logger.log(logging.ERROR if faults else logging.INFO, "%s", message, extra=totals | JSON_ONLY)

    # Each reason says why some footage or photos were lost: because of a filter, for example, or an error.
    reasons = [asdict(reason) for reason in (*result.reasons, *result.photo_reasons)]
    paths = {"manifest": result.manifest, "dataset": result.dataset, "audit": result.audit, "export": result.export}
    return {
        "error": "; ".join(filter(None, [failure, *breaches])) or None,
        "paths": {name: path and str(path.absolute()) for name, path in paths.items()},
        **totals,
        "reasons": [reason for reason in reasons if reason["outcome"] != "failed"],
        "failures": [reason for reason in reasons if reason["outcome"] == "failed"],
        "notes": _extract_labelled_texts(printed_lines, "note: "),
        "next": next(reversed(_extract_labelled_texts(printed_lines, "next: ")), None),
    }


def _count_totals(result: BuildResult, exported: ExportSummary) -> dict[str, Any]:
    """Return the build's counts as JSON values, for both the log and ``build --json``."""
    # ``left_out`` counts the samples that were not exported. ``estimated`` says whether the seconds are only estimates.
    export = {"clips": exported.clips, "left_out": exported.left_out, "failed": exported.failed}
    return {
        "videos": result.videos,
        "photos": result.photos,
        "clips": result.clips,
        "kept": result.kept,
        "rejected": result.rejected,
        "failed": result.failed,
        "clips_of_unknown_length": result.clips_of_unknown_length,
        "samples": result.samples,
        "seconds_in": result.seconds_in,
        "seconds_out": result.seconds_out,
        "estimated": result.estimated,
        "yield": _compute_yield(result),
        "export": None if exported.clips is None else export | {"stills": result.stills},
    }


def _compute_yield(result: BuildResult) -> float | None:
    """Return the fraction of the footage's seconds that became samples, or None if there was no footage."""
    # Sums of seconds have rounding errors, which must not fail a build that keeps everything.
    return round(result.seconds_out / result.seconds_in, 9) if result.seconds_in else None


def _format_fraction(fraction: float, limit: float) -> str:
    """Format a fraction with three digits, or in full if rounding would hide on which side of ``limit`` it lies."""
    rounded = f"{fraction:.3g}"
    return rounded if (float(rounded) - limit) * (fraction - limit) > 0 else str(fraction)


def _extract_labelled_texts(lines: Sequence[str], label: str) -> list[str]:
    """Return the texts of the lines that begin with ``label``, without it.

    Indented lines continue the text before them, unless its own line is indented too.
    """
    texts: list[str] = []
    can_continue = False
    for line in lines:
        if line.lstrip().startswith(label):
            texts.append(line.lstrip().removeprefix(label))
            can_continue = not line.startswith(" ")
        elif can_continue := can_continue and line.startswith(" "):
            texts[-1] += f"\n{line}"
    return texts
