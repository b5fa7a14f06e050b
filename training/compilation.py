"""Prepare ``torch.compile``: keep its cache across restarts, and find out whether it works on this machine."""

import os
from contextlib import suppress
from functools import cache
from logging import getLogger

import torch

from faceloom.weights.cache import cache_folder

logger = getLogger(__name__)

_CACHE_VARIABLE = "TORCHINDUCTOR_CACHE_DIR"


@cache
def prepare_compiler(device: torch.device) -> bool:
    """Set up the compiler's cache, and return whether code can be compiled for a device. If not, log a warning.

    The cache is the folder ``compiled`` beside the downloaded models, unless the user has chosen another. If that
    folder is read-only, as it often is in a container, torch's default is used.
    """
    from torch._dynamo.exc import TorchDynamoException
    from torch._inductor.runtime.cache_dir_utils import default_cache_dir

    # Importing the compiler sets the variable to torch's default, which is in the temporary folder.
    if os.environ.get(_CACHE_VARIABLE, default_cache_dir()) == default_cache_dir():
        folder = cache_folder().with_name("compiled")
        with suppress(OSError):
            folder.mkdir(parents=True, exist_ok=True)
        if os.access(folder, os.W_OK):
            os.environ[_CACHE_VARIABLE] = str(folder)
    try:
        torch.compile(lambda values: values + 1, dynamic=False)(torch.zeros(1, device=device))
    except TorchDynamoException as error:
        logger.warning(
            "continuing without compilation, which is slower, because torch.compile failed; it needs C and C++ "
            "compilers, such as gcc and g++, and Python's headers: %s",
            str(error).strip().partition("\n")[0],
        )
        return False
    return True
