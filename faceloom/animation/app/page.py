"""The Gradio page of ``faceloom app``: upload a portrait and a driving video, check both previews, and watch the result.

:mod:`faceloom.animation.app.studio` handles the page's events.
"""

import html
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.app.gate import Gate
from faceloom.animation.app.messages import Upload, format_paragraph
from faceloom.animation.app.studio import FILE_LIFETIME_S, Studio
from faceloom.errors import UserError
from faceloom.storage.scratch import Scratch

STEPS = (5, 10, 20, 25, 50)
"""The numbers of denoising steps that the page offers, besides the configured one."""
_CSS = """
.gradio-container { max-width: 1180px !important; margin: 0 auto !important; }
.message p { margin: 4px 2px; overflow-wrap: anywhere; }
.message p.problem { color: #b3261e; font-weight: 600; }
.dark .message p.problem { color: #ffb4ab; }
#driving { min-height: 260px; }
#driving video { max-height: 214px; }
#driving:has(video[data-unplayable]) :is(.controls, button[aria-label^="Trim"]) { display: none; }
footer, #convert, #playable, #converted { display: none !important; }
"""
# The script scrolls to the result, which Gradio's `scroll_to_output` fails to do, and plays videos in any format.
#
# Only the browser knows which formats it supports. If it shows no image of the driving video, the script presses the
# hidden button `convert`. A copy then arrives in the hidden player `playable`, and the original's folder, which is a hash
# of its content, in `converted`. If the visible player still has that upload, it gets the copy as its source. The upload
# itself is what is animated. Gradio's `js=` cannot be used for this, because the page's policy forbids `eval`.
#
# Gradio refuses a file unless the browser calls it a video, and Chromium may know no type for a name such as `phone.MOV`.
# So the script gives such a file a type, and the preview says if it is not a video.
_SCRIPT = """<script>
document.addEventListener("click", (event) => {
  if (event.target.closest("#animate")) document.getElementById("download").scrollIntoView({block: "end"});
});
for (const type of ["change", "drop"]) {
  document.addEventListener(type, (event) => {
    if (!event.target.closest("#driving")) return;
    for (const file of (event.dataTransfer ?? event.target).files ?? []) {
      if (!file.type) Object.defineProperty(file, "type", {value: "video/unknown"});
    }
  }, true);
}
for (const type of ["error", "loadedmetadata"]) {
  document.addEventListener(type, (event) => {
    const video = event.target;
    if (!(video instanceof HTMLVideoElement)) return;
    const player = document.querySelector("#driving video");
    if (video.closest("#playable")) {
      const folder = document.querySelector("#converted textarea").value;
      if (video.videoWidth && player?.src.includes(folder)) player.src = video.src;
    } else if (video === player && !video.videoWidth) {
      event.stopImmediatePropagation(); // Gradio would report an error.
      if (!video.hasAttribute("data-unplayable")) document.getElementById("convert").click();
      video.toggleAttribute("data-unplayable", true);
    } else {
      video.removeAttribute("data-unplayable");
    }
  }, true);
}
</script>"""


@dataclass
class _TabState:
    """What the server remembers of one browser tab. A running job sees the changes that other events make."""

    num_upload_changes: int = 0
    untrimmed_path: str | None = None
    """The path of the driving video as it was uploaded. Gradio gives every trimmed one the same name."""


class _UploadChangedError(Exception):
    """An upload was replaced or removed while it was being animated."""


