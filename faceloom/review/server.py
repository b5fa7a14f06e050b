"""Start the review's web server, and update the dataset's reports when it stops.

The server offers either the review page or a *spot check*, in which the reviewer judges a random selection of kept and
rejected footage. While it runs, a server that can save decisions holds the lease on them.

A *build* is a folder with a ``dataset`` and perhaps an export. The *reports* are the dataset's card and the build's
audit page, which says why footage was rejected.
"""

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

from faceloom.audit.marks.marks import import_marks
from faceloom.builder.outputs import BuildOutputs
from faceloom.curation.card.card import update_card
from faceloom.errors import UserError
from faceloom.exports.tars.card import refresh_cards
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.people.decisions import reflects_decisions
from faceloom.people.state import are_people_outdated
from faceloom.people.step import find_people
from faceloom.review.guard import ProxyAddress, add_security_headers, make_guard_middleware
from faceloom.review.routes import ReviewRoutes, error_middleware
from faceloom.review.spot_check import SpotCheckRoutes, begin_spot_check
from faceloom.review.stale_export import describe_unexported_decisions
from faceloom.review.state import ReviewState, find_active_writer
from faceloom.runtime.jobs.lease_file import lease_path, read_holder
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.decisions.decisions import lease_for_decisions, list_active_decisions, read_decisions
from faceloom.shards.decisions.spot_checks import list_spot_checks
from faceloom.shards.format.dataset_path import find_build
from faceloom.shards.format.leases import lease_for_writing
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import remove_files, write_atomic

HOST = "127.0.0.1"
_SHUTDOWN_TIMEOUT_S = 2.0
"""How long the requests that are in progress may take to finish when the server stops."""


