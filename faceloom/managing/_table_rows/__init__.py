"""The steps by which ``_matching.py`` finds the footage that each row of a user's table describes."""
