"""Export the kept clips of a dataset as folders that other video trainers can read.

Start with ``plan.py`` and ``runner.py``. The build's step is in ``faceloom/builder/steps/export.py``.

``trainers/`` has a module for each trainer, and ``targets/`` has what they share. ``selection/`` chooses the samples,
``clips/`` cuts them, ``prompts/`` and ``references/`` add their texts and references, and ``tars/`` packs them.
``updates/`` keeps an export in step with its dataset, and ``checks/`` implements ``--check``.
"""
