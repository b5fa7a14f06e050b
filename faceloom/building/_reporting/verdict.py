"""The end of a build for programs: whether it has met the user's limits, and its summary as JSON."""

import logging
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from faceloom.building._exporting import ExportSummary
from faceloom.building._result import BuildResult, describe_failure
from faceloom.errors import UserError
from faceloom.runtime.logs import _JSON_ONLY

logger = logging.getLogger("faceloom.build")


@dataclass(frozen=True)
class BuildSuccessLimits:
    """The shares of ``--min-yield`` and ``--max-failed``. They decide only the exit code, so nothing stores them."""

    min_yield: float | None = None
    max_failed: float | None = None

    def __post_init__(self) -> None:
        for option, share in {"--min-yield": self.min_yield, "--max-failed": self.max_failed}.items():
            if share is not None and not 0 <= share <= 1:
                raise UserError(f"{option} {share:g}: give a share from 0 to 1, such as 0.2 for 20 %")

    def list_breaches(self, result: BuildResult, exported: ExportSummary) -> Iterator[str]:
        """Yield a message for each limit that is broken. If no footage could be read, the yield counts as 0."""
        if self.min_yield is not None and (share := _compute_yield(result) or 0.0) < self.min_yield:
            yield (
                f"the yield is {_format_share(share, self.min_yield)} ({result.seconds_out:.1f} of "
                f"{result.seconds_in:.1f} s), below --min-yield {self.min_yield:g}"
            )
        cut = (exported.clips or 0) + exported.failed
        for failed, clips, where in ((result.failed, result.clips, ""), (exported.failed, cut, " in the export")):
            if self.max_failed is not None and failed and failed / clips > self.max_failed:
                yield (
                    f"the share of failed clips{where} is {_format_share(failed / clips, self.max_failed)} "
                    f"({failed} of {clips}), above --max-failed {self.max_failed:g}"
                )


def report_build_verdict(
    result: BuildResult, exported: ExportSummary, limits: BuildSuccessLimits, said: Sequence[str]
) -> dict[str, Any]:
    """Log the totals, and return what ``build --json`` prints. ``said`` has the lines that were printed for people."""
    breaches = list(limits.list_breaches(result, exported))
    failure = describe_failure(result)
    totals = _count_totals(result, exported)
    # Unlike ``failure``, this line names no source, so a takedown need not erase it.
    faults = ["there is no sample"] * bool(failure) + breaches
    message = f"build failed: {'; '.join(faults)}" if faults else "build complete"
    logger.log(logging.ERROR if faults else logging.INFO, "%s", message, extra=totals | _JSON_ONLY)
    reasons = [asdict(reason) for reason in (*result.reasons, *result.photo_reasons)]
    paths = {"manifest": result.manifest, "dataset": result.dataset, "audit": result.audit, "export": result.export}
    return {
        "error": "; ".join(filter(None, [failure, *breaches])) or None,
        "paths": {name: path and str(path.absolute()) for name, path in paths.items()},
        **totals,
        "reasons": [reason for reason in reasons if reason["outcome"] != "failed"],
        "failures": [reason for reason in reasons if reason["outcome"] == "failed"],
        "notes": _find_labelled(said, "note: "),
        "next": next(reversed(_find_labelled(said, "next: ")), None),
    }


def _count_totals(result: BuildResult, exported: ExportSummary) -> dict[str, Any]:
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
    # Sums of seconds have rounding errors, which must not fail a build that keeps everything.
    return round(result.seconds_out / result.seconds_in, 9) if result.seconds_in else None


def _format_share(share: float, limit: float) -> str:
    """Three digits, or all if these would hide on which side of ``limit`` it lies."""
    short = f"{share:.3g}"
    return short if (float(short) - limit) * (share - limit) > 0 else str(share)


def _find_labelled(lines: Sequence[str], label: str) -> list[str]:
    """Return the texts that begin with ``label``, without it. An indented line belongs to the line before it."""
    texts: list[str] = []
    is_open = False
    for line in lines:
        if line.lstrip().startswith(label):
            texts.append(line.lstrip().removeprefix(label))
            is_open = not line.startswith(" ")
        elif is_open := is_open and line.startswith(" "):
            texts[-1] += f"\n{line}"
    return texts
