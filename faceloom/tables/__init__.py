"""Read the tables and text files that users write: CSV, Excel, JSON, Parquet and lists of lines.

Start with ``tables.py``.
"""
