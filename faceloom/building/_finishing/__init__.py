"""The steps of a build that follow curation. ``update.py`` runs them in order."""
