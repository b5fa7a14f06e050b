"""Gloo and NCCL are kept on loopback only if all ranks are on this machine, and the user has chosen no interface."""

import os

import pytest

from faceloom.training.distributed.loopback import is_on_one_machine, restore_interface, use_loopback_interface


@pytest.mark.parametrize(
    ("num_ranks", "num_local_ranks", "expected"), [(1, None, True), (8, 8, True), (16, 8, False), (8, None, False)]
)
def test_ranks_that_may_be_on_other_machines_are_not_shut_out(monkeypatch, num_ranks, num_local_ranks, expected):
    monkeypatch.setattr(os, "environ", {"LOCAL_WORLD_SIZE": str(num_local_ranks)} if num_local_ranks else {})
    assert is_on_one_machine(num_ranks) == expected


def test_the_users_interface_stays_and_the_others_are_undone(monkeypatch):
    restore_interface()
    monkeypatch.setattr(os, "environ", variables := {"NCCL_SOCKET_IFNAME": "ib0"})
    use_loopback_interface()
    assert variables == {"NCCL_SOCKET_IFNAME": "ib0", "GLOO_SOCKET_IFNAME": "lo"}
    restore_interface()
    assert variables == {"NCCL_SOCKET_IFNAME": "ib0"}
