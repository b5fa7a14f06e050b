"""The Ray worker of ``faceloom animate --batch``.

It loads the model once, and then animates one pair per call. A pair that fails gets an outcome too.
"""

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import cv2

from faceloom.animation.animate import Animator, animate, prepare
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.batch.pairs import Row
from faceloom.animation.batch.results import Outcome
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.out_of_memory import OutOfMemoryError
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.runtime.failures import Failure
from faceloom.runtime.pools.gpus import make_gpu_actor


class PairAnimator:
    """Animates pairs with the model of ``checkpoint``, and writes their videos to ``folder``.

    Creating it raises :class:`UserError` if a model is missing or does not fit into memory.
    """

    def __init__(self, checkpoint: str, config: AnimateConfig, folder: str) -> None:
        import torch

        from faceloom.animation.pipeline_loader import load_pipeline

        # Workers already run in parallel; more threads would only slow them down.
        cv2.setNumThreads(1)
        torch.set_num_threads(config.batch.threads)
        self._config = config
        self._folder = Path(folder)
        checkpoint_info = find_checkpoint(checkpoint, config.load.siglip_model, config.load.adapter)
        backend = config.landmarks or checkpoint_info.trained_on.backend
        # Create the face reader first, so that its missing files are reported before the slow loading of the model.
        self._reader = FaceReader(backend, "faceloom animate", checkpoint_info.extra_models)
        try:
            # Plan for the fraction of a GPU that this worker reserves, up to 1. If it reserves none, 1 is passed too.
            self._model: Animator = load_pipeline(checkpoint, config.load, min(1.0, config.batch.gpus) or 1.0)
        except OutOfMemoryError as error:
            # If a worker cannot start, the user sees its message only if it is a plain UserError.
            raise UserError(str(error)) from None

    def animate(self, row: Row) -> tuple[Outcome, None]:
        """Animate one pair, and return its outcome and None.

        The engine expects a payload as the second value, but there is none, because the worker writes the video itself.
        An error becomes a failed outcome, unless the machine is to blame. It is then raised, so that another worker can
        try the pair.
        """
        start_time = time.monotonic()
        config = self._config.model_copy(update={"seed": row.seed})
        stage = "prepare"
        try:
            prepared = prepare(row.pair(self._folder), self._model, self._reader, config)
            stage = "animate"
            animation = animate(replace(prepared, is_sample=row.is_sample), self._model, config)

            # The memory plan's message says how the GPU's memory is used, or warns that a CPU run lacks memory. It may
            # be empty.
            if memory_note := getattr(getattr(self._model, "memory", None), "message", ""):
                animation = replace(animation, notes=(*animation.notes, memory_note))
            return Outcome(row, animation, None, time.monotonic() - start_time), None
        except Exception as error:
            # ``Failure.of`` raises the error again if the machine is to blame. ``of_item`` says that the pair is
            # certainly at fault, rather than possibly the worker.
            failure = Failure.of(error, stage, of_item=isinstance(error, UserError))
            if failure.of_item and error.__context__ is not None:
                # The class of the cause, such as TruncatedVideoError, says more than UserError.
                failure = replace(failure, error=type(error.__context__).__name__)
            return Outcome(row, None, failure, time.monotonic() - start_time), None


AnimateWorker: Any = make_gpu_actor(PairAnimator)
""":class:`PairAnimator` as a Ray actor. ``animate`` is called with ``num_returns=2``, as the engine requires."""
