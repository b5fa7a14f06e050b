"""Implement ``export-clips --check``, which predicts the problems that a trainer will have with a folder of clips.

Start with ``folder_check.py``. ``folders.py`` finds what the trainer would read, and most other modules find one kind
of fault.

A *row* is one training example, and its *cells* are its values by column. A *listing* is a group of rows that the
trainer reads in the same way. A *fault* has three texts: the problem, the *effect* (what the trainer does as a result),
and the remedy. The effect ``AT_START`` says that the trainer stops at its start.
"""
