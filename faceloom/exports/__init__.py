"""Export the samples of a dataset as folders of clips that other video trainers can read.

Start with ``plan.py`` and ``runner.py``. ``building/`` has the export's side of ``build --for``.

``trainers/`` has a module for each trainer, and ``targets/`` has what they share. ``selection/`` chooses the samples,
``clips/`` extracts them, ``body/`` tracks their skeletons,
``prompts/`` and ``references/`` add their texts and references, and ``tars/`` packs them.
``updates/`` keeps an export in step with its dataset, and ``checks/`` implements ``--check``. ``options.py``
declares the options, and ``migrations/`` converts stored data to today's forms.

What an export holds:

- A *clip* is the MP4 that is extracted from the source video for one *sample* of the dataset, at the trainer's frame rate and
  size. Both have the same ``clip_id``. A *still* is a single training image.
- A *target* describes a trainer and one of its models. Its *parts* are the kinds of file that it reads of a clip, such
  as ``video`` or ``caption``. A *packed* export stores them in tar shards instead of loose files.
- The *generic targets*, ``folder`` and ``webdataset``, are for no particular trainer. They have ``one_folder`` set.
- A *reference* is an image or a voice of the clip's person, and its *origin* is the sample that it was taken from. A
  clip's *driver* is the other video of a pair that shows the same motion.
- The *record* is ``export.json``, with the export's options. Variables named ``base`` hold the dataset's own record.
  The *lease* is the lock file that keeps a second command out of the export.
- The dataset is stored in numbered *blocks*. For each, ``outcomes/`` has a *fragment*: a Parquet table with one row per
  clip. Writing the fragment *commits* the block.

What can become of a clip (``states.py``):

- It is exported, has failed, or is *left out*, because it is not wanted or is *unfit*: the trainer cannot use it.
- If it is left out after it was extracted, it is *set aside*, and keeps its files in the subfolder ``ASIDE``. To *mend*
  such a clip is to give it new references.
- It is *chosen* if it meets the *condition* (``--where``) and is in the *selection* (the caps and ``--take``).
  The *split* (``--hold-out-people``) gives it a *side*: training or validation.
- A sample is *dropped* if a reviewer has rejected it. A *worse copy* is a near-duplicate of a better sample, and is
  exported only if that one is not. A *twin* is a sample that the export has under an earlier id.
- A reviewer's *trim* sets a sample's time or crop by hand. It gives new ids to all samples of the same segment, and the
  dataset keeps the old ones as *replaced* samples.
- A *takedown* removes footage from a dataset for good, and leaves a *receipt* there.
"""
