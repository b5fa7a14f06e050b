import pickle

import pytest

from faceloom.animation.out_of_memory import explain_out_of_memory
from faceloom.host.gpu.errors import is_gpu_error
from faceloom.runtime.failures import Failure, failure_lines, machine_is_at_fault


def failed(names: range) -> list[dict[str, str]]:
    return [{"stage": "decode", "clip": f"clip {n}", "error": "OSError", "message": "cut short"} for n in names]


def test_every_failure_is_told_with_its_reason():
    assert list(failure_lines(failed(range(20)), "clip")) == [
        f"failed in decode: clip {n}: OSError: cut short" for n in range(20)
    ]


def test_the_first_of_very_many_are_told_and_the_others_counted():
    lines = list(failure_lines(failed(range(1000)), "clip"))
    assert lines[19:] == ["failed in decode: clip 19: OSError: cut short", "and 980 more"]


def test_a_run_without_failures_says_nothing_of_them():
    assert list(failure_lines([], "clip")) == []


@pytest.mark.parametrize(
    "message",
    [
        "CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`",
        "cuDNN error: CUDNN_STATUS_EXECUTION_FAILED",
        "CUDA driver initialization failed, you might not have a CUDA gpu.",
        "GET was unable to find an engine to execute this computation",
    ],
)
def test_an_error_of_a_gpu_is_the_machines(message):
    assert machine_is_at_fault(RuntimeError(message))


def test_neither_the_name_of_a_file_nor_a_bad_index_is_an_error_of_a_gpu():
    assert not is_gpu_error(ValueError("How to fix a CUDA error.mp4 has no frames"))
    assert not is_gpu_error(RuntimeError("CUDA error: device-side assert triggered"))


def test_the_driver_recognises_an_error_of_a_gpu_that_was_put_into_other_words():
    with pytest.raises(MemoryError) as worded, explain_out_of_memory(None):
        raise RuntimeError("CUDA error: out of memory")
    with pytest.raises(Exception, match="other programs") as raised:
        Failure.of(worded.value, "animate", of_item=True)
    assert is_gpu_error(pickle.loads(pickle.dumps(raised.value)))  # noqa: S301
