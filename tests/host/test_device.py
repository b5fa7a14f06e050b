import pytest
import torch

from faceloom.errors import UserError
from faceloom.host.gpu.device import computes_bfloat16, repeatable_inference, torch_device


def test_cuda_is_refused_by_its_key_where_there_is_none(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    assert torch_device("auto", "flow.device").type == "cpu"
    with pytest.raises(UserError, match=r"flow\.device is cuda"):
        torch_device("cuda", "flow.device")


def test_auto_takes_cuda_where_there_is_one(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    assert torch_device("auto", "flow.device").type == "cuda"
    assert torch_device("cpu", "flow.device").type == "cpu"


def test_torch_sees_the_same_processor():
    assert computes_bfloat16() == (torch.cpu._is_avx512_bf16_supported() or torch.cpu._is_amx_tile_supported())


def test_repeatable_inference_keeps_cudnn_on_and_restores_its_flags():
    before = (torch.backends.cudnn.deterministic, torch.backends.cudnn.allow_tf32)
    with repeatable_inference():
        assert torch.backends.cudnn.enabled
        assert torch.backends.cudnn.deterministic
        with torch.backends.cudnn.flags(enabled=False):  # This reads all flags. Models of transformers do it.
            assert not torch.backends.cudnn.enabled
        assert not torch.backends.cudnn.allow_tf32
        assert torch.backends.cudnn.conv.fp32_precision == "ieee"
        assert torch.is_inference_mode_enabled()
    assert (torch.backends.cudnn.deterministic, torch.backends.cudnn.allow_tf32) == before
