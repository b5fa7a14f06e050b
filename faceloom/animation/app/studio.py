"""Handle the events of the page of ``faceloom app``, by passing uploads on to the processes that decode them.

The server process never decodes an upload. :mod:`faceloom.animation.app.work` does that in separate processes, so a bad
file cannot crash the server.
"""

import shutil
import time
from functools import cached_property
from pathlib import Path
from typing import Any

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.messages import Upload, adapt_message
from faceloom.animation.app.upload_process import ChildWorker
from faceloom.animation.app.work import (
    AnimateRequest,
    Preview,
    Previewer,
    PreviewRequest,
    UploadAnimator,
    VideoConverter,
)
from faceloom.animation.checkpoint import CheckpointFiles, find_checkpoint
from faceloom.animation.progress import ProgressCallback
from faceloom.config import values
from faceloom.errors import UserError
from faceloom.host.messages.numbers import format_duration
from faceloom.storage.location import AnyPath, location

FILE_LIFETIME_S = 3600
"""The age in seconds after which results and Gradio's cached files may be deleted."""


class Studio:
    """The handler of the page's events. It owns the processes that preview, convert and animate, and their output folder."""

    def __init__(self, checkpoint: str, config: AnimateConfig, folder: AnyPath) -> None:
        folder = location(folder)
        self.folder = folder
        self._checkpoint = checkpoint
        self._config = config

        # A `ChildWorker` creates its handler in a child process on the first request, and `ask` waits for the handler's
        # answer. A child that crashes or misses the deadline is replaced for the next request.
        limits = config.app
        self._previewer: ChildWorker[PreviewRequest, Preview] = ChildWorker(
            Previewer, folder, deadline_s=limits.preview_deadline_s
        )
        self._converter: ChildWorker[Path, Path] = ChildWorker(
            VideoConverter, config, folder, deadline_s=limits.preview_deadline_s
        )
        self._maker: ChildWorker[AnimateRequest, Any] = ChildWorker(
            UploadAnimator, checkpoint, config, folder, deadline_s=limits.deadline_s
        )

    def close(self) -> None:
        """End the child processes."""
        self._previewer.close()
        self._converter.close()
        self._maker.close()

    @cached_property
    def _model_info(self) -> CheckpointFiles | None:
        """The description of the checkpoint, or None if it cannot be read, which :meth:`animate` then reports."""
        try:
            return find_checkpoint(self._checkpoint, self._config.load.siglip_model, self._config.load.adapter)
        except UserError:
            return None

    @property
    def is_diffusion_model(self) -> bool:
        """Whether the model uses the steps, the guidance and the seed. The small CPU models ignore all three."""
        return self._model_info is None or not self._model_info.trained_on.is_preview

    @property
    def model_note(self) -> str:
        """The warning about a toy model, or an empty string for a full-size model."""
        note = self._model_info and self._model_info.note
        return f"Note: {note}." if note else ""

    def preview(self, kind: Any, upload: Upload | None, stitch: str) -> tuple[str | None, str, bool]:
        """Find the face in an uploaded file, and make a preview image of it.

        Args:
            kind: ``"portrait"`` or ``"driving"``.
            upload: The uploaded file, or None if there is none.
            stitch: The value of the setting ``portrait.stitch``.

        Returns:
            The path of the preview image (None if there is none), a description of the file or an error message, and
            whether the file can be animated.
        """
        if upload is None:
            return None, "", False
        try:
            preview = self._previewer.ask(PreviewRequest(kind, Path(upload["path"]), self._make_config(stitch=stitch)))
        except UserError as error:
            return None, adapt_message(str(error), upload), False
        return str(preview.image_path), preview.description, True

    def convert(self, driving: Upload) -> str:
        """Return the path of a copy of a driving video that browsers can play, or raise :class:`UserError`."""
        try:
            return str(self._converter.ask(Path(driving["path"])))
        except UserError as error:
            raise UserError(adapt_message(str(error), driving)) from None

    def animate(
        self,
        portrait: Upload,
        driving: Upload,
        steps: int,
        guidance: float,
        seed: int,
        stitch: str,
        report: ProgressCallback,
    ) -> tuple[str, str, list[str]]:
        """Animate an uploaded portrait with an uploaded driving video.

        Args:
            stitch: The value of the setting ``portrait.stitch``.
            report: A progress callback. If it raises an exception other than :class:`UserError`, the job is stopped.

        Returns:
            The path of the side-by-side video, the path of the result alone, and a summary as paragraphs of plain text.

        Raises:
            UserError: If the video cannot be made.
        """
        self._delete_old_files()
        config = self._make_config(stitch=stitch, steps=steps, guidance=guidance, seed=seed)
        untrimmed_path = Path(driving.get("untrimmed_path") or driving["path"])
        request = AnimateRequest(Path(portrait["path"]), Path(driving["path"]), config, untrimmed_path)
        try:
            animation = self._maker.ask(request, report)
        except UserError as error:
            raise UserError(adapt_message(str(error), portrait, driving)) from None

        settings_text = f" with {config.steps} steps, guidance {config.guidance:g} and seed {animation.seed}"
        summary = (
            f"{animation.frames} frames, {animation.duration_s:.1f} s at {animation.fps} fps, "
            f"{animation.width}×{animation.height} px, {'with' if animation.sound else 'without'} audio; "
            f"generated in {format_duration(animation.took_s)}{settings_text if self.is_diffusion_model else ''}."
        )
        notes = [f"Note: {adapt_message(note, portrait, driving)}." for note in animation.notes]
        return str(animation.side_by_side), str(animation.out), [summary, *notes, self.model_note]

    def _make_config(self, *, stitch: str, **settings: Any) -> AnimateConfig:
        """Return the configuration with the page's settings applied, or raise :class:`UserError` if they are invalid."""
        config_values = values(self._config) | settings
        config_values["portrait"] |= {"stitch": stitch}
        try:
            return AnimateConfig.model_validate(config_values)
        except ValueError:
            raise UserError("the page does not offer these settings") from None

    def _delete_old_files(self) -> None:
        """Delete previews and results that are over an hour old. Gradio keeps its own copies of what it still shows."""
        for path in self.folder.iterdir():
            if time.time() - path.stat().st_mtime <= FILE_LIFETIME_S:
                continue
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
