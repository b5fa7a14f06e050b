"""Add data to a finished dataset, using only its shards and not the source videos.

The modules here implement ``faceloom add`` for optical flow and face tokens, which are stored as *layers* (groups of
fields with their own tars). ``_columns`` adds columns to the table of samples, and ``_search`` adds vectors for
searching.
"""
