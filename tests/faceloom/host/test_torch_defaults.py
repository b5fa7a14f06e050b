"""Whatever a caller has set in torch, our models see the same settings, and the caller gets its own back."""

import multiprocessing
from itertools import product

import pytest
import torch

from faceloom.host._torch_defaults import use_torch_defaults
from faceloom.host.device import repeatable_inference
from tests.torch_settings import read_settings

CHANGES = [
    lambda: None,
    lambda: setattr(torch.backends, "fp32_precision", "tf32"),
    lambda: setattr(torch.backends, "fp32_precision", "ieee"),
    lambda: setattr(torch.backends.cudnn.conv, "fp32_precision", "ieee"),
    lambda: setattr(torch.backends.cudnn, "allow_tf32", False),
    lambda: setattr(torch.backends.cuda.matmul, "allow_tf32", True),
    lambda: torch.set_float32_matmul_precision("medium"),
    lambda: setattr(torch.backends.cudnn, "benchmark", True),
    lambda: torch.set_default_dtype(torch.float64),
]


def observe(changes, uses_models):
    """Return the settings inside our blocks, and those that the caller sees then and after changing the root."""
    for index in changes:
        CHANGES[index]()
    inside = []
    for block in (use_torch_defaults, repeatable_inference) if uses_models else ():
        with block():
            inside.append(read_settings())
    afterwards = [read_settings()]
    for precision in ("ieee", "none"):
        torch.backends.fp32_precision = precision
        afterwards.append(read_settings())
    return inside, afterwards


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_any_two_settings_of_the_caller_are_hidden_and_then_restored_exactly():
    # Some settings cannot be undone, so each case gets a process of its own.
    cases = [(first, second) for first, second in product(range(len(CHANGES)), repeat=2) if first <= second]
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        untouched, used = (pool.starmap(observe, product(cases, [flag]), chunksize=1) for flag in (False, True))
    for case, (_, expected), (inside, afterwards) in zip(cases, untouched, used, strict=True):
        assert inside == used[0][0], case
        assert afterwards == expected, case


def test_overlapping_blocks_of_two_threads_restore_the_settings_once(request):
    request.addfinalizer(lambda: torch.set_default_dtype(torch.float32))
    torch.set_default_dtype(torch.float64)
    first = use_torch_defaults()
    first.__enter__()
    with use_torch_defaults():
        first.__exit__(None, None, None)
        assert torch.get_default_dtype() == torch.float32
    assert torch.get_default_dtype() == torch.float64
