"""Find, record and load the measures that a user adds to a run.

``code.py`` finds, hashes and serialises a measure's code, and ``own.py`` configures, declares and calls the measure.
``served.py`` calls one that is loaded in another process.
"""
