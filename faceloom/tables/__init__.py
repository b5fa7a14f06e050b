"""Read the tables and text files that users write: CSV, Excel, JSON, Parquet and lists of lines.

Start with ``tables.py``, which detects the format and uses ``delimited.py``, ``workbooks.py``, ``json_rows.py`` or
``paired_lines.py``. ``cell_values.py`` parses cells, and ``caption_tables.py`` reads tables of captions.

A *heading* is the name of a column as the table spells it. Headings are compared after ``plain`` has folded their case
and removed spaces and punctuation.
"""
