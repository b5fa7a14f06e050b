"""Write the videos of a validation without scoring them, which would need the face models."""

from faceloom.training.validation.validator import _write_video


def write_videos(validation, model, step):
    return [_write_video(path, panels) for path, _, panels in validation._generate_videos(model, step, None)]
