"""Run code under torch's default numerical settings, whatever the calling program has chosen.

Faceloom's Python functions run in their caller's process, where autocast, TF32 or another default dtype would change
their results.

Torch has two interfaces for the precision of float32. The newer one is a tree of ``fp32_precision`` values, in which
``none`` inherits from the parent, and reading gives the inherited value. The older one consists of
``cudnn.allow_tf32`` and the matmul precision. Setting these also sets leaves of the tree, and reading them raises an
error while they disagree with it. Both interfaces are therefore reset and restored together.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from threading import Lock

_PRECISION_PARENTS = (("generic", "all"), ("cuda", "all"), ("mkldnn", "all"))
"""The inner nodes of the tree of precisions, from the top down, each as a backend and an operation."""
_CUDNN_LEAVES = (("cuda", "conv"), ("cuda", "rnn"))
"""The leaves that use TF32 by default."""
_OTHER_LEAVES = (("cuda", "matmul"), ("mkldnn", "matmul"), ("mkldnn", "conv"), ("mkldnn", "rnn"))


class _SharedSettings:
    """Keeps settings that are global to the process in force while any thread is in a ``with`` block.

    Args:
        apply: Changes the settings, and pushes the callbacks that restore them onto its argument.
    """

    def __init__(self, apply: Callable[[ExitStack], None]) -> None:
        self._apply = apply
        self._lock = Lock()
        self._num_users = 0
        self._undo = ExitStack()

    def __enter__(self) -> None:
        with self._lock:
            if not self._num_users:
                with ExitStack() as undo:
                    self._apply(undo)
                    self._undo = undo.pop_all()
            self._num_users += 1

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._num_users -= 1
            if not self._num_users:
                self._undo.close()


class _GlobalDefaults(_SharedSettings):
    """Keeps all settings that are global to the process at their defaults."""

    def __init__(self) -> None:
        super().__init__(self._reset)
        self.was_cudnn_flag_readable = True
        """Whether the caller's own settings allowed reading ``cudnn.allow_tf32``."""

    def _reset(self, undo: ExitStack) -> None:
        """Reset the settings, and push the callbacks that restore them onto ``undo``."""
        self.was_cudnn_flag_readable = _read_cudnn_flag() is not None
        _reset_switches(undo)
        _reset_precisions(undo)


def _disable_cudnn_tf32(undo: ExitStack) -> None:
    """Make cuDNN compute in full float32 precision, and push the callbacks that revert this onto ``undo``.

    ``cudnn.allow_tf32`` stays readable if it was, because ``cudnn.flags``, ``torch.compile`` and users' code read it.
    """
    # Restoring the older flag afterwards sets cuDNN's leaves to TF32, so that they stop inheriting from their parents.
    # That would override a caller who has turned TF32 off through a parent. Such a caller cannot read the flag anyway,
    # so the flag is changed only if it was readable.
    if _GLOBAL_DEFAULTS.was_cudnn_flag_readable and _read_cudnn_flag():
        _set_cudnn_flags(undo, allow_tf32=False)
    _set_precision(undo, ("cuda", "all"), "ieee")
    _set_cudnn_leaves(undo, "ieee")


_GLOBAL_DEFAULTS = _GlobalDefaults()
DETERMINISTIC_CUDNN = _SharedSettings(lambda undo: _set_cudnn_flags(undo, deterministic=True))
"""A context in which cuDNN uses only deterministic kernels. Enter it inside :func:`use_torch_defaults`."""
CUDNN_WITHOUT_TF32 = _SharedSettings(_disable_cudnn_tf32)
"""A context in which cuDNN computes in full float32 precision. Enter it inside :func:`use_torch_defaults`."""
WITHOUT_CUDNN = _SharedSettings(lambda undo: _set_cudnn_flags(undo, enabled=False))
"""A context in which torch does not use cuDNN. Unlike ``cudnn.flags``, it leaves the other flags and precisions alone."""


