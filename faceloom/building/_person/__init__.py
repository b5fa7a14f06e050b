"""``build --person``: who is wanted, and choosing them once the faces are sorted into people."""
