"""Find the footage that each row of a user's table describes, such as a table of captions or of added columns.

Start with ``matching.py``; the other modules are its steps.
"""
