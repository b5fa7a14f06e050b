"""The Gradio page of ``faceloom app``: upload a portrait and a driving video, check both previews, and watch the result.

The server process never decodes an upload. :mod:`faceloom.animation.app.work` does that in separate processes, so a bad
file cannot crash the server. The ``stitch`` setting says whether only a crop around the face is animated and then
blended back into the portrait.
"""

import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.gate import Gate
from faceloom.animation.app.upload_process import Apart
from faceloom.animation.app.work import AnimateAsk, Maker, Preview, PreviewAsk, Previewer
from faceloom.animation.checkpoint import Found, find_checkpoint
from faceloom.config import values
from faceloom.errors import UserError
from faceloom.runtime.progress import duration
from faceloom.storage.location import AnyPath, location
from faceloom.storage.scratch import Scratch

STEPS = (5, 10, 20, 25, 50)
"""The numbers of denoising steps that the page offers, besides the configured one."""
_FILE_LIFETIME_S = 3600
"""The age in seconds after which results and Gradio's cached files may be deleted."""
_CLI_ADVICE_PATTERN = re.compile(r"; [^;]* with --\S+|use --stitch auto, or |with --\S+")
"""Matches the parts of error messages that mention command-line options, which the page does not have."""
_CSS = """
.gradio-container { max-width: 1180px !important; margin: 0 auto !important; }
.told p { margin: 4px 2px; }
.amiss p { color: #b3261e; font-weight: 600; }
footer { display: none !important; }
"""


class Studio:
    """The handler of the page's events. It owns one process for previews, one for animation, and their output folder."""

    def __init__(self, checkpoint: str, config: AnimateConfig, folder: AnyPath) -> None:
        folder = location(folder)
        self.folder = folder
        self._checkpoint = checkpoint
        self._config = config

        # An `Apart` creates its handler (`Previewer` or `Maker`) in a child process on the first request, and `ask`
        # waits for the handler's answer. A child that crashes or misses the deadline is replaced for the next request.
        self._previewer: Apart[PreviewAsk, Preview] = Apart(Previewer, folder, deadline_s=config.app.preview_deadline_s)
        self._maker: Apart[AnimateAsk, Any] = Apart(Maker, checkpoint, config, folder, deadline_s=config.app.deadline_s)

    def close(self) -> None:
        """End the preview process and the animation process."""
        self._previewer.close()
        self._maker.close()

    @cached_property
    def _model_info(self) -> Found | None:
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
        """The warning about a toy model as a Markdown paragraph, or an empty string for a full-size model."""
        note = self._model_info and self._model_info.note
        return f"\n\n**Note:** {note}." if note else ""

    def preview(self, kind: Any, upload: dict[str, Any] | None, stitch: str) -> tuple[str | None, str, bool]:
        """Find the face in an uploaded file, and make a preview image of it.

        Args:
            kind: ``"portrait"`` or ``"driving"``.
            upload: Gradio's description of the uploaded file, or None if there is none.
            stitch: The value of the setting ``portrait.stitch``.

        Returns:
            The path of the preview image (None if there is none), a description of the file or an error message, and
            whether the file can be animated.
        """
        if upload is None:
            return None, "", False
        path = Path(upload["path"])
        try:
            preview = self._previewer.ask(PreviewAsk(kind, path, self._make_config(stitch=stitch)))
        except UserError as error:
            return None, _adapt_message_for_page(str(error), {path: upload}), False
        return str(preview.picture), preview.told, True

    def animate(
        self,
        portrait: dict[str, Any],
        driving: dict[str, Any],
        steps: int,
        guidance: float,
        seed: int,
        stitch: str,
        progress: Any,
    ) -> tuple[str, str, str]:
        """Animate an uploaded portrait with an uploaded driving video.

        Args:
            portrait: Gradio's description of the uploaded portrait.
            driving: Gradio's description of the uploaded driving video.
            stitch: The value of the setting ``portrait.stitch``.
            progress: Gradio's progress tracker.

        Returns:
            The path of the side-by-side video, the path of the result alone, and a summary in Markdown.

        Raises:
            UserError: If the video cannot be made.
        """
        self._delete_old_results()
        uploads = {Path(portrait["path"]): portrait, Path(driving["path"]): driving}
        config = self._make_config(stitch=stitch, steps=int(steps), guidance=float(guidance), seed=int(seed))
        progress(0.0, desc="loading the model")
        try:
            animation = self._maker.ask(
                AnimateAsk(Path(portrait["path"]), Path(driving["path"]), config),
                lambda task, num_done, total: progress((num_done, total), desc=task, unit="steps"),
            )
        except UserError as error:
            raise UserError(_adapt_message_for_page(str(error), uploads)) from None

        notes = "".join(f" Note: {_adapt_message_for_page(note, uploads)}." for note in animation.notes)
        seed_text = f" with seed {animation.seed}" if self.is_diffusion_model else ""
        summary = (
            f"{animation.frames} frames, {animation.duration_s:.1f} s at {animation.fps} fps, "
            f"{animation.width}×{animation.height} px, {'with' if animation.sound else 'without'} audio; "
            f"generated in {duration(animation.took_s)}{seed_text}.{notes}{self.model_note}"
        )
        return str(animation.side_by_side), str(animation.out), summary

    def _make_config(self, *, stitch: str, **settings: Any) -> AnimateConfig:
        """Return the configuration with the page's settings applied, or raise :class:`UserError` if they are invalid."""
        config_values = values(self._config) | settings
        config_values["portrait"] |= {"stitch": stitch}
        try:
            return AnimateConfig.model_validate(config_values)
        except ValueError:
            raise UserError("the page does not offer these settings") from None

    def _delete_old_results(self) -> None:
        """Delete results that are over an hour old. Gradio keeps its own copies of what it still shows."""
        for path in self.folder.iterdir():
            if path.is_file() and time.time() - path.stat().st_mtime > _FILE_LIFETIME_S:
                path.unlink(missing_ok=True)


