"""Interpret the text of column headings, table cells, captions and YAML settings.

This package opens no files, so the storage package may use it too.
"""
