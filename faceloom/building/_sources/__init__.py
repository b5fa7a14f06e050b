"""Compares the listed footage with the footage that a dataset has judged: renamed, changed and missing sources."""