def page(studio: Studio, config: AnimateConfig) -> Any:
    """Build the page and connect its events to ``studio``. Return it as ``gradio.Blocks``.

    The CSS class ``told`` marks status text, and ``amiss`` makes it red for an error. Each upload is previewed when it
    changes, and the button is enabled only while both previews have succeeded.
    """
    import gradio as gr

    limits = config.app
    with gr.Blocks(
        title="Faceloom", analytics_enabled=False, delete_cache=(_FILE_LIFETIME_S, _FILE_LIFETIME_S), fill_width=False
    ) as blocks:
        gr.Markdown(
            "# Faceloom\nUpload a portrait and a driving video. The portrait will move like the person in the "
            f"video. Limits: {limits.max_mb} MB per file, {limits.max_seconds:g} s per video.{studio.model_note}"
        )
        usable_states = {"portrait": gr.State(False), "driving": gr.State(False)}
        inputs: dict[str, Any] = {}
        preview_outputs: dict[str, tuple[Any, Any]] = {}

        with gr.Row(equal_height=True):
            with gr.Column():
                inputs["portrait"] = gr.Image(
                    label="Portrait",
                    sources=["upload"],
                    type="filepath",
                    image_mode=None,
                    height=300,
                    elem_id="portrait",
                )
            with gr.Column():
                inputs["driving"] = gr.Video(label="Driving video", sources=["upload"], height=300, elem_id="driving")
            with gr.Column():
                steps = gr.Dropdown(
                    sorted({*STEPS, config.steps}),
                    value=config.steps,
                    label="Steps",
                    info="Number of denoising steps. More steps take longer.",
                    visible=studio.is_diffusion_model,
                )
                guidance = gr.Slider(
                    min(1.0, config.guidance),
                    max(8.0, config.guidance),
                    config.guidance,
                    step=0.5,
                    label="Guidance",
                    info="Classifier-free guidance scale for the face. 1 turns it off.",
                    visible=studio.is_diffusion_model,
                )
                seed = gr.Number(
                    config.seed,
                    precision=0,
                    minimum=0,
                    maximum=2**31 - 1,
                    label="Seed",
                    visible=studio.is_diffusion_model,
                )
                stitch = gr.Radio(
                    ["auto", "always", "never"],
                    value=config.portrait.stitch,
                    label="Animate a crop around the face",
                    info="The crop is blended back into your image. With auto, this is done if the face is small or "
                    "would be cut off. With never, the result is the model's own 720×480 frame.",
                )
        with gr.Row():
            for kind, label in (("portrait", "Face in the portrait"), ("driving", "Face in the driving video")):
                with gr.Column():
                    preview_image = gr.Image(
                        label=label, interactive=False, height=320, buttons=["fullscreen"], elem_id=f"{kind}-seen"
                    )
                    preview_text = gr.Markdown(elem_classes=["told"], elem_id=f"{kind}-told")
                    preview_outputs[kind] = preview_image, preview_text
        button = gr.Button("Animate", variant="primary", interactive=False, elem_id="animate")
        result = gr.Video(
            label="Portrait | driving video | result", interactive=False, autoplay=True, height=340, elem_id="result"
        )
        with gr.Row():
            summary = gr.Markdown(elem_classes=["told"], elem_id="made")
            download = gr.DownloadButton("Download the result", interactive=False, elem_id="download")

        def show_preview(kind: str, upload: dict[str, Any] | None, stitched: str) -> tuple[Any, Any, bool]:
            """Preview an upload, and return the image, the text component and whether the file can be animated."""
            image_path, text, is_usable = studio.preview(kind, upload, stitched)
            classes = ["told"] if is_usable or not text else ["told", "amiss"]
            return image_path, gr.Markdown(text, elem_classes=classes), is_usable

        def look_at_portrait(upload: Any, stitched: str) -> Any:
            return show_preview("portrait", upload, stitched)

        def look_at_driver(upload: Any, stitched: str) -> Any:
            return show_preview("driving", upload, stitched)

        def ready(portrait: bool, driving: bool) -> Any:
            """Enable the button if both uploads can be animated."""
            return gr.Button(interactive=portrait and driving)

        def make(
            portrait: Any,
            driving: Any,
            steps: int,
            guidance: float,
            seed: int,
            stitched: str,
            progress: Any = gr.Progress(),  # noqa: B008 - Gradio passes progress by this default
        ) -> Any:
            """Animate the uploads, and return the side-by-side video, the summary and the download button."""
            try:
                side_by_side_path, result_path, text = studio.animate(
                    portrait, driving, steps, guidance, seed, stitched, progress
                )
            except UserError as error:
                raise gr.Error(str(error), duration=None, print_exception=False) from None
            return side_by_side_path, text, gr.DownloadButton(value=result_path, interactive=True)

        # With `preprocess=False`, handlers get Gradio's description of an upload, and Gradio does not decode the file.
        event_options: dict[str, Any] = {"preprocess": False, "api_visibility": "private"}
        preview_handlers = {"portrait": look_at_portrait, "driving": look_at_driver}
        for kind, handler in preview_handlers.items():
            # The portrait's preview outlines the animated crop, so it is also redone when ``stitch`` changes.
            triggers = [inputs[kind].change, *([stitch.change] if kind == "portrait" else [])]
            gr.on(
                triggers,
                handler,
                [inputs[kind], stitch],
                [*preview_outputs[kind], usable_states[kind]],
                concurrency_id="preview",
                concurrency_limit=1,
                show_progress="minimal",
                trigger_mode="always_last",
                **event_options,
            ).then(ready, list(usable_states.values()), button, show_progress="hidden", **event_options)

        button.click(
            make,
            [inputs["portrait"], inputs["driving"], steps, guidance, seed, stitch],
            [result, summary, download],
            concurrency_id="animate",
            concurrency_limit=1,
            show_progress="full",
            show_progress_on=[result],
            **event_options,
        )
    return blocks


