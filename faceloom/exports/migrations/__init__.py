"""Read what earlier releases of Faceloom have stored, so that the rest of the package sees only today's forms.

``fragments.py`` handles the tables in ``outcomes/``, ``configurations.py`` the trainers' files, and ``samples.py`` the
metadata of a dataset's samples. Repairs that change an export are in ``updates/migrations.py`` and
``clips/migrations.py``.
"""
