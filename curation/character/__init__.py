"""Step 1 of the paper's data pipeline: single-character detection (SkyReels-A1 §5.1).

The input is the *census* of a shot: a few RGB frames, two per second by default, in which all faces are detected. The
output says who is in the shot, and in which frames a person is alone and remains the same person. A *character* is a
person whose face is large enough to count. The *cast* holds the main face and all other faces of each census frame. Its
``tracks`` link the other faces across frames: each maps the index of a census frame to one person's face.

Curation calls ``find_people_to_track`` in ``curation/analysis/people.py``, which chooses the people who get a face
track. It draws on this package: ``faces.py`` detects faces, ``face_groups.py`` links them across frames, and
``bystanders.py`` recognises faces on posters and in mirrors. ``main_person.py`` has the cast; its :func:`find_cast` and
:func:`find_contested_frames` decide the outcome only with ``character.each=false``.
"""
