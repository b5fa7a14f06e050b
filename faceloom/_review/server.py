"""Starts and ends a review."""

import asyncio
import errno
import os
import secrets
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from aiohttp import web

from faceloom._review.behind import describe_unexported_decisions
from faceloom._review.guard import ProxyAddress, add_security_headers, make_guard_middleware
from faceloom._review.routes import ReviewRoutes, error_middleware
from faceloom._review.spot_check import SpotCheckRoutes, begin_spot_check
from faceloom._review.state import ReviewState, find_active_writer
from faceloom._takedown.beside import BuildOutputs
from faceloom.audit._marking.marks import import_marks
from faceloom.curation._card.card import update_card
from faceloom.errors import UserError
from faceloom.exports._packing.card import refresh_cards
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.managing._people.reviewing import reflects_decisions
from faceloom.managing._people.run import _is_outdated, find_people
from faceloom.runtime.lease_file import lease_path, read_holder
from faceloom.shards._decisions.decisions import lease_for_decisions, list_active_decisions, read_decisions
from faceloom.shards._decisions.spot_checks import list_spot_checks
from faceloom.shards._format.finding import find_build
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards.dataset import RECORD_NAME
from faceloom.storage._whole_files import remove_files, write_atomic
from faceloom.storage.location import is_remote

HOST = "127.0.0.1"
_LAST_REQUESTS_S = 2.0


def find_dataset_and_export(folder: Path) -> tuple[Path, Path | None]:
    """The dataset of ``folder``, a build or a dataset, and its export. Raises :class:`UserError` if it is being written."""
    if str(folder).startswith(("http://", "https://")):
        raise UserError(f"{folder} is on a web server; review needs a folder, or a storage such as s3://")
    folder = find_build(folder)
    is_build = not (folder / RECORD_NAME).exists() and (folder / "dataset").is_dir()
    dataset = (folder / "dataset" if is_build else folder).absolute()
    writer = find_active_writer(dataset, None)
    export = None if writer else BuildOutputs.from_dataset(dataset).export
    if writer := writer or find_active_writer(dataset, export):
        raise UserError(
            f"{folder} is still being written by {writer}; review it when that has ended "
            f"(faceloom status {quote_path(dataset)})"
        )
    return dataset, export


def serve_review(
    folder: Path,
    port: int,
    marks: Sequence[Path],
    say: Callable[[str], None],
    origin: str | None = None,
    host: str = HOST,
    spot_check: int | None = None,
) -> None:
    """Serve the page of ``folder`` until Ctrl-C or SIGTERM. Tables of ``marks`` become decisions first.

    With ``spot_check``, the page is a check of so many clips.
    A proxy may show the page at the address ``origin``, and reach the server at ``host``.
    Raises :class:`UserError` if the dataset cannot be read, is being written or reviewed, or if the port is taken.
    """
    proxy = None if origin is None else ProxyAddress.from_url(origin)
    if host != HOST and proxy is None:
        raise UserError("--host is for a proxy on another machine; name its address with --origin")
    dataset, export = find_dataset_and_export(folder)
    read_only = None
    if not _is_writable(dataset):
        read_only = f"{dataset} is read-only, so you can look, but not decide; make it writable, or review a copy"
    with ExitStack() as held:
        if read_only is None:
            lease = lease_for_decisions(dataset, "review")
            if (other := read_holder(lease.path)) is not None and other.doing == "review" and other.alive:
                raise UserError(
                    f"{folder} is already served by {other}; open the address that it has printed, or stop it"
                )
            held.enter_context(lease)
        listener = held.enter_context(_listen(host, port))
        if read_only is None:
            if marks:
                say(f"{pluralize(import_marks(dataset, marks, say), 'mark')} became decisions")
        elif marks or spot_check:
            raise UserError(read_only)
        else:
            say(f"note: {read_only}")
        name = find_build(folder).absolute().name
        before = read_decisions(dataset)
        if spot_check:
            begin_spot_check(dataset, spot_check, say)
            asyncio.run(_serve(partial(SpotCheckRoutes, dataset, export, name), None, listener, proxy, say))
            after = read_decisions(dataset)
            note = (
                describe_unexported_decisions(ReviewState(dataset, export))
                if export and list_active_decisions(after) != list_active_decisions(before)
                else None
            )
        else:
            state = _read_state(dataset, export, writable=read_only is None)
            asyncio.run(_serve(partial(ReviewRoutes, state, name, read_only), read_only, listener, proxy, say))
            after, note = state.decisions, describe_unexported_decisions(state)
        if note:
            say(note)
        if marks or spot_check or len(after) != len(before):
            _update_card(dataset, say)
            if list_spot_checks(after):  # the page has their figure, and says whether the dataset has changed since
                _update_page(dataset, say)


