"""Run another trainer's script on the CPU, although it asks for CUDA, and record its learning rates.

Each ``tiny_*.py`` beside this file is a program for one trainer, and runs in a copy of its checkout. Without arguments, it
writes tiny random weights; those that the export's README downloads go to ``hub/REPOSITORY``. Otherwise, it runs the
script or ``-m`` module that the arguments name, as Python would.
"""

import json
import multiprocessing
import runpy
import sys
from contextlib import nullcontext
from pathlib import Path

import torch
from diffusers import AutoencoderKL
from torch import distributed
from torch.nn import parallel
from torch.optim.optimizer import register_optimizer_step_pre_hook
from torch.overrides import TorchFunctionMode


class CudaAsCpu(TorchFunctionMode):
    """Replace CUDA devices with the CPU, and float16, which is slow there, with float32."""

    def __torch_function__(self, function, types, args=(), kwargs=None):
        if function is torch.device:
            return torch.device("cpu") if args and isinstance(args[0], int) else function(*args, **(kwargs or {}))
        return function(*map(_translate, args), **{name: _translate(value) for name, value in (kwargs or {}).items()})


def _translate(argument):
    if isinstance(argument, str) and argument == "cuda":
        return "cpu"
    return torch.float32 if argument is torch.float16 else argument


class _OneProcessParallel(parallel.DistributedDataParallel):
    def __init__(self, module, device_ids, output_device):
        super().__init__(module)


def pretend_one_gpu():
    """Let a script start as rank 0 of ``torchrun`` with one GPU."""
    start_group = distributed.init_process_group
    distributed.init_process_group = lambda backend: start_group(
        "gloo", store=distributed.HashStore(), rank=0, world_size=1
    )
    parallel.DistributedDataParallel = _OneProcessParallel
    torch.cuda.device_count = lambda: 1
    torch.cuda.set_device = lambda _: None


def save(contents, path):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    torch.save(contents, path)


def create_image_vae():
    """Return a VAE with the latent shape of Stable Diffusion's."""
    return AutoencoderKL(
        down_block_types=["DownEncoderBlock2D"] * 4,
        up_block_types=["UpDecoderBlock2D"] * 4,
        block_out_channels=[2] * 4,
        norm_num_groups=1,
        mid_block_add_attention=False,
    )


def shrink_syncnet(config):
    """Narrow both encoders in a SyncNet's configuration, as far as their group norms allow."""
    for encoder in config.model.values():
        encoder.block_out_channels = [32] * (len(encoder.block_out_channels) - 1) + [128]


def main(write_weights):
    """Write the weights, or train. A run leaves ``rates.json``: for each optimizer, the rate of each of its steps."""
    torch.manual_seed(0)
    if not sys.argv[1:]:
        write_weights()
        return

    rates = {}
    register_optimizer_step_pre_hook(
        lambda optimizer, *_: rates.setdefault(optimizer, []).append(optimizer.param_groups[0]["lr"])
    )
    multiprocessing.set_start_method("fork")  # This is the default of the trainers' versions of Python.
    torch.cuda.device = lambda device: nullcontext()
    torch.cuda.ipc_collect = lambda: None
    is_module = sys.argv[1] == "-m"
    del sys.argv[: 1 + is_module]
    with CudaAsCpu():
        (runpy.run_module if is_module else runpy.run_path)(sys.argv[0], run_name="__main__")
    Path("rates.json").write_text(json.dumps(list(rates.values())))
