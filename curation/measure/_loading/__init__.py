"""Finds, records and loads the measures that a user adds."""
