"""Counts in messages, with the noun in the right number."""


def pluralize(number: int, one: str, many: str | None = None, *, grouped: bool = False) -> str:
    """``1 clip`` or ``2 clips``. ``many`` is an irregular plural; ``grouped`` separates thousands with commas."""
    return f"{number:{',' if grouped else ''}} {one if number == 1 else many or f'{one}s'}"
