"""The model of SkyReels-A1, its components, and the checkpoints that it is loaded from and converted to.

Start with ``model.py``, which joins the transformer to ``face_projector.py`` and ``guider.py``. ``pretrained.py`` finds
and reads a *pipeline*, which is a diffusers checkpoint with one subfolder per model, and ``convert.py`` adapts its
tensors.
"""
