"""The first step of a build whose dataset is damaged."""

from collections.abc import Iterator
from contextlib import suppress

from faceloom.building._hardware import ClusterHardware
from faceloom.building._person.wanted import PersonQuery
from faceloom.building._setup import BuildSetup
from faceloom.building._sources.run import rename_for_repair
from faceloom.curation._repair.run import repair_blocks
from faceloom.curation.manifest.clips import Manifest, open_manifest
from faceloom.errors import UserError
from faceloom.runtime.progress import progress_display
from faceloom.shards._repairing.damage import find_damaged_blocks
from faceloom.storage.transfers import attempts, current


def run_repair_step(setup: BuildSetup) -> None:
    """Make the damaged blocks again. This comes before the listing, which is compared with a whole ledger."""
    request = setup.request
    with attempts(setup.config.storage):
        if parts := find_damaged_blocks(request.dataset, thorough=request.repair):
            config = request.recipe.make_config(
                ClusterHardware.from_cluster(request.address), request.read_stored_settings()
            )
            if config.people.photos:  # the blocks skipped other people
                listed = next(_list_manifests(setup), None)
                wanted = (
                    PersonQuery.from_request(request, config, listed.file, (), downloads=True)
                    if listed
                    else PersonQuery(request)
                )
                wanted.refuse_without_photos(config := wanted.apply_to_config(config))
            with progress_display(setup.console, "repairing") as report:
                lines = repair_blocks(request.dataset, parts, config, _list_manifests(setup), request.address, report)
            setup.print_lines(lines)


def _list_manifests(setup: BuildSetup) -> Iterator[Manifest]:
    """The last build's comes first, because it has renamed files under the names that the dataset knows."""
    with suppress(UserError):
        yield open_manifest(setup.request.manifest)
    with suppress(UserError):
        file = current().scratch.file(".parquet")
        setup.write_listing(file)
        rename_for_repair(setup.request, file, setup._join_running_cluster)
        yield open_manifest(file)
