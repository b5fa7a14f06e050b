"""Whatever a caller has set in torch, our models see the same settings, and the caller gets its own back."""

import multiprocessing
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from itertools import product

import pytest
import torch

from faceloom.host.gpu.device import repeatable_inference
from faceloom.host.gpu.torch_defaults import WITHOUT_CUDNN, use_torch_defaults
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


def observe(changes, block):
    """Return the settings inside a block, and those that the caller sees afterwards and after changing the root."""
    for index in changes:
        CHANGES[index]()
    with block():
        inside = read_settings()
    afterwards = [read_settings()]
    for precision in ("none", "ieee"):
        torch.backends.fp32_precision = precision
        afterwards.append(read_settings())
    return inside, afterwards


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_any_two_settings_of_the_caller_are_hidden_and_then_restored_exactly():
    # Some settings cannot be undone, so each case gets a process of its own.
    cases = [(first, second) for first, second in product(range(len(CHANGES)), repeat=2) if first <= second]
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        untouched, defaults, repeatable = (
            pool.starmap(observe, product(cases, [block]), chunksize=1)
            for block in (nullcontext, use_torch_defaults, repeatable_inference)
        )
    for case, (_, expected), result in zip(cases, untouched, defaults, strict=True):
        assert result == (defaults[0][0], expected), case

    for case, (before, expected), (inside, afterwards) in zip(cases, untouched, repeatable, strict=True):
        assert inside[:-1] == repeatable[0][0][:-1], case
        if before[-1] is None:
            assert afterwards == expected, case
        else:
            # Torch cannot make cuDNN follow the root again once `cudnn.allow_tf32` has been set.
            assert inside[-1] is False, case
            assert afterwards[:2] == expected[:2], case


def test_overlapping_blocks_of_two_threads_restore_the_settings_once(request):
    request.addfinalizer(lambda: torch.set_default_dtype(torch.float32))
    torch.set_default_dtype(torch.float64)
    first = use_torch_defaults()
    first.__enter__()
    with use_torch_defaults():
        first.__exit__(None, None, None)
        assert torch.get_default_dtype() == torch.float32
    assert torch.get_default_dtype() == torch.float64


@pytest.mark.parametrize(
    ("first", "second"),
    [
        *product([repeatable_inference, partial(repeatable_inference, tf32=True)], repeat=2),
        (lambda: WITHOUT_CUDNN, lambda: WITHOUT_CUDNN),
    ],
)
def test_a_thread_that_leaves_its_block_does_not_change_the_settings_of_another(first, second):
    before = read_settings()
    with second():
        alone = read_settings()

    with ThreadPoolExecutor(1) as other_thread:
        block = first()
        other_thread.submit(block.__enter__).result()
        with second():
            other_thread.submit(block.__exit__, None, None, None).result()
            assert read_settings() == alone != before
    assert read_settings() == before
