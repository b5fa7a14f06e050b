"""Load user-supplied PyTorch checkpoints into the models that compute metrics."""

import pickle
from collections.abc import Callable

from torch import nn

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.weights.state_dicts import load_state_dict


def load_into[ModuleT: nn.Module](
    module: ModuleT, file: AnyPath, skip: Callable[[str], bool] = lambda _name: False
) -> ModuleT:
    """Load the tensors of a checkpoint file into ``module``, and return the module. No code in the file is run.

    Args:
        skip: Returns True for the names of the tensors to ignore.

    Raises:
        UserError: If the file is not a checkpoint, or if its tensors do not match the module.
    """
    file = location(file)
    try:
        tensors = load_state_dict(file)
        module.load_state_dict({name: tensor for name, tensor in tensors.items() if not skip(name)})
    except (RuntimeError, OSError, EOFError, pickle.UnpicklingError, AttributeError, TypeError, ValueError) as error:
        reason = " ".join(str(error).split())[:200]
        raise UserError(
            f"{file} does not contain the weights of {type(module).__name__} ({reason}); replace it"
        ) from None
    return module