@contextmanager
def serving(checkpoint: str, config: AnimateConfig, host: str, port: int) -> Iterator[str]:
    """Serve the app for the duration of a ``with`` block, and yield its URL.

    Uploads and results are kept in a temporary folder. The middleware :class:`Gate` closes those of Gradio's routes
    that the page does not need.

    Raises:
        UserError: If Gradio is not installed, or the server cannot start.
    """
    with Scratch(None) as scratch:
        _set_up_gradio(scratch.folder)
        try:
            with _without_proxies():
                import gradio as gr
            from starlette.middleware import Middleware
        except ImportError:
            raise UserError(
                "the app needs Gradio, which is not installed; install it with: pip install 'gradio>=6.17.3'"
            ) from None

        results_folder = scratch.folder / "made"
        results_folder.mkdir()
        studio = Studio(checkpoint, config, results_folder)
        try:
            blocks = page(studio, config).queue(api_open=False, max_size=config.app.waiting)
            try:
                with _without_proxies():
                    _, address, _ = blocks.launch(
                        server_name=host,
                        server_port=port,
                        share=False,
                        quiet=True,
                        prevent_thread_lock=True,
                        max_file_size=config.app.max_mb * 1_000_000,
                        allowed_paths=[str(results_folder)],
                        ssr_mode=False,
                        footer_links=[],
                        theme=gr.themes.Base(font=["system-ui", "sans-serif"], font_mono=["ui-monospace", "monospace"]),
                        css=_CSS,
                        app_kwargs={"middleware": [Middleware(Gate)]},
                    )
            except OSError as error:
                # Gradio's long message about a port in use suggests Gradio's own settings as the remedy.
                reason = "the port is in use" if "empty port" in str(error) else error
                raise UserError(f"cannot serve at {host}:{port}: {reason}; choose another --host or --port") from None
            try:
                yield str(address)
            finally:
                blocks.close(verbose=False)
        finally:
            studio.close()


def _set_up_gradio(folder: Path) -> None:
    """Turn off Gradio's telemetry, and make it store uploads in the temporary ``folder``. Call this before importing
    Gradio.
    """
    os.environ |= {
        "GRADIO_ANALYTICS_ENABLED": "False",
        "HF_HUB_DISABLE_TELEMETRY": "1",
        "GRADIO_TEMP_DIR": str(folder / "uploads"),
    }


@contextmanager
def _without_proxies() -> Iterator[None]:
    """Remove the proxy variables from the environment for the duration of a ``with`` block.

    Gradio sends a request to its own server to see whether it has started, and it cannot use a SOCKS proxy.
    """
    proxy_variables = {name: os.environ.pop(name) for name in list(os.environ) if name.lower().endswith("_proxy")}
    try:
        yield
    finally:
        os.environ |= proxy_variables


def _adapt_message_for_page(message: str, uploads: dict[Path, dict[str, Any]]) -> str:
    """Replace temporary paths in a message with the uploads' original names, and remove advice about command-line
    options.
    """
    for path, upload in uploads.items():
        message = message.replace(str(path), str(upload.get("orig_name") or path.name))
    return _CLI_ADVICE_PATTERN.sub("", message).strip().rstrip(";")
