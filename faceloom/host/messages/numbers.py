"""Format estimates and durations for messages."""


def format_two_digits(value: float | None) -> str:
    """Format a number with two significant digits, because the third is never known. None becomes ``unknown``."""
    return "unknown" if value is None else f"{float(f'{value:.2g}'):,.10g}"


def format_duration(seconds: float) -> str:
    """Format an estimate or an age with two digits: ``45 s``, ``6.7 min``, ``52 h``."""
    if round(seconds / 60) >= 60:
        return f"{format_two_digits(max(seconds / 3600, 1))} h"
    return f"{format_two_digits(max(seconds / 60, 1))} min" if round(seconds) >= 60 else f"{round(seconds)} s"


def format_footage(seconds: float, total_s: float | None = None) -> str:
    """Format a measured amount of footage: ``4.0 s``, ``15.0 min``, ``3.25 h``.

    Args:
        total_s: The total of which it is a part; by default, the amount itself. All parts get the unit that suits the
            total, so that they can be compared, unless a part would almost vanish in that unit.
    """
    total_s = seconds if total_s is None else total_s
    if total_s >= 3 * 3600 and seconds >= 360:
        return format_hours(seconds, decimals=2)
    return f"{seconds / 60:,.1f} min" if total_s >= 180 and seconds >= 60 else f"{seconds:.1f} s"


def format_hours(seconds: float, *, decimals: int) -> str:
    """Format a duration in hours, such as ``1,234.5 h``."""
    return f"{seconds / 3600:,.{decimals}f} h"
