"""The steps by which ``matching.py`` finds the footage that each row of a user's table describes."""
