"""The first step of a build, which remakes the damaged blocks of its dataset."""

from collections.abc import Iterator
from contextlib import suppress

from faceloom.builder.person.query import PersonQuery
from faceloom.builder.setup import BuildSetup
from faceloom.builder.sources.comparison import rename_for_repair
from faceloom.curation.manifest.clips import Manifest, open_manifest
from faceloom.curation.planning.hardware import ClusterHardware
from faceloom.errors import UserError
from faceloom.runtime.progress import progress_display
from faceloom.shards.repair.damage import find_damaged_blocks
from faceloom.storage.transfers import attempts, current


def run_repair_step(setup: BuildSetup) -> None:
    """Curate the damaged blocks again, if there are any.

    This runs before the footage is listed, because the listing must be compared with an intact ledger.

    A block with a missing or shortened file is always found. With ``--repair``, all blocks are also read to find
    damage.
    """
    request = setup.request
    with attempts(setup.config.storage):
        if damaged_blocks := find_damaged_blocks(request.dataset, thorough=request.repair):
            from faceloom.curation.repair.rebuild import repair_blocks  # imports the curation pipeline

            config = request.recipe.make_config(
                ClusterHardware.from_cluster(request.address), request.read_stored_settings()
            )
            if config.people.photos:  # The blocks skipped everybody but the people in these photos.
                # The repair must skip the same people, so it is refused unless --person passes the photos again.
                manifest = next(_list_manifests(setup), None)
                person_query = (
                    PersonQuery.from_request(request, config, manifest.file, (), downloads=True)
                    if manifest
                    else PersonQuery(request)
                )
                person_query.refuse_without_photos(config := person_query.apply_to_config(config))
            with progress_display(setup.console, "repairing") as report:
                lines = repair_blocks(
                    request.dataset, damaged_blocks, config, _list_manifests(setup), request.address, report
                )
            setup.print_lines(lines)


def _list_manifests(setup: BuildSetup) -> Iterator[Manifest]:
    """Yield the manifests in which to look for the entries of damaged blocks: the last run's, then a new listing.

    The last run's comes first, because it has renamed files under the names that the dataset knows. A manifest that
    cannot be read or made is skipped.
    """
    with suppress(UserError):
        yield open_manifest(setup.request.manifest)
    with suppress(UserError):
        # List the footage into a temporary file, and give its sources the names that they have in the dataset.
        file = current().scratch.file(".parquet")
        setup.write_listing(file)
        rename_for_repair(setup.request, file, setup.join_running_cluster)
        yield open_manifest(file)
