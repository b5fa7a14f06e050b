"""List the footage of a build, and deal with the sources that were renamed, changed or removed since its last run.

A *source* is one video or photo. Its *name* is its corpus (the column ``dataset``) and its ``source_key``, and the
column ``source`` is the hash of both. ``listing.py`` makes the manifest, or ``combined_manifest.py`` if several
manifests are passed. ``comparison.py`` compares its files with the dataset through ``faceloom/ingest/changes/``, and
``list_changes.py`` applies the edits to a list of videos.
"""
