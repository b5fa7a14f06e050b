// Sums up the effect of the settings in one line, which stays visible.
class Verdict {
  constructor(decider, state, datasets, remaining) {
    this.decider = decider;
    this.remaining = remaining;
    this.cells = {};
    const cell = (name, label, explanation) => {
      this.cells[name] = [h("output", { class: "count" }), h("span", { class: "error" })];
      return h("div", { class: `cell ${name}` }, term(label, explanation, "span"), h("p", {}, ...this.cells[name]));
    };
    this.now = h("span", { class: "now" });
    const cells = [
      cell("kept", "kept", "How many of the kept videos are still kept with the thresholds below."),
      cell("out", "would be rejected", "These videos were kept, but a filter would now reject them."),
      cell("in", "would pass", "These videos are fully measured, and no filter would reject them. They have no samples yet, so they must be processed again."),
      cell("unknown", "unknown", "No filter rejects these videos so far, but some statistics are missing: either they were rejected before everything was measured, or a changed setting requires new measurements. Process them again to find out."),
    ];
    this.cells.kept[0].after(h("span", { class: "of" }, "of"), this.now);
    this.spoken = h("p", { class: "unseen", role: "status" });
    this.samples = h("span");
    this.datasets = datasets;
    this.reset = h("button", { type: "button", onclick: () => state.reset() }, "Reset");
    this.element = h("div", { class: "verdict" },
      cells,
      h("div", { class: "tools" }, datasets, this.reset),
      h("p", { class: "samples" }, this.samples, " ",
        decider.strata.some(({ further }) => further) ? h("span", {}, `The other figures count ${entryNoun}s, each represented by its first sample.`) : null),
      this.spoken);
  }

  update(changed, chosen) {
    const { KEPT, WOULD_PASS, UNKNOWN } = this.decider.outcomes;
    const is = (wanted) => (outcome) => outcome === wanted;
    const any = () => true, rejected = (outcome) => outcome < KEPT;
    const now = this.decider.countNow(is(KEPT), chosen);
    this.now.textContent = whole.format(now);
    const counts = {
      kept: this.decider.count(any, is(KEPT), chosen),
      out: this.decider.count(is(KEPT), rejected, chosen),
      in: this.decider.count(any, is(WOULD_PASS), chosen),
      unknown: this.decider.count(any, is(UNKNOWN), chosen),
    };
    for (const [name, found] of Object.entries(counts)) {
      this.cells[name][0].textContent = counted(found);
      this.cells[name][1].textContent = errorOf(found);
    }
    const dataset = this.datasets.value === "" ? null : Number(this.datasets.value);
    this.samples.textContent = this.remaining.tell(dataset);
    this.reset.disabled = !changed;
    clearTimeout(this.speaking);
    this.speaking = setTimeout(() => {
      const told = Object.values(this.cells).map(([count]) => `${capital(count.closest(".cell").firstChild.textContent)}: ${count.textContent}.`);
      this.spoken.textContent = changed ? told.join(" ") : "";
    }, 600);
  }
}
