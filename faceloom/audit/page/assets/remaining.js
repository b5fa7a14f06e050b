// What the current settings leave of the samples.
// The page knows their footage only if it has the row and the stretch of every sample.
class Remaining {
  constructor(contents, decider) {
    this.contents = contents;
    this.decider = decider;
    this.stretches = null;
  }

  // Finds the packed row of every kept stretch.
  async read() {
    const { time, packed } = this.contents;
    const strata = this.decider.strata.filter(({ now }) => now === this.decider.outcomes.KEPT);
    if (!time.kept || strata.some(({ rows, size }) => rows < size)) return;
    const [{ clips }, [sources, starts, ends, samples]] = await Promise.all([packed.texts, time.kept].map(unpackJson));
    const rows = new Map();
    for (const { start, stop, dataset } of strata) for (let row = start; row < stop; row++) rows.set(clips[row], { row, dataset });
    this.stretches = samples.map((sample, i) => ({ source: sources[i], t0: starts[i], t1: ends[i], ...rows.get(sample) }));
  }

  // One sentence on the samples, in the dataset at this position or in all. It never says what a new cut would give.
  tell(dataset = null) {
    const { decider } = this, { KEPT } = decider.outcomes, seconds = this.seconds(dataset);
    const wasKept = (now) => now === KEPT, rows = (stratum) => dataset === null || stratum.dataset === dataset;
    const time = (at) => (seconds ? ` (${amount(seconds[at], seconds[0])})` : "");
    const parts = [[wasKept, `${time(1)} passing`], [(then) => then < KEPT, " failing a filter"], [(then) => then > KEPT, " unknown"]]
      .map(([then, words]) => [decider.count(wasKept, then, rows), words]).filter(([{ count }]) => count);
    return `${howMany(decider.countNow(wasKept, rows), "sample")}${time(0)}${parts.length ? ": " : ""}${parts.map(([found, words]) => counted(found) + words).join(", ")}.`;
  }

  // Kept seconds before and after the changes, in the dataset at this position or in all. Null if the page cannot know them.
  seconds(dataset = null) {
    if (!this.stretches) return null;
    const { then, outcomes } = this.decider;
    return [() => true, (row) => then[row] === outcomes.KEPT].map((stays) => {
      // They are sorted by source and start. A second counts once, however many people are kept in it.
      let total = 0, source = null, reached = -Infinity;
      for (const stretch of this.stretches) {
        if (!stays(stretch.row) || (dataset !== null && stretch.dataset !== dataset)) continue;
        if (stretch.source !== source) [source, reached] = [stretch.source, -Infinity];
        total += Math.max(0, stretch.t1 - Math.max(stretch.t0, reached));
        reached = Math.max(reached, stretch.t1);
      }
      return total;
    });
  }
}
