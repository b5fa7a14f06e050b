"""Build self-contained HTML pages, each of which is a single file that needs no network.

``page.py`` assembles a page, and ``assets/`` has the template, style and script that all pages share.
"""
