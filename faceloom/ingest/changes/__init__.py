"""Compare the listed footage with what a dataset has already curated, to find renamed, changed and missing sources.

A *source* is one video or photo. ``faceloom/builder/sources/run.py`` is the entry point, and ``tables.py`` defines the tables that are compared.
"""
