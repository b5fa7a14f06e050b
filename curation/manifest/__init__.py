"""Turn a folder of videos, a table of clips or a public dataset into a manifest.

A *manifest* is a Parquet file that lists the clips for a run to curate. A *clip* is a source video and a time span in it.
"""
