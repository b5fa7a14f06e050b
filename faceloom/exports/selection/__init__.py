"""Decide which of a dataset's samples an export includes."""
