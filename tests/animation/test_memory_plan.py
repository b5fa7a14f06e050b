"""How an animation uses memory, and what is said when it runs out."""

import weakref
from collections.abc import Callable
from typing import Any

import pytest
import torch
from diffusers import AutoencoderKLCogVideoX, CogVideoXTransformer3DModel
from torch import Tensor
from torch.nn import functional
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_iter

from faceloom.animation import memory_plan, pipeline_loader
from faceloom.animation.animate_config import LoadConfig
from faceloom.animation.checkpoint import find_checkpoint
from faceloom.animation.memory_plan import GIB, MemoryPlan, plan_memory, read_weight_sizes
from faceloom.animation.out_of_memory import OutOfMemoryError, explain_out_of_memory
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.convert import portrait_config
from faceloom.training.networks.guider import LandmarkGuider
from tests.animation.pipeline_inputs import frames_of


class _Living(TorchDispatchMode):
    """Counts the bytes of the tensors that live at the same time."""

    def __init__(self) -> None:
        super().__init__()
        self.now = self.peak = 0
        self._seen: dict[int, Any] = {}

    def __torch_dispatch__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        made = function(*args, **(kwargs or {}))
        for tensor in tree_iter(made):
            if isinstance(tensor, Tensor) and tensor.untyped_storage()._cdata not in self._seen:
                self._add(tensor.untyped_storage())
        return made

    def _add(self, storage: torch.UntypedStorage) -> None:
        key, size = storage._cdata, storage.nbytes()

        def gone(reference: Any) -> None:
            self.now -= size
            del self._seen[key]

        self._seen[key] = weakref.ref(storage, gone)
        self.now += size
        self.peak = max(self.peak, self.now)


class _Fused(TorchFunctionMode):
    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if function is functional.scaled_dot_product_attention:
            return torch.ops.aten._scaled_dot_product_flash_attention(*args[:3])[0]
        return function(*args, **(kwargs or {}))


def peak_gib(work: Callable[[], object]) -> float:
    with torch.inference_mode(), _Fused(), _Living() as living:
        work()
    return living.peak / GIB


def empty(*shape: int) -> Tensor:
    return torch.empty(shape, dtype=torch.bfloat16, device="meta")


def test_the_figures_are_what_the_real_networks_need() -> None:
    with torch.device("meta"):
        vae = AutoencoderKLCogVideoX(**cogvideox_5b.VAE).bfloat16().eval()
        sizes = portrait_config("", dict(cogvideox_5b.TRANSFORMER))
        transformer = CogVideoXTransformer3DModel(**sizes | {"num_layers": 1}).bfloat16().eval()
    # The first groups of frames have the peak; all others reuse its memory.
    decoding = peak_gib(lambda: vae.decode(empty(1, 16, 5, 60, 90)))
    assert decoding == pytest.approx(memory_plan.DECODE[False] / GIB, rel=0.02)
    assert decoding / 4 == pytest.approx(memory_plan.DECODE[True] / GIB, rel=0.05)  # a tile has half of each side
    guider = LandmarkGuider(vae.encoder, 0.7)
    assert peak_gib(lambda: guider(empty(1, 3, 17, 480, 720))) == pytest.approx(memory_plan.ENCODE / GIB, rel=0.05)
    rotary = torch.empty(17550, 64, device="meta")
    latents, tokens, timestep = empty(2, 13, 48, 60, 90), empty(2, 729, 4096), torch.empty(2, device="meta")
    stepping = peak_gib(lambda: transformer(latents, tokens, timestep, image_rotary_emb=(rotary, rotary)))
    assert stepping == pytest.approx(memory_plan.STEP / GIB, rel=0.1)


@pytest.mark.parametrize(
    ("free_gib", "offload", "tiling"),
    [(79, False, False), (23.5, True, False), (15.5, True, True), (11.5, "blocks", True), (7.5, "blocks", True)],
)
def test_no_more_is_saved_than_the_free_memory_asks_for(free_gib, offload, tiling):
    plan = plan_memory(free_gib * GIB)
    assert (plan.offload, plan.tiling) == (offload, tiling)
    assert plan.needed_bytes <= free_gib * GIB or free_gib == 7.5
    assert (
        f"{free_gib:.1f} GiB of GPU memory are free, and {plan.needed_bytes / GIB:.1f} GiB are needed" in plan.message
    )


def test_a_machine_with_too_little_memory_is_told_before_the_system_stops_the_command():
    assert MemoryPlan(False, False, cpu=True, free_bytes=64 * GIB).message == ""
    assert MemoryPlan(False, False, cpu=True, free_bytes=32 * GIB).message == (
        "this machine has 32.0 GiB of memory, so the system may kill this command: the model needs 53.2 GiB; set "
        "load.tiling=true (36.2 GiB)"
    )


def test_what_the_user_decides_stays():
    assert not plan_memory(15.5 * GIB, tiling=False).tiling
    assert plan_memory(15.5 * GIB, offload=False) == MemoryPlan(False, True, free_bytes=15.5 * GIB)
    assert plan_memory(79 * GIB, offload=True, tiling=True) == MemoryPlan(True, True, free_bytes=79 * GIB)


def test_sizes_are_those_of_the_files(release):
    pipeline = pipeline_loader.load_pipeline(release, LoadConfig(device="cpu"))
    sizes = read_weight_sizes(find_checkpoint(release))
    for part, size in ((pipeline.vae, sizes.vae), (pipeline.guider, sizes.guider)):
        assert size == 2 * sum(parameter.numel() for parameter in part.parameters())


def test_frames_are_the_same_if_blocks_are_brought_one_by_one(release):
    pipeline = pipeline_loader.load_pipeline(release, LoadConfig(device="cpu"))
    expected = frames_of(pipeline, 1, steps=2)
    pipeline_loader._offload_blocks(pipeline, "cpu")
    assert (frames_of(pipeline, 1, steps=2) == expected).all()


def test_other_errors_stay_what_they_are():
    with pytest.raises(RuntimeError, match="sizes do not match"), explain_out_of_memory(None):
        raise RuntimeError("sizes do not match")


@pytest.mark.parametrize(
    ("error", "where"),
    [
        (torch.OutOfMemoryError("Tried to allocate 2.00 GiB."), "the GPU"),
        (RuntimeError("CUDA error: out of memory"), "the GPU"),
        (RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`"), "the GPU"),
        (MemoryError(), "this machine"),
        (RuntimeError("DefaultCPUAllocator: can't allocate memory: you tried to allocate 9 bytes."), "this machine"),
    ],
)
def test_it_is_said_whose_memory_ran_out(error, where):
    message = f"^{where} ran out of memory; "
    with pytest.raises(OutOfMemoryError, match=message) as raised, explain_out_of_memory(MemoryPlan(False, False)):
        raise error
    # Settings for the GPU do not help a machine that is full.
    assert ("load.offload" in str(raised.value)) is (where == "the GPU")


def test_the_remedy_names_settings_that_need_less_and_how_much():
    expected = {
        MemoryPlan(
            False, False
        ): "the GPU ran out of memory; the model needs 28.4 GiB; set load.offload=true (16.2 GiB), or "
        "load.offload=blocks and load.tiling=true (10.0 GiB)",
        MemoryPlan(
            "blocks", True
        ): "the GPU ran out of memory; the model needs 10.0 GiB, and no setting reduces that; close "
        "other programs on the GPU",
    }
    for plan, message in expected.items():
        with pytest.raises(OutOfMemoryError) as raised, explain_out_of_memory(plan):
            raise torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2.00 GiB.")
        assert str(raised.value) == message
