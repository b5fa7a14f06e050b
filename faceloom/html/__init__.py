"""Build self-contained HTML pages, each of which is a single file that needs no network."""
