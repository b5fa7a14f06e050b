"""Parse the quota options ``--max-per-person``, ``--max-per-source``, ``--take`` and ``--seed`` into a storable record."""

import re
from typing import Literal

from faceloom.errors import UserError
from faceloom.shards.format.record import Record

_AMOUNT_PATTERN = re.compile(r"(\d{1,12}(?:\.\d*)?|\.\d+) *([a-z]*)", re.ASCII)
_SECONDS_PER_UNIT = {
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
}
_SAMPLE_UNITS = ("sample", "samples", "clip", "clips")


class QuotaAmount(Record):
    """An amount of footage, in seconds or in samples."""

    value: float
    unit: Literal["s", "samples"]

    def __str__(self) -> str:
        if (self.value, self.unit) == (1, "samples"):
            return "1sample"

        # Use the largest unit in which the amount is at least 1, and is exact with two decimals.
        if self.unit == "s":
            for unit in ("h", "min"):
                if self.value >= _SECONDS_PER_UNIT[unit] and self.value * 100 % _SECONDS_PER_UNIT[unit] == 0:
                    return f"{self.value / _SECONDS_PER_UNIT[unit]:.12g}{unit}"
        return f"{self.value:.12g}{self.unit}"


class SampleQuota(Record):
    """Limits on the samples to select.

    Attributes:
        max_per_person: The cap for each person.
        max_per_source: The cap for each source video.
        take: The total amount to select.
        seed: The seed of the random order in which samples are considered.
    """

    max_per_person: QuotaAmount | None = None
    max_per_source: QuotaAmount | None = None
    take: QuotaAmount | None = None
    seed: int = 0

    @property
    def limits(self) -> dict[str, QuotaAmount]:
        """The amounts that are set, by the name of their command-line option."""
        amounts = {
            "--max-per-person": self.max_per_person,
            "--max-per-source": self.max_per_source,
            "--take": self.take,
        }
        return {option: amount for option, amount in amounts.items() if amount is not None}

    def __str__(self) -> str:
        return " ".join([*(f"{option} {amount}" for option, amount in self.limits.items()), f"--seed {self.seed}"])

    def check_fits_one_sample(self, seconds: float) -> None:
        """Raise :class:`UserError` if a time limit is shorter than one sample of the given duration."""
        for option, amount in self.limits.items():
            if amount.unit == "s" and amount.value < round(seconds, 6):
                raise UserError(
                    f"{option} {amount} is less than one sample, which lasts {seconds:.4g} s; pass a larger amount"
                )


def parse_sample_quota(
    max_per_person: str | None = None,
    max_per_source: str | None = None,
    take: str | None = None,
    seed: int | None = None,
) -> SampleQuota | None:
    """Parse the values of the quota options, such as ``10min`` or ``200samples``. Return None if no limit is set.

    Raises:
        UserError: If a value is invalid, or if a seed is passed without a limit.
    """
    if seed is not None and (not isinstance(seed, int) or isinstance(seed, bool) or seed < 0):
        raise UserError(f"--seed {seed}: pass a whole number, 0 or more")
    selection = SampleQuota(
        max_per_person=_parse_amount("--max-per-person", max_per_person),
        max_per_source=_parse_amount("--max-per-source", max_per_source),
        take=_parse_amount("--take", take),
        seed=seed or 0,
    )
    if seed is not None and not selection.limits:
        raise UserError("--seed has no effect without --take, --max-per-person or --max-per-source; remove it")
    return selection if selection.limits else None


def _parse_amount(option: str, text: str | None) -> QuotaAmount | None:
    """Parse a positive number with a unit, or return None for None. Raise :class:`UserError`, naming ``option``, if it
    is invalid.
    """
    if text is None:
        return None
    match = _AMOUNT_PATTERN.fullmatch(str(text).strip().lower())
    if match is None or match[2] not in (*_SECONDS_PER_UNIT, *_SAMPLE_UNITS):
        raise UserError(f"{option} {text}: pass a positive number with a unit, such as 90s, 10min, 1.5h or 200samples")
    value = float(match[1]) if match[2] in _SAMPLE_UNITS else round(float(match[1]) * _SECONDS_PER_UNIT[match[2]], 6)
    if not value:
        raise UserError(f"{option} {text} would select nothing; for no limit, omit the option")
    if match[2] in _SAMPLE_UNITS and not value.is_integer():
        raise UserError(f"{option} {text}: pass a whole number of samples")
    return QuotaAmount(value=value, unit="samples" if match[2] in _SAMPLE_UNITS else "s")
