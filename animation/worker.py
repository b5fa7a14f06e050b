"""The worker of a batch: it loads the model once, and returns an outcome for each pair, even if the pair fails."""

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import cv2

from faceloom.animation.animate import Animator, animate, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.out_of_memory import OutOfMemoryError
from faceloom.animation.pairs import Row
from faceloom.animation.results import Outcome
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.runtime._gpus import make_gpu_actor
from faceloom.runtime.failures import Failure


class PairAnimator:
    """Animates pairs with the model of ``checkpoint`` and writes their videos to ``folder``.

    Raises :class:`UserError` if a model is missing.
    """

    def __init__(self, checkpoint: str, config: AnimateConfig, folder: str) -> None:
        import torch

        from faceloom.animation.loading import load_pipeline

        # Workers already run in parallel; more threads would only slow them down.
        cv2.setNumThreads(1)
        torch.set_num_threads(config.batch.threads)
        self._config = config
        self._folder = Path(folder)
        found = find_checkpoint(checkpoint, config.load.siglip_model, config.load.adapter)
        backend = config.landmarks or found.trained_on.backend
        # The model takes long to load, so a missing file is reported first.
        self._reader = FaceReader(backend, "faceloom animate", found.extra_models)
        try:
            self._model: Animator = load_pipeline(checkpoint, config.load, min(1.0, config.batch.gpus) or 1.0)
        except OutOfMemoryError as error:
            raise UserError(str(error)) from None  # of a worker that cannot start, only such a message is shown

    def animate(self, row: Row) -> tuple[Outcome, None]:
        """Animate ``row`` and return its outcome. There is no payload, since the video is written here."""
        began = time.monotonic()
        config = self._config.model_copy(update={"seed": row.seed})
        stage = "prepare"
        try:
            prepared = prepare(row.pair(self._folder), self._model, self._reader, config)
            stage = "animate"
            made = animate(replace(prepared, _is_sample=row._is_sample), self._model, config)
            if told := getattr(getattr(self._model, "memory", None), "told", ""):
                made = replace(made, notes=(*made.notes, told))
            return Outcome(row, made, None, time.monotonic() - began), None
        except Exception as error:
            failure = Failure.of(error, stage, of_item=isinstance(error, UserError))
            if failure.of_item and error.__context__ is not None:
                # The class of the cause, such as TruncatedVideoError, says more than UserError.
                failure = replace(failure, error=type(error.__context__).__name__)
            return Outcome(row, None, failure, time.monotonic() - began), None


AnimateWorker: Any = make_gpu_actor(PairAnimator)
""":class:`PairAnimator` as a Ray actor. ``animate`` is called with ``num_returns=2``, as the engine requires."""
