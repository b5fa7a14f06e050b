"""One module for each third-party trainer that ``--for`` supports. CONTRIBUTING.md explains how to add one.

``faceloom/builder/trainer_names.py`` lists the trainers, and ``models.py`` has the requirements of the models that several
of them share. Each trainer's module ends with ``TARGETS``: a ``Target`` (``targets/target.py``) for each of the
trainer's models.

A target's ``Loader`` (``targets/loader.py``) describes how the trainer reads data. Its texts, like the second argument
of a ``Fault``, complete the sentence "the trainer ..." in the reports of ``--check``, each for one kind of fault. A
``Listing`` is a group of rows that ``--check`` examines in the same way. A *bucket* is a size, or a size and a frame
count, to which a trainer fits its videos. In the README's instructions, ``PRINTED`` is a placeholder for the export's
arguments.
"""
