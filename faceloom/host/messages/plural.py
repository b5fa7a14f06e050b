"""Format counts for messages, with the noun in the singular or plural."""


def pluralize(number: int, one: str, many: str | None = None, *, grouped: bool = False) -> str:
    """Format a count with its noun, such as ``1 sample`` or ``2 samples``.

    Args:
        one: The singular noun.
        many: The plural, if it is not formed by appending "s".
        grouped: Separate thousands with commas.
    """
    return f"{number:{',' if grouped else ''}} {one if number == 1 else many or f'{one}s'}"
