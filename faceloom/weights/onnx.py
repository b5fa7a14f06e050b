"""Load models from ONNX files that users supply."""

import cv2

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location


def read_network(file: AnyPath, wanted_by: str) -> cv2.dnn.Net:
    """Load an ONNX model with OpenCV, to run on the CPU.

    Args:
        wanted_by: What needs the model, such as a config key, for the error message.

    Raises:
        UserError: If OpenCV cannot read the file.
    """
    file = location(file)
    try:
        return cv2.dnn.readNetFromONNX(str(file))
    except cv2.error as error:
        reason = str(error).strip().splitlines()[-1]
        raise UserError(
            f"{wanted_by}: OpenCV {cv2.__version__} cannot read {file} as an ONNX model ({reason}); "
            "replace the file, or run without it"
        ) from None
