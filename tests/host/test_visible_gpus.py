"""Which GPUs ``CUDA_VISIBLE_DEVICES`` selects, with a mock of ``nvidia-smi`` and of CUDA's driver library."""

import ctypes
import os
import runpy
import subprocess
from contextlib import redirect_stdout
from io import StringIO
from types import SimpleNamespace
from unittest.mock import patch
from uuid import UUID

import pytest
import torch
from ray._private.accelerators import NvidiaGPUAcceleratorManager

from faceloom.host import machine
from faceloom.host.machine import Gpu
from faceloom.runtime.nodes import job_node, predicted_resources
from faceloom.training.distributed.gpus import GpuSpec, list_visible_gpu_specs

UUIDS = [f"GPU-{start}-1111-2222-3333-444444444444" for start in ("0000aaaa", "1111aaaa", "1111bbbb")]
A800 = ("NVIDIA A800", 81920, "8.0")
DISPLAY = ("Quadro P620", 2048, "6.1")
MIG_UUID = "MIG-9999cccc-1111-2222-3333-444444444444"


def make_driver(devices, init_status):
    """Return the functions of ``libcuda`` for devices that are given as UUID, name, MiB and capability."""

    def put(target, value):
        getattr(target, "_obj", target).value = value
        return 0

    def get_attribute(target, attribute, device):
        return put(target, int(devices[device.value][3].split(".")[{75: 0, 76: 1}[attribute]]))

    return SimpleNamespace(
        cuInit=lambda _: init_status or (0 if devices else 100),
        cuDeviceGetCount=lambda target: put(target, len(devices)),
        cuDeviceGet=put,
        cuDeviceGetUuid_v2=lambda target, device: put(target, UUID(devices[device.value][0][4:]).bytes),
        cuDeviceGetName=lambda target, _, device: put(target, devices[device.value][1].encode()),
        cuDeviceTotalMem_v2=lambda target, device: put(target, devices[device.value][2] << 20),
        cuDeviceGetAttribute=get_attribute,
    )


@pytest.fixture
def install(monkeypatch):
    """Returns a function that sets the variable, the cards in PCI order, and the devices that CUDA reports.

    A card's free memory is its position on the bus. Without devices, CUDA fails.
    """

    def set_up(visible, cards=(A800,) * 3, cuda=None):
        def run(command, **_):
            with redirect_stdout(StringIO()) as out:
                if command[0] == "nvidia-smi":
                    for index, (name, mib, capability) in enumerate(cards):
                        row = {"name": name, "memory.total": mib, "memory.free": index, "uuid": UUIDS[index]}
                        row |= {"driver_version": "580.95", "compute_cap": capability}
                        fields = command[1].partition("=")[2].split(",")
                        out.write(", ".join(str(row[field]) for field in fields) + "\n")
                else:
                    with patch.object(ctypes, "CDLL", lambda _: make_driver(cuda, 999 if cuda is None else 0)):
                        try:
                            runpy.run_path(command[-1], run_name="__main__")
                        except SystemExit:
                            raise subprocess.CalledProcessError(1, command) from None
            return SimpleNamespace(stdout=out.getvalue())

        monkeypatch.setattr(machine, "subprocess", SimpleNamespace(run=run, SubprocessError=subprocess.SubprocessError))
        monkeypatch.setattr(NvidiaGPUAcceleratorManager, "get_current_node_num_accelerators", lambda: len(cards))
        monkeypatch.setattr(NvidiaGPUAcceleratorManager, "get_current_node_accelerator_type", lambda: None)
        monkeypatch.delenv("RAY_ADDRESS", raising=False)
        monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
        if visible is not None:
            monkeypatch.setenv("CUDA_VISIBLE_DEVICES", visible)

    return set_up


def count_for_ray():
    with patch("ray.is_initialized", lambda: False):
        return predicted_resources.predict_total_resources(None).get("GPU", 0)


@pytest.mark.parametrize(
    ("visible", "expected"),
    [
        (None, [0, 1, 2]),
        ("", []),
        ("-1", []),
        ("NoDevFiles", []),
        ("2,1", [2, 1]),
        ("0, 2,", [0, 2]),
        ("0,2,-1,1", [0, 2]),
        ("7", []),
        ("1,7,0", [1]),
        ("1,01", []),
        ("1gpu,2", [1, 2]),
        (f"{UUIDS[2]},GPU-0", [2, 0]),
        ("GPU-1111", []),
        ("GPU-1111a,GPU-gone,GPU-0", [1]),
        ("GPU-0,GPU-00", []),
        ("GPU-0,1", [0]),
        ("1,GPU-0", [1]),
    ],
)
def test_torch_ray_and_training_agree_on_the_visible_gpus(install, monkeypatch, visible, expected):
    install(visible)
    monkeypatch.setattr(torch.cuda, "_raw_device_count_nvml", lambda: len(UUIDS))
    monkeypatch.setattr(torch.cuda, "_raw_device_uuid_nvml", lambda: UUIDS)
    assert [gpu.free_mib for gpu in machine.gpus()] == expected
    assert count_for_ray() == len(list_visible_gpu_specs()) == torch.cuda._device_count_nvml() == len(expected)


@pytest.mark.parametrize(("visible", "cuda"), [("GPU-1111aaaa", None), ("0", [(UUIDS[1], *A800)])])
def test_a_display_card_that_comes_first_on_the_bus_is_not_examined(install, visible, cuda):
    install(visible, [DISPLAY, A800], cuda)
    assert machine.gpus() == (Gpu("NVIDIA A800", 81920, 1, "580.95", 80),)
    assert machine.read_capabilities() == [80]
    assert list_visible_gpu_specs() == [GpuSpec("NVIDIA A800", 80 << 30, is_old=False)]


def test_unequal_cards_have_the_order_of_cuda_if_it_works(install):
    install(None, [DISPLAY, A800], [(UUIDS[1], *A800), (UUIDS[0], *DISPLAY)])
    assert machine.read_capabilities() == [80, 61]
    install(None, [DISPLAY, A800])
    assert machine.read_capabilities() == [61, 80]


def test_a_mig_instance_has_its_own_memory_and_counts_only_if_it_exists(install):
    install(MIG_UUID, cuda=[(MIG_UUID, "NVIDIA A800 MIG 1g.10gb", 9728, "8.0")])
    assert (machine.gpus(), count_for_ray()) == ((Gpu("NVIDIA A800 MIG 1g.10gb", 9728, None, "580.95", 80),), 1)
    install("MIG-gone", cuda=[])
    assert (machine.gpus(), count_for_ray()) == ((), 0)
    install(MIG_UUID)
    assert [gpu.memory_mib for gpu in machine.gpus()] == [None]


@pytest.mark.parametrize(
    ("visible", "num_cards", "expected"), [("0,-1,1", 3, 1), ("1,7", 3, 1), ("NoDevFiles", 3, 0), ("0,1", 0, 2)]
)
def test_a_slurm_node_offers_the_gpus_of_its_job(install, monkeypatch, visible, num_cards, expected):
    install(visible, [A800] * num_cards)
    monkeypatch.setattr(machine, "_NVIDIA_DEVICES", ())
    monkeypatch.setattr(job_node, "_NodeWithoutDashboard", lambda parameters, **_: parameters)
    monkeypatch.setattr(job_node, "_kill_descendants", lambda: None)
    with patch.dict(os.environ, SLURMD_NODENAME="node1"), job_node.JobNode(ip="127.0.0.1") as node:
        assert node._node.num_gpus == expected