def find_dataset_and_export(folder: Path) -> tuple[Path, Path | None]:
    """Return the dataset that ``folder`` refers to, and its export or None.

    Args:
        folder: A build, a build's export, or a dataset.

    Raises:
        UserError: If the folder is on a web server, or a command is writing to the dataset or its export.
    """
    if str(folder).startswith(("http://", "https://")):
        raise UserError(
            f"{folder} is on a web server; faceloom review needs a local folder, or object storage such as s3://"
        )
    folder = find_build(folder)
    is_build = not (folder / RECORD_NAME).exists() and (folder / "dataset").is_dir()
    dataset = (folder / "dataset" if is_build else folder).absolute()

    # Look for the export only if nobody is writing to the dataset. Then check the export's lease too.
    writer = find_active_writer(dataset, None)
    export = None if writer else BuildOutputs.from_dataset(dataset).export
    if writer := writer or find_active_writer(dataset, export):
        raise UserError(
            f"{folder} is still being written by {writer}; review it when that has finished (to check, run: faceloom "
            f"status {quote_path(dataset)})"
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
    """Serve the review page until Ctrl-C, SIGTERM or SIGHUP, and then update the dataset's reports if necessary.

    A dataset that cannot be written is served read-only, but is refused for ``marks`` or a ``spot_check``. In a writable
    one, an outdated ``people.parquet`` is updated before the review page is served.

    Args:
        folder: A build, a build's export, or a dataset.
        port: The port to listen on, or 0 for any free one.
        marks: Tables of a reviewer's earlier verdicts on footage, which are imported as decisions first.
        say: Prints a message for the user.
        origin: The address at which a proxy shows the page.
        host: The address to listen on. Any but the default is for a proxy, and requires ``origin``.
        spot_check: If set, serve a spot check of this many samples instead of the review page.

    Raises:
        UserError: If the dataset cannot be read, is being written or reviewed, or if the port is taken.
    """
    proxy = None if origin is None else ProxyAddress.from_url(origin)
    if host != HOST and proxy is None:
        raise UserError("--host is only for a proxy on another machine; also pass the proxy's URL with --origin")
    dataset, export = find_dataset_and_export(folder)
    read_only_reason = None
    if not _is_writable(dataset):
        read_only_reason = (
            f"{dataset} is read-only, so you can browse it but not save decisions; make it writable, or review a copy"
        )

    with ExitStack() as exit_stack:
        if read_only_reason is None:
            lease = lease_for_decisions(dataset, "review")

            # Refuse a second review with advice of its own. ``doing`` names the command that holds the lease.
            if (holder := read_holder(lease.path)) is not None and holder.doing == "review" and holder.alive:
                raise UserError(f"{folder} is already served by {holder}; open the URL that it printed, or stop it")
            exit_stack.enter_context(lease)
        listener = exit_stack.enter_context(_listen(host, port))
        if read_only_reason is None:
            if marks:
                say(f"imported {pluralize(import_marks(dataset, marks, say), 'mark')} as review decisions")
        elif marks or spot_check:
            raise UserError(read_only_reason)
        else:
            say(f"note: {read_only_reason}")

        name = find_build(folder).absolute().name
        decisions_before = read_decisions(dataset)
        if spot_check:
            begin_spot_check(dataset, spot_check, say)
            asyncio.run(_serve(partial(SpotCheckRoutes, dataset, export, name), None, listener, proxy, say))
            decisions_after = read_decisions(dataset)

            # A spot check has no review state in memory, so load one only if the check has changed the active
            # decisions.
            note = (
                describe_unexported_decisions(ReviewState(dataset, export))
                if export and list_active_decisions(decisions_after) != list_active_decisions(decisions_before)
                else None
            )
        else:
            state = _read_state(dataset, export, writable=read_only_reason is None)
            asyncio.run(
                _serve(partial(ReviewRoutes, state, name, read_only_reason), read_only_reason, listener, proxy, say)
            )
            decisions_after = state.decisions
            note = describe_unexported_decisions(state)

        if note:
            say(note)
        if marks or spot_check or len(decisions_after) != len(decisions_before):
            _update_card(dataset, say)
            # The audit page shows the results of spot checks, and says whether the dataset has changed since.
            if list_spot_checks(decisions_after):
                _update_audit_page(dataset, say)


def _read_state(dataset: Path, export: Path | None, *, writable: bool) -> ReviewState:
    """Load the review's state. If the dataset is writable, first bring an outdated ``people.parquet`` up to date."""
    # ``stores`` allows computed tables to be cached in the dataset.
    state = ReviewState(dataset, export, stores=writable)
    people = state.people.stored

    # The table is outdated if the dataset has changed since its faces were clustered, or if it lacks decisions about
    # people.
    if writable and (
        are_people_outdated(people, state.samples.overview.table.record)
        or not reflects_decisions(people, state.decisions)
    ):
        find_people(dataset, "review")
        state.refresh()
    return state


def _is_writable(dataset: Path) -> bool:
    """Return whether this process may write to the dataset. A remote one is tested by writing and removing an empty file."""
    if not is_remote(dataset):
        return os.access(dataset, os.W_OK)
    test_file = lease_path(dataset, f"trial-{secrets.token_hex(4)}")
    try:
        write_atomic(test_file, b"")
        remove_files([test_file])
    except PermissionError:
        return False
    return True


def _update_card(dataset: Path, say: Callable[[str], None]) -> None:
    """Rewrite the dataset card, which says how many samples training gets, and the cards of an export that is packed
    into tars.

    A :class:`UserError` is reported through ``say`` instead of being raised.
    """
    try:
        with lease_for_writing(dataset, "review", "card"):
            update_card(dataset)
        refresh_cards(dataset, BuildOutputs.from_dataset(dataset).export)
    except UserError as error:
        say(f"note: the dataset card was not updated: {error}")


def _update_audit_page(dataset: Path, say: Callable[[str], None]) -> None:
    """Rewrite the build's audit page if what it says about spot checks is out of date.

    A :class:`UserError` is reported through ``say`` instead of being raised.
    """
    from faceloom.audit.page.page import has_current_spot_checks
    from faceloom.builder.steps.audit_page import update_audit_page  # This imports the video decoders.

    try:
        if (page := BuildOutputs.from_dataset(dataset).audit) and not has_current_spot_checks(page, dataset):
            say(f"Updating the spot check in {page}")
            update_audit_page(dataset, page)
    except UserError as error:
        say(f"note: the audit page was not updated: {error}")


def _listen(host: str, port: int) -> socket.socket:
    """Open the server's listening socket. Raise :class:`UserError` with advice if the host or the port cannot be used."""
    try:
        return socket.create_server((host, port))
    except OSError as error:
        if host != HOST and error.errno not in (errno.EADDRINUSE, errno.EACCES):
            raise UserError(
                f"--host {host} is not an IPv4 address of this machine; pass 0.0.0.0 to listen on all addresses"
            ) from None
        reason = "another program is using it" if error.errno == errno.EADDRINUSE else os.strerror(error.errno or 0)
        raise UserError(
            f"cannot listen on port {port}: {reason}; choose another with --port, or pass --port 0 to use any free port"
        ) from None


async def _serve(
    make_routes: Callable[[], ReviewRoutes | SpotCheckRoutes],
    read_only_reason: str | None,
    listener: socket.socket,
    proxy: ProxyAddress | None,
    say: Callable[[str], None],
) -> None:
    """Run the web application under a new secret token, and print its address. Return after SIGINT, SIGTERM or SIGHUP.

    Args:
        make_routes: Creates the request handlers. It is called inside the event loop.
        read_only_reason: Why no decision can be saved, or None. Here it only affects the printed message.
    """
    token = secrets.token_hex(16)
    routes = make_routes()
    stop_event = asyncio.Event()
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(signal_number) != signal.SIG_IGN:  # An ignored signal, as under nohup, stays ignored.
            asyncio.get_running_loop().add_signal_handler(signal_number, stop_event.set)

    application = web.Application(middlewares=[make_guard_middleware(token, proxy), error_middleware])
    application.add_routes(routes.list_routes(f"/{{prefix:.*}}{token}"))  # The guard checks the prefix.
    application.on_response_prepare.append(add_security_headers)
    # Requests are not logged, because their paths contain the token. Handlers are cancelled when the browser
    # disconnects, so an image that the reviewer has scrolled past is not made.
    runner = web.AppRunner(
        application, access_log=None, handler_cancellation=True, shutdown_timeout=_SHUTDOWN_TIMEOUT_S
    )
    await runner.setup()

    try:
        await web.SockSite(runner, listener).start()
        port = listener.getsockname()[1]
        if proxy:
            say(f"Open {proxy}/{token}/ (the proxy must forward to port {port})")
        else:
            say(f"Open http://{HOST}:{port}/{token}/")
        if "SSH_CONNECTION" in os.environ and not proxy:
            say(f"From your own computer, first run: ssh -N -L {port}:{HOST}:{port} {socket.gethostname()}")
        say(
            "Every decision is saved immediately. Press Ctrl-C to end the review."
            if read_only_reason is None
            else "Press Ctrl-C to end the review."
        )
        await stop_event.wait()
    finally:
        await runner.cleanup()
        await routes.close()
