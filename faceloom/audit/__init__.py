"""Tools that examine a curated dataset: why its footage was rejected, and what other thresholds would keep.

Start with ``explain.py``, which collects what is known about one video. ``what_if.py``, ``apply.py``, ``calibrate.py``
and ``sql.py`` implement the commands of those names. ``page/`` writes the audit page, and ``sheets/`` draws contact
sheets. ``prediction/`` predicts the effect of other settings, ``thresholds/`` calibrates them, and ``marks/`` learns
them from reviewers' judgements.

Terms:

- The *manifest* lists the inputs. A *video* here is one of its entries, so it may also be a segment of a long file. The
  whole file is a *source*, and its *source key* is its name.
- A *window* is a range of frames that can become a sample.
- The *ledger* is the table of results. It has a row for each video, which describes one of its windows. Each *further
  window* that became a sample has its own row, whose ``of_clip`` names the video. ``clip_id`` is the id of the video or
  sample. If a video is curated again, its earlier rows stay, but are *replaced* and no longer count.
- A *block* is a group of videos whose files are written together, and the column ``part`` is its number.
- A *face track* is one face tracked through one shot, and the column ``lane`` is its number within the shot. A *track*
  is a face track that has samples, and has the id of the first.
- A *stretch* is a time span of a video with one outcome, usually of one face track. A video's row lists its stretches.
- A *rule* is a filter: it compares a value, which it computes from measured *statistics*, with a threshold. A *limit*
  is the threshold that a rule sets on a single statistic. A *measure* is a plug-in that adds statistics.
- The *analysis* holds the shots, faces and landmarks that curation has stored.
- A *mark* is a reviewer's judgement that a sample or a rejected stretch should or should not be kept.
- An *export* holds the samples as clips for another trainer. A stored sample can be *left out* of exports and training.
- A *takedown* removes somebody's footage on request, and leaves a *receipt* that keeps it out of the dataset.
"""
