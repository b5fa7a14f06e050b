"""Format estimates and durations for messages."""


def format_two_digits(value: float | None) -> str:
    """Format a number with two significant digits, because the third is never known. None becomes ``unknown``."""
    return "unknown" if value is None else f"{float(f'{value:.2g}'):,.10g}"


def format_duration(seconds: float, total_s: float | None = None) -> str:
    """Format a duration in hours, minutes or seconds.

    Args:
        total_s: Pass this for a measured amount of footage, such as ``15.0 min``. All parts of this total get the unit
            that suits it, so that they can be compared, unless a part would almost vanish in that unit. Without a
            total, the duration is rounded to two digits, as suits an estimate or an age: ``45 s``, ``6.7 min``, ``52 h``.
    """
    if total_s is not None:
        if total_s >= 3 * 3600 and seconds >= 360:
            return f"{seconds / 3600:,.2f} h"
        return f"{seconds / 60:,.1f} min" if total_s >= 180 and seconds >= 60 else f"{seconds:.1f} s"
    if round(seconds / 60) >= 60:
        return f"{format_two_digits(max(seconds / 3600, 1))} h"
    return f"{format_two_digits(max(seconds / 60, 1))} min" if round(seconds) >= 60 else f"{round(seconds)} s"
