"""Interpret the text of column headings, table cells and captions.

This package opens no files, so the storage package may use it too.
"""
