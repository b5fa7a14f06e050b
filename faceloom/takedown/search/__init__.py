"""Find what a takedown must remove, also under other names and in other cuts, and what remains doubtful.

A *takedown* removes footage or a person. Start with ``selection.py``.
"""