@contextmanager
def use_torch_defaults() -> Iterator[None]:
    """Run the ``with`` block without autocast, and with torch's default dtype, precisions and cuDNN flags.

    The caller's settings are restored afterwards. All but autocast are global, so other threads see the defaults
    meanwhile. A generator must not yield inside the block, because its caller would then run under them too.
    """
    import torch

    with _GLOBAL_DEFAULTS, torch.autocast("cpu", enabled=False), ExitStack() as stack:
        # Merely creating a CUDA autocast warns on a machine without a GPU.
        if torch.is_autocast_enabled("cuda"):
            stack.enter_context(torch.autocast("cuda", enabled=False))
        yield


def _reset_switches(undo: ExitStack) -> None:
    """Reset the default dtype and the choice of kernels, and push the callbacks that restore them onto ``undo``."""
    import torch

    undo.callback(torch.set_default_dtype, torch.get_default_dtype())
    torch.set_default_dtype(torch.float32)
    _set_cudnn_flags(undo, enabled=True, benchmark=False, deterministic=False)
    _set_attributes(undo, torch.backends.mkldnn, enabled=True)


def _reset_precisions(undo: ExitStack) -> None:
    """Reset the precision of float32 operations, and push the callbacks that restore it onto ``undo``."""
    import torch

    # Clear the tree from the top down, so that each node shows its own value when it is saved.
    for node in (*_PRECISION_PARENTS, *_OTHER_LEAVES):
        _set_precision(undo, node, "none")
    _set_cudnn_leaves(undo, "tf32")

    # The tree now has its defaults, so the older interface can be read, unless it says that cuDNN must not use TF32.
    # Setting that interface overwrites leaves, so its callbacks are pushed last, and run before those of the leaves.
    undo.callback(torch.set_float32_matmul_precision, torch.get_float32_matmul_precision())
    torch.set_float32_matmul_precision("highest")
    if _read_cudnn_flag() is None:
        for leaf in _CUDNN_LEAVES:
            _set_precision(undo, leaf, "tf32")
        undo.callback(setattr, torch.backends.cudnn, "allow_tf32", False)
        torch.backends.cudnn.allow_tf32 = True


def _read_cudnn_flag() -> bool | None:
    """Return ``cudnn.allow_tf32``, or None if it disagrees with the tree of precisions."""
    import torch

    try:
        return torch.backends.cudnn.allow_tf32
    except RuntimeError:
        return None


def _set_cudnn_leaves(undo: ExitStack, precision: str) -> None:
    """Set those of cuDNN's leaves that do not show ``precision`` already.

    A leaf that was never set inherits from its parents, or uses TF32 if they are not set either. Torch cannot return a
    leaf to that state, so it is left alone where possible.
    """
    import torch

    for leaf in _CUDNN_LEAVES:
        if torch._C._get_fp32_precision_getter(*leaf) != precision:
            _set_precision(undo, leaf, precision)


def _set_precision(undo: ExitStack, node: tuple[str, str], precision: str) -> None:
    """Set one node of the tree of precisions, and push the callback that restores the value which it showed."""
    import torch

    # The public properties do not reach every node: `mkldnn.fp32_precision` sets the root.
    undo.callback(torch._C._set_fp32_precision_setter, *node, torch._C._get_fp32_precision_getter(*node))
    torch._C._set_fp32_precision_setter(*node, precision)


def _set_cudnn_flags(undo: ExitStack, **flags: bool) -> None:
    """Set flags of ``torch.backends.cudnn``, and push the callbacks that restore them."""
    import torch

    _set_attributes(undo, torch.backends.cudnn, **flags)


def _set_attributes(undo: ExitStack, backend: object, **values: bool) -> None:
    """Set attributes of a module of ``torch.backends``, and push the callbacks that restore them."""
    for name, value in values.items():
        undo.callback(setattr, backend, name, getattr(backend, name))
        setattr(backend, name, value)
