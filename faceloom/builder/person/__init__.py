"""Implement ``build --person``: resolve whom the user means, and choose them once the faces are clustered by identity.

``query.py`` parses the option before curation, and ``choice.py`` applies it afterwards. A *person* is a cluster of face
tracks with the same face. The *table of people*, ``people.parquet``, has one row per face track. Exports and training
use only the samples of the people who are ``chosen`` in it.

A new build that is given nothing but photos *skips* the faces that are far from them. Those people lack samples that
only another build can make. ``config.people.photos`` holds the hashes of these photos, and is empty in any other build.
"""
