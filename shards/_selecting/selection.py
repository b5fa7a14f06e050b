"""What ``--max-per-person``, ``--max-per-source``, ``--take`` and ``--seed`` ask for, as it is recorded."""

import re
from typing import Literal

from faceloom.errors import UserError
from faceloom.shards._format.record import Record

_AMOUNT = re.compile(r"(\d{1,12}(?:\.\d*)?|\.\d+) *([a-z]*)", re.ASCII)
_SECONDS = {
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
}
_SAMPLES = ("sample", "samples", "clip", "clips")


class QuotaAmount(Record):
    """So many seconds or samples."""

    value: float
    unit: Literal["s", "samples"]

    def __str__(self) -> str:
        if (self.value, self.unit) == (1, "samples"):
            return "1sample"
        if self.unit == "s":
            for unit in ("h", "min"):
                if self.value >= _SECONDS[unit] and self.value * 100 % _SECONDS[unit] == 0:
                    return f"{self.value / _SECONDS[unit]:.12g}{unit}"
        return f"{self.value:.12g}{self.unit}"


class SampleQuota(Record):
    """Caps for each person and each source, and how much to ``take`` in all."""

    max_per_person: QuotaAmount | None = None
    max_per_source: QuotaAmount | None = None
    take: QuotaAmount | None = None
    seed: int = 0

    @property
    def limits(self) -> dict[str, QuotaAmount]:
        """The amounts that are given, by their options."""
        given = {"--max-per-person": self.max_per_person, "--max-per-source": self.max_per_source, "--take": self.take}
        return {option: amount for option, amount in given.items() if amount is not None}

    def __str__(self) -> str:
        return " ".join([*(f"{option} {amount}" for option, amount in self.limits.items()), f"--seed {self.seed}"])

    def check_fits_one_sample(self, seconds: float) -> None:
        """Raise :class:`UserError` if a limit has no room for one sample of so many ``seconds``."""
        for option, amount in self.limits.items():
            if amount.unit == "s" and amount.value < round(seconds, 6):
                raise UserError(f"{option} {amount} is less than one sample, which lasts {seconds:.4g} s; allow more")


def parse_sample_quota(
    max_per_person: str | None = None,
    max_per_source: str | None = None,
    take: str | None = None,
    seed: int | None = None,
) -> SampleQuota | None:
    """The selection for the options of these names; None without any. Raises :class:`UserError` if one is not valid."""
    if seed is not None and (not isinstance(seed, int) or isinstance(seed, bool) or seed < 0):
        raise UserError(f"--seed {seed}: give a whole number, 0 or more")
    selection = SampleQuota(
        max_per_person=_amount("--max-per-person", max_per_person),
        max_per_source=_amount("--max-per-source", max_per_source),
        take=_amount("--take", take),
        seed=seed or 0,
    )
    if seed is not None and not selection.limits:
        raise UserError("--seed has no effect without --take, --max-per-person or --max-per-source; leave it out")
    return selection if selection.limits else None


def _amount(option: str, text: str | None) -> QuotaAmount | None:
    if text is None:
        return None
    found = _AMOUNT.fullmatch(str(text).strip().lower())
    if found is None or found[2] not in (*_SECONDS, *_SAMPLES):
        raise UserError(f"{option} {text}: give a positive number with a unit, such as 90s, 10min, 1.5h or 200samples")
    value = float(found[1]) if found[2] in _SAMPLES else round(float(found[1]) * _SECONDS[found[2]], 6)
    if not value:
        raise UserError(f"{option} {text} would select nothing; for no limit, leave the option out")
    if found[2] in _SAMPLES and not value.is_integer():
        raise UserError(f"{option} {text}: give a whole number of samples")
    return QuotaAmount(value=value, unit="samples" if found[2] in _SAMPLES else "s")
