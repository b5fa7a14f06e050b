"""The figures of a group of videos, with intervals from resampling its makers."""

from collections.abc import Sequence

import numpy as np

from bench.verdicts.scoring import Score

_DRAWS = 10_000
Group = Sequence[tuple[str, Score]]
"""The maker and the score of each video."""


def pool(group: Group) -> dict[str, str]:
    """Cells by heading. Each clip or second counts alike."""
    clips, plain, marginal, unsure, usable_s, delivered, fit_s = (
        _gather(group, name) for name in ("clips", "plain", "marginal", "unsure", "usable_s", "delivered", "fit_s")
    )
    delivered_s, rejected_s = np.nan_to_num(delivered) * usable_s, _gather(group, "rejected_s")
    return {
        "makers": str(len({maker for maker, _ in group})),
        "clips": f"{clips.sum():.0f}",
        "plain": f"{plain.sum():.0f}",
        "marginal": f"{marginal.sum():.0f}",
        "in the worst video": f"{(plain + marginal).max(initial=0):.0f}",
        "not counted": f"{unsure.sum():.0f}",
        "no plain fault": _estimate(group, clips - plain, clips),
        "no fault": _estimate(group, clips - plain - marginal, clips),
        "delivered s": f"{delivered_s.sum():.0f} of {usable_s.sum():.0f}",
        "delivered": _estimate(group, delivered_s, usable_s),
        "fit s": f"{fit_s.sum():.0f}",
        "true reasons": _estimate(group, np.nan_to_num(_gather(group, "true_reasons")) * rejected_s, rejected_s),
    }


def average(group: Group) -> dict[str, str]:
    """Cells by heading. In the two shares, each video counts alike."""

    def total(name: str) -> float:
        return _gather(group, name).sum()

    def share(name: str) -> str:
        shares = _gather(group, name)
        return _estimate(group, np.nan_to_num(shares), ~np.isnan(shares))

    return {
        "videos": str(len(group)),
        "fit": share("fit"),
        "delivered": share("delivered"),
        "false cuts in 2 min": f"{120 * total('false_cuts') / total('usable_s'):.1f}" if total("usable_s") else "",
        "jump cuts found": f"{total('found_jump_cuts'):.0f} of {total('jump_cuts'):.0f}",
    }


def judge_order(group: Group) -> dict[str, str]:
    """Cells by heading: how early the review shows the clips with a fault. Among equals, they count as last."""
    ordered = sorted((-doubt, is_unfit) for _, each in group for doubt, is_unfit in each.doubts)
    places, unfit = np.array([each[0] for each in ordered]), np.array([each[1] for each in ordered], bool)
    earlier = np.sign(places[~unfit] - places[unfit, None])
    return {
        "unfit clips in the first quarter": f"{unfit[: len(unfit) // 4].sum()} of {unfit.sum()}",
        "AUC": f"{(1 + earlier.mean()) / 2:.2f}" if earlier.size else "",
    }


def print_table(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """In Markdown; nothing without ``rows``."""
    if rows:
        print(*(f"| {' | '.join(row)} |" for row in (headings, ["---"] * len(headings), *rows)), sep="\n", end="\n\n")


def _gather(group: Group, name: str) -> np.ndarray:
    return np.array([getattr(each, name) for _, each in group], float)


def _estimate(group: Group, parts: np.ndarray, wholes: np.ndarray) -> str:
    """The share of the videos' ``parts`` in their ``wholes``, and its 95 % interval."""
    if not wholes.any():
        return ""
    _, makers = np.unique([maker for maker, _ in group], return_inverse=True)
    parts, wholes = np.bincount(makers, parts), np.bincount(makers, wholes)
    parts, wholes = parts[wholes > 0], wholes[wholes > 0]
    share = f"{parts.sum() / wholes.sum():.3f}"
    if np.allclose(parts / wholes, parts[0] / wholes[0]):  # an interval without width would claim certainty
        return share
    drawn = np.random.default_rng(0).integers(len(parts), size=(_DRAWS, len(parts)))
    low, high = np.quantile(parts[drawn].sum(1) / wholes[drawn].sum(1), [0.025, 0.975])
    return f"{share} ({low:.2f} to {high:.2f})"
