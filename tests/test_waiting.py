"""Tests that start servers rely on this."""

import errno
import socket

import pytest

from tests.waiting import reserved_port


def test_a_reserved_port_is_taken_for_all_but_the_server_that_names_it():
    port = reserved_port()
    with socket.socket() as other, pytest.raises(OSError, check=lambda error: error.errno == errno.EADDRINUSE):
        other.bind(("127.0.0.1", port))
    with socket.create_server(("127.0.0.1", port)), socket.create_connection(("127.0.0.1", port)) as client:
        assert client.getpeername()[1] == port
