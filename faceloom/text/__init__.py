"""Interpret text that users supply: column headings, table cells, captions, subtitles and YAML settings.

``captions.py`` finds the captions in a table, and ``caption_checks.py`` decides whether a text is usable as one.
``settings_yaml.py`` loads settings, and ``encoding.py`` decodes the bytes of text files. This package opens no files,
so the storage package may use it too.
"""
