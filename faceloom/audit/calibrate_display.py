"""Formats a calibration: as text with a table and a configuration file, or as JSON."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from faceloom.audit.calibrate import PERCENTILES, Calibrated, Calibration
from faceloom.audit.limits import Limit
from faceloom.audit.reviews import as_json
from faceloom.curation.rules.expressions import read_setting
from faceloom.host._plural import pluralize


def calibration_lines(calibration: Calibration) -> Iterator[str]:
    """The table, notes on it, and the proposed cuts as a file for ``faceloom curate --config``."""
    heads = "".join(f"{f'p{p}':>9}" for p in PERCENTILES)
    yield f"{'statistic':<26}{'unit':<9}{'clips':>8}{heads}{'noise':>9}  current limit: share of clips that pass"
    for row in calibration.statistics:
        yield _row(row)
    yield ""
    yield f"based on {pluralize(calibration.clips, 'decided clip')} of the manifest, each with the window that was judged"
    for note in calibration.notes:
        yield f"note: {note}"
    yield ""
    if calibration.reviewed:
        yield from _review_lines(calibration)
        yield ""
    yield from _proposal_lines(calibration)


def _format_brief_calibration(calibration: Calibration) -> Iterator[str]:
    """The same, without the statistics whose limits reject nothing and stay as they are."""
    rows = calibration.statistics
    shown = tuple(
        row for row in rows if any(row.clips and (share < 1 or cut is not None) for _, share, cut in row.limits)
    )
    if hidden := len(rows) - len(shown):
        note = f"no clip fails on {pluralize(hidden, 'other statistic')}; --statistic NAME shows one, and --json all"
        calibration = replace(calibration, statistics=shown, notes=(*calibration.notes, note))
    yield from calibration_lines(calibration)


def _review_lines(calibration: Calibration) -> Iterator[str]:
    """What the reviews say of the kept and rejected clips, and of each rule."""
    keep = [review.keep for outcome, _, review in calibration.reviewed if outcome == "kept"]
    drop = [not review.keep for outcome, _, review in calibration.reviewed if outcome == "rejected"]
    yield f"reviewed: {pluralize(len(calibration.reviewed), 'clip')}"
    kept = pluralize(len(keep), "kept clip")
    rejected = pluralize(len(drop), "rejected clip")
    yield f"{sum(keep)} of {kept} and {sum(drop)} of {rejected} were classified correctly"
    yield f"{'rule':<26}{'rejected':>9}{'correct':>9}{'precision':>11}{'meant':>7}{'caught':>8}{'recall':>8}"
    for each in calibration.scores:
        precision, recall = ("" if share is None else f"{share:.2f}" for share in (each.precision, each.recall))
        yield (
            f"{each.rule:<26}{each.rejected:>9}{each.rightly:>9}{precision:>11}{each.meant:>7}{each.caught:>8}{recall:>8}"
        ).rstrip()
    if unnamed := calibration.unnamed:
        yield (
            f"note: {pluralize(unnamed, 'clip')} should not have been kept, but no rule is named for them; "
            "begin their notes with its name, such as `yaw: in profile`"
        )


def _proposal_lines(calibration: Calibration) -> Iterator[str]:
    """The proposed settings as a configuration file, each with its reason, or why there are none."""
    if not calibration.cuts:
        yield f"nothing to propose: {calibration.nothing}"
        return
    yield "# Proposed settings, as a file for `faceloom curate --config`."
    yield "curate:"
    for section, cuts in calibration.fragment()["curate"].items():
        yield f"  {section}:"
        for name, value in cuts.items():
            path = f"{section}.{name}"
            now = read_setting(calibration.config, path)
            yield f"    # now {'off' if now is None else f'{now:.4g}'}; {calibration.reasons[path]}"
            yield f"    {name}: {value:g}"


def calibration_json(calibration: Calibration) -> dict[str, Any]:
    """The whole calibration; ``config`` has the proposed cuts."""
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
                        "pass_share": share,
                        "proposed": cut,
                    }
                    for limit, share, cut in row.limits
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


def _row(row: Calibrated) -> str:
    statistic = row.statistic
    figures = (
        "".join(f"{row.percentiles[p]:>9.4g}" for p in PERCENTILES) if row.clips else f"{'':>{9 * len(PERCENTILES)}}"
    )
    noise = "" if statistic.noise is None else f"{statistic.noise:.3g}"
    limits = ", ".join(f"{_condition(limit)}: {share:.1%}" for limit, share, _ in row.limits)
    return f"{statistic.name:<26}{statistic.unit:<9}{row.clips:>8}{figures}{noise:>9}  {limits}".rstrip()


def _condition(limit: Limit) -> str:
    if limit.threshold is None:
        return "off"
    return f"{'|x| ' if limit.absolute else ''}{'≤' if limit.at_most else '≥'} {limit.threshold:.4g}"
