// The footage that stays in samples under the current settings, as curation/audit/_what_if_time.py counts it.
// The page knows it only if it has every row and every timeline.
class Remaining {
  constructor(contents, decider, timelines) {
    this.contents = contents;
    this.decider = decider;
    this.timelines = timelines;
    this.sources = null;
  }

  // Finds the packed row of every kept stretch.
  async read() {
    const { KEPT } = this.decider.outcomes, { timelines } = this;
    const strata = this.decider.strata.filter(({ now }) => now === KEPT);
    if (strata.some(({ rows, size }) => rows < size) || timelines.sources.length < this.contents.time.sources) return;
    const { clips } = await unpackJson(this.contents.packed.texts);
    const samples = new Map();
    for (const { start, stop, dataset } of strata) for (let row = start; row < stop; row++) samples.set(clips[row], { row, dataset });
    const kept = timelines.causes.findIndex(({ outcome }) => outcome === "kept");
    const drawn = await Promise.all(timelines.sources.filter(({ seconds }) => seconds.has(kept)).map(({ number }) => timelines.drawn(number)));
    this.sources = drawn.map(({ stretches }) =>
      stretches.map(stretchOf).filter(({ cause }) => cause === kept).map(({ t0, t1, sample }) => ({ t0, t1, ...samples.get(sample) })));
  }

  // Kept seconds before and after the changes, in the dataset at this position or in all. Null if the page cannot know them.
  seconds(dataset = null) {
    if (!this.sources) return null;
    const { then, outcomes } = this.decider;
    return [() => true, (row) => then[row] === outcomes.KEPT].map((stays) => {
      let total = 0;
      for (const stretches of this.sources) {
        // They are sorted by their start. A second counts once, however many people are kept in it.
        let reached = -Infinity;
        for (const stretch of stretches) {
          if (!stays(stretch.row) || (dataset !== null && stretch.dataset !== dataset)) continue;
          total += Math.max(0, stretch.t1 - Math.max(stretch.t0, reached));
          reached = Math.max(reached, stretch.t1);
        }
      }
      return total;
    });
  }
}
