"""Define the *manifest*, a Parquet file that lists the clips for a run to curate, and list the footage in a folder.

A *clip* is a source video and a time span in it. Start with ``clips.py``. ``folders/`` finds the sources in a folder,
whereas ``faceloom/ingest/`` reads users' tables and public datasets.
"""
