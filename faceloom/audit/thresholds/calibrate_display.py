"""Format the result of ``faceloom calibrate``, as text or as JSON.

Each row of ``Calibration.statistics`` lists its limits, with the fraction of videos that pass and the cutoff, if any.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from faceloom.audit.calibrate import PERCENTILES, Calibration, StatisticDistribution
from faceloom.audit.thresholds.limits import Limit
from faceloom.audit.thresholds.reviews import as_json
from faceloom.curation.rules.expressions import read_setting
from faceloom.host.messages.plural import pluralize


def calibration_lines(calibration: Calibration) -> Iterator[str]:
    """Yield the text report: a table of statistics, notes, review scores, and the proposals for
    ``faceloom curate --config``.
    """
    percentile_headings = "".join(f"{f'p{p}':>9}" for p in PERCENTILES)
    yield (
        f"{'statistic':<26}{'unit':<9}{'videos':>8}{percentile_headings}{'noise':>9}  "
        "current threshold: fraction that passes"
    )
    for row in calibration.statistics:
        yield _format_statistic_row(row)
    yield ""
    yield f"based on {pluralize(calibration.clips, 'processed video')}, each represented by one tested window"
    for note in calibration.notes:
        yield f"note: {note}"
    yield ""
    if calibration.reviewed:
        yield from _format_review_scores(calibration)
        yield ""
    yield from _format_proposals(calibration)


def format_brief_calibration(calibration: Calibration) -> Iterator[str]:
    """Yield the text report, omitting the statistics whose limits reject no video and have no proposed cutoff."""
    rows = calibration.statistics
    shown_rows = tuple(
        row
        for row in rows
        if any(row.clips and (pass_fraction < 1 or cutoff is not None) for _, pass_fraction, cutoff in row.limits)
    )
    if num_hidden := len(rows) - len(shown_rows):
        note = f"no video is rejected by {pluralize(num_hidden, 'other statistic')}; use --statistic NAME or --json"
        calibration = replace(calibration, statistics=shown_rows, notes=(*calibration.notes, note))
    yield from calibration_lines(calibration)


def _format_review_scores(calibration: Calibration) -> Iterator[str]:
    """Yield how many reviewed examples were classified correctly, and a table with each rule's precision and recall."""
    is_rightly_kept = [review.keep for outcome, _, review in calibration.reviewed if outcome == "kept"]
    is_rightly_rejected = [not review.keep for outcome, _, review in calibration.reviewed if outcome == "rejected"]
    yield f"reviewed: {pluralize(len(calibration.reviewed), 'example')}"
    kept_text = pluralize(len(is_rightly_kept), "kept example")
    rejected_text = pluralize(len(is_rightly_rejected), "rejected example")
    yield f"{sum(is_rightly_kept)} of {kept_text} and {sum(is_rightly_rejected)} of {rejected_text} were classified correctly"
    yield f"{'rule':<26}{'rejected':>9}{'correct':>9}{'precision':>11}{'bad':>7}{'caught':>8}{'recall':>8}"

    # `rightly` counts the rule's rejections with which the reviewer agrees. `meant` counts the examples that the
    # reviewer wants this rule to reject, and `caught` those of them that any rule rejected.
    for score in calibration.scores:
        precision, recall = (
            "" if fraction is None else f"{fraction:.2f}" for fraction in (score.precision, score.recall)
        )
        yield (
            f"{score.rule:<26}{score.rejected:>9}{score.rightly:>9}{precision:>11}"
            f"{score.meant:>7}{score.caught:>8}{recall:>8}"
        ).rstrip()
    if num_unnamed := calibration.num_without_rule:
        yield (
            f"note: {pluralize(num_unnamed, 'sample')} should not have been kept, but no filter is named as the reason; "
            "begin each note with a rule name, such as `yaw: in profile`"
        )


def _format_proposals(calibration: Calibration) -> Iterator[str]:
    """Yield the proposed settings as a YAML file with the reasons in comments, or a line that says why there are none."""
    if not calibration.cutoffs:
        yield f"nothing to propose: {calibration.empty_message}"
        return
    yield "# Proposed settings, as a file for `faceloom curate --config`."
    yield "curate:"

    # The fragment has the proposed values, nested by section as in a configuration file.
    for section, cutoffs in calibration.fragment()["curate"].items():
        yield f"  {section}:"
        for name, value in cutoffs.items():
            path = f"{section}.{name}"
            current_value = read_setting(calibration.config, path)
            yield f"    # now {'off' if current_value is None else f'{current_value:.4g}'}; {calibration.reasons[path]}"
            yield f"    {name}: {value:g}"


def calibration_json(calibration: Calibration) -> dict[str, Any]:
    """Return the calibration as a JSON object. Its key ``config`` has the proposed settings."""
    return {
        "clips": calibration.clips,
        "statistics": [
            {
                "statistic": row.statistic.name,
                "unit": row.statistic.unit,
                "clips": row.clips,
                "percentiles": {f"p{p}": value for p, value in row.percentiles.items()},
                "noise": row.statistic.noise,
                "limits": [
                    {
                        "setting": limit.setting,
                        "threshold": limit.threshold,
                        "at_most": limit.at_most,
                        "absolute": limit.absolute,
                        "pass_share": pass_fraction,
                        "proposed": cutoff,
                    }
                    for limit, pass_fraction, cutoff in row.limits
                ],
            }
            for row in calibration.statistics
        ],
        "notes": list(calibration.notes),
        "reviewed": len(calibration.reviewed),
        "rules": as_json(calibration.scores),
        "reasons": dict(calibration.reasons),
        "config": calibration.fragment(),
    }


def _format_statistic_row(row: StatisticDistribution) -> str:
    """Format the table row of one statistic: its percentiles, its noise, and the fraction of videos that pass each limit."""
    statistic = row.statistic
    percentile_cells = (
        "".join(f"{row.percentiles[p]:>9.4g}" for p in PERCENTILES) if row.clips else f"{'':>{9 * len(PERCENTILES)}}"
    )
    noise = "" if statistic.noise is None else f"{statistic.noise:.3g}"
    limits = ", ".join(f"{_format_limit(limit)}: {pass_fraction:.1%}" for limit, pass_fraction, _ in row.limits)
    return f"{statistic.name:<26}{statistic.unit:<9}{row.clips:>8}{percentile_cells}{noise:>9}  {limits}".rstrip()


def _format_limit(limit: Limit) -> str:
    """Format a limit as a condition such as ``|x| ≤ 30``, or as ``off``."""
    if limit.threshold is None:
        return "off"
    return f"{'|x| ' if limit.absolute else ''}{'≤' if limit.at_most else '≥'} {limit.threshold:.4g}"
