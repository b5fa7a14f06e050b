"""Makes the damaged blocks of a dataset again, from the footage."""
