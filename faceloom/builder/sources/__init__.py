"""List the footage of a build, and deal with the sources that were renamed, changed or removed since its last run.

A *source* is one video or photo. ``listing.py`` makes the manifest, and ``comparison.py`` compares it with the dataset
through ``faceloom/ingest/changes/``.
"""
