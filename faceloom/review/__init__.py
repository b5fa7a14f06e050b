"""The server behind ``faceloom review``: a local web page on which a person watches and corrects the training data.

Start with ``server.py``. ``routes.py`` handles the page's requests, ``state.py`` holds the dataset in memory,
``listing.py`` and ``cards.py`` say what the page shows, and ``actions.py`` saves what the reviewer does. The page is in
``assets/``, and ``media/`` makes its videos. The decisions are stored by ``shards/decisions/``, and a build applies
them in ``faceloom/builder/steps/decisions/``.

The page has four *views*, and shows each row of a view as a *card*:

- Samples. The page's requests and the stored decisions call a sample a ``clip``.
- *Stills*, which are single training images.
- People. ``people.parquet`` assigns each *face track* (one face in one shot, with the id ``lane_id``) to a person.
- Rejected *stretches*, which are time spans of footage that gave no sample.

Other terms:

- A *decision* is one line of the dataset's ``decisions.jsonl``, such as a drop or a new caption. Its ``action`` says
  what is done, and ``of`` names the kind of subject. It identifies the subject by *places*, which are time spans of a
  face in a source video. It is *active* unless it was undone. The decisions of one request form a *batch*, which is
  saved and undone as a whole.
- A *trim* is a decision to make a sample from a chosen time span, whatever the filters say.
- A sample or still is ``new`` (not reviewed), ``kept`` (approved), ``dropped`` (by a decision), or ``left out``
  (excluded for another reason, such as being a near-duplicate).
- A *listing* is the ordered rows that match one query. An *edition* is a token that changes when rows get other
  numbers.
- The *export* is the folder of clips for another trainer. Decisions reach it only when it is updated. A *prompt* is the
  text that this trainer gets: the caption with the dataset's trigger word.
- The *ledger* is the dataset's table of results, with one file per *block*. The column ``part`` is a block's number. A
  *rule* is a curation filter, which compares a value with a threshold.
- A *takedown* removes somebody's footage from the dataset on request. A *lease* is the lock file of a command that
  writes.
"""
