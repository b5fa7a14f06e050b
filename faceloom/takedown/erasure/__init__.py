"""Remove what a takedown has found from a dataset's tars, layers and tables, and from the files beside it.

A *takedown* removes footage or a person. Start with ``removal.py``.
"""