def _read_state(dataset: Path, export: Path | None, *, writable: bool) -> ReviewState:
    state = ReviewState(dataset, export, stores=writable)
    people = state.people.stored
    if writable and (
        _is_outdated(people, state.clips.overview.table.record) or not reflects_decisions(people, state.decisions)
    ):
        find_people(dataset, "review")
        state.refresh()
    return state


def _is_writable(dataset: Path) -> bool:
    if not is_remote(dataset):
        return os.access(dataset, os.W_OK)
    trial = lease_path(dataset, f"trial-{secrets.token_hex(4)}")  # only writing tells
    try:
        write_atomic(trial, b"")
        remove_files([trial])
    except PermissionError:
        return False
    return True


def _update_card(dataset: Path, say: Callable[[str], None]) -> None:
    """The card says how many samples training gets."""
    try:
        with lease_for_writing(dataset, "review", "card"):
            update_card(dataset)
        refresh_cards(dataset, BuildOutputs.from_dataset(dataset).export)
    except UserError as error:
        say(f"note: the card was not updated: {error}")


def _update_page(dataset: Path, say: Callable[[str], None]) -> None:
    from faceloom.audit.page.page import _has_current_spot_checks
    from faceloom.building._finishing.audit_page import update_audit_page  # imports the decoders

    try:
        if (page := BuildOutputs.from_dataset(dataset).audit) and not _has_current_spot_checks(page, dataset):
            say(f"Updating the spot check in {page}")
            update_audit_page(dataset, page)
    except UserError as error:
        say(f"note: the audit page was not updated: {error}")


def _listen(host: str, port: int) -> socket.socket:
    try:
        return socket.create_server((host, port))
    except OSError as error:
        if host != HOST and error.errno not in (errno.EADDRINUSE, errno.EACCES):
            raise UserError(f"--host {host} is no IPv4 address of this machine; 0.0.0.0 means all of them") from None
        why = "another program is using it" if error.errno == errno.EADDRINUSE else os.strerror(error.errno or 0)
        raise UserError(
            f"cannot listen on port {port}: {why}; choose another with --port, or any with --port 0"
        ) from None


async def _serve(
    make_routes: Callable[[], ReviewRoutes | SpotCheckRoutes],
    read_only: str | None,
    listener: socket.socket,
    proxy: ProxyAddress | None,
    say: Callable[[str], None],
) -> None:
    token = secrets.token_hex(16)
    routes = make_routes()
    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    application = web.Application(middlewares=[make_guard_middleware(token, proxy), error_middleware])
    application.add_routes(routes.list_routes(f"/{{prefix:.*}}{token}"))  # the guard has checked the prefix
    application.on_response_prepare.append(add_security_headers)
    # The paths have the token, so they are not logged. A picture that was scrolled past is not made.
    runner = web.AppRunner(application, access_log=None, handler_cancellation=True, shutdown_timeout=_LAST_REQUESTS_S)
    await runner.setup()
    try:
        await web.SockSite(runner, listener).start()
        port = listener.getsockname()[1]
        if proxy:
            say(f"Open {proxy}/{token}/ (the proxy must lead to port {port})")
        else:
            say(f"Open http://{HOST}:{port}/{token}/")
        if "SSH_CONNECTION" in os.environ and not proxy:
            say(f"From your own computer, first run: ssh -N -L {port}:{HOST}:{port} {socket.gethostname()}")
        say(
            "Every decision is saved at once. Ctrl-C ends the review."
            if read_only is None
            else "Ctrl-C ends the review."
        )
        await stopped.wait()
    finally:
        await runner.cleanup()
        await routes.close()
