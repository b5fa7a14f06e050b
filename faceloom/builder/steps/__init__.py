"""The steps of a build: repair, curation, people, captions, copies, the export, the audit page and others.

``faceloom/builder/run.py`` runs the first ones, and ``update.py`` runs those that follow curation, in order. Most steps
call the package of their concept, such as ``faceloom/people/``, and format the notes that a build prints.
"""
