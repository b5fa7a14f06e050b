"""The made-up models of the tests of weights."""

from tests.weights.conftest import registry  # noqa: F401