def page(studio: Studio, config: AnimateConfig) -> Any:
    """Build the page and connect its events to ``studio``. Return it as ``gradio.Blocks``.

    Each upload is previewed when it changes, and the button is enabled only while both previews have succeeded. A
    change also removes the result, and stops the job that is making one.
    """
    import gradio as gr

    def add_message(elem_id: str) -> Any:
        """Add a place for the output of :func:`format_paragraph`. A file name may look like a LaTeX formula."""
        return gr.Markdown(elem_classes=["message"], elem_id=elem_id, latex_delimiters=[])

    limits = config.app
    with gr.Blocks(
        title="Faceloom", analytics_enabled=False, delete_cache=(FILE_LIFETIME_S, FILE_LIFETIME_S), fill_width=False
    ) as blocks:
        gr.Markdown(
            "# Faceloom\nUpload a portrait and a driving video. The portrait will move like the person in the "
            f"video. Limits: {limits.max_mb} MB per file, {limits.max_seconds:g} s per video.\n\n{studio.model_note}"
        )
        tab_state = gr.State(_TabState())
        usable_states = {"portrait": gr.State(False), "driving": gr.State(False)}
        inputs: dict[str, Any] = {}
        preview_outputs: dict[str, tuple[Any, Any]] = {}

        def add_preview(kind: str, label: str) -> None:
            """Add the preview of an upload. Its message comes first, so that it is visible without scrolling."""
            message = add_message(f"{kind}-told")
            image = gr.Image(label=label, interactive=False, height=240, buttons=["fullscreen"], elem_id=f"{kind}-seen")
            preview_outputs[kind] = image, message

        with gr.Row():
            with gr.Column():
                inputs["portrait"] = gr.Image(
                    label="Portrait",
                    sources=["upload"],
                    type="filepath",
                    image_mode=None,
                    height=260,
                    elem_id="portrait",
                )
                add_preview("portrait", "Face in the portrait")
            with gr.Column():
                inputs["driving"] = gr.Video(label="Driving video", sources=["upload"], elem_id="driving")
                add_preview("driving", "Face in the driving video")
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
                button = gr.Button("Animate", variant="primary", interactive=False, elem_id="animate")
        result = gr.Video(
            label="Portrait | driving video | result", interactive=False, autoplay=True, height=340, elem_id="result"
        )
        with gr.Row():
            summary = add_message("made")
            download = gr.DownloadButton("Download the result", interactive=False, elem_id="download")
        convert_button = gr.Button(elem_id="convert")
        playable_copy = gr.Video(interactive=False, elem_id="playable")
        converted_folder = gr.Textbox(interactive=False, lines=2, container=False, elem_id="converted")

        def show_preview(kind: str, upload: Upload | None, stitched: str) -> tuple[Any, str, bool]:
            """Preview an upload, and return the image, the message and whether the file can be animated."""
            image_path, text, is_usable = studio.preview(kind, upload, stitched)
            return image_path, format_paragraph(text, is_error=not is_usable), is_usable

        def look_at_portrait(upload: Any, stitched: str) -> Any:
            return show_preview("portrait", upload, stitched)

        def look_at_driver(upload: Any, stitched: str) -> Any:
            return show_preview("driving", upload, stitched)

        def convert(upload: Any) -> Any:
            """Return a copy of the driving video that the browser can play, and the name of the original's folder."""
            try:
                return (studio.convert(upload), Path(upload["path"]).parent.name) if upload else gr.skip()
            except UserError as error:
                gr.Warning(html.escape(str(error)), title="No playback")
                return gr.skip()

        def ready(portrait: bool, driving: bool) -> Any:
            """Enable the button if both uploads can be animated."""
            return gr.Button(interactive=portrait and driving)

        def remove_result(tab: Any) -> Any:
            """Return the empty side-by-side video, summary and download button, and tell a running job to stop."""
            tab.num_upload_changes += 1
            return None, "", gr.DownloadButton(value=None, interactive=False)

        def remember_upload(tab: Any, driving: Any) -> None:
            tab.untrimmed_path = driving and driving["path"]

        def make(
            tab: Any,
            portrait: Any,
            driving: Any,
            steps: int,
            guidance: float,
            seed: int,
            stitched: str,
            progress: Any = gr.Progress(),  # noqa: B008 - Gradio passes progress by this default
        ) -> Any:
            """Animate the uploads, and return the side-by-side video, the summary or the error, and the download button."""
            num_changes_at_start = tab.num_upload_changes

            def report(task: str, num_done: int, total: int) -> None:
                if tab.num_upload_changes != num_changes_at_start:
                    raise _UploadChangedError
                progress((num_done, total), desc=task, unit="steps")

            # The button stays enabled for a moment after an upload is removed.
            if portrait is None or driving is None:
                return gr.skip()
            progress(0.0, desc="loading the model")
            try:
                side_by_side_path, result_path, paragraphs = studio.animate(
                    portrait, driving | {"untrimmed_path": tab.untrimmed_path}, steps, guidance, seed, stitched, report
                )
            except _UploadChangedError:
                return gr.skip()
            except UserError as error:
                return (
                    None,
                    format_paragraph(str(error), is_error=True),
                    gr.DownloadButton(value=None, interactive=False),
                )
            summary_html = "".join(map(format_paragraph, paragraphs))
            return side_by_side_path, summary_html, gr.DownloadButton(value=result_path, interactive=True)

        # With `preprocess=False`, handlers get Gradio's description of an upload, and Gradio does not decode the file.
        event_options: dict[str, Any] = {"preprocess": False, "api_visibility": "private"}
        job = button.click(
            make,
            [tab_state, inputs["portrait"], inputs["driving"], steps, guidance, seed, stitch],
            [result, summary, download],
            concurrency_id="animate",
            concurrency_limit=1,
            show_progress="full",
            show_progress_on=[result],
            **event_options,
        )
        # `cancels` removes a job from the queue and discards its result, but cannot interrupt one that is running.
        # Gradio runs the listeners of an event one after the other, so this one must precede the previews. Otherwise
        # it would cancel a job that is started as soon as a preview enables the button.
        gr.on(
            [upload.change for upload in inputs.values()],
            remove_result,
            tab_state,
            [result, summary, download],
            cancels=[job],
            show_progress="hidden",
            trigger_mode="multiple",
            **event_options,
        )

        inputs["driving"].upload(
            remember_upload, [tab_state, inputs["driving"]], show_progress="hidden", **event_options
        )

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

        convert_button.click(
            convert,
            inputs["driving"],
            [playable_copy, converted_folder],
            concurrency_limit=1,
            show_progress="minimal",
            show_progress_on=[inputs["driving"]],
            trigger_mode="always_last",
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

        theme = gr.themes.Base(font=["system-ui", "sans-serif"], font_mono=["ui-monospace", "monospace"])
        theme.set(body_text_color_subdued="*neutral_500")  # The default is too pale on white.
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
                        # Gradio shows this in units of 2**20 bytes. The exact limit is checked by the preview.
                        max_file_size=config.app.max_mb * 2**20,
                        allowed_paths=[str(results_folder)],
                        ssr_mode=False,
                        footer_links=[],
                        theme=theme,
                        css=_CSS,
                        head=_SCRIPT,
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
