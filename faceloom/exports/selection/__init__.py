"""Decide which of a dataset's samples an export includes.

Start with ``condition.py``, which applies ``--where``, and ``quota.py``, which applies the caps (``--max-per-person``,
``--max-per-source``) and ``--take``. ``audio_rules.py`` and ``silence.py`` select by the audio. In settings, ``sound``
means audio. In tables, the column ``part`` holds the number of a sample's block.
"""
