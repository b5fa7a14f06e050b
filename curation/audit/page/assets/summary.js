// The head of the page, and the line that sums up the effect of the settings.

function heading(contents, decider) {
  const { KEPT, UNKNOWN, FAILED } = decider.outcomes;
  const all = decider.countNow(() => true);
  const [kept, unknown, failed] = [KEPT, UNKNOWN, FAILED].map((outcome) => decider.countNow((now) => now === outcome));
  const rejected = all - kept - unknown - failed;
  const samples = decider.countNow((now) => now === KEPT, () => true);
  const facts = [
    [whole.format(all), "clips"],
    [whole.format(kept), `kept, ${percent.format(kept / all)}`],
    [whole.format(rejected), `rejected, ${percent.format(rejected / all)}`],
    [whole.format(failed), `failed, ${percent.format(failed / all)}`],
  ];
  if (unknown) facts.push([whole.format(unknown), `to be curated again, ${percent.format(unknown / all)}`]);
  if (samples !== kept) facts.splice(2, 0, [whole.format(samples), "samples"]);
  const { time } = contents;
  if (time?.seconds) {
    facts.unshift([amount(time.seconds), `in ${whole.format(time.sources)} ${noun(time.sources, "source")}`],
      [`${time.estimated_samples ? "≈ " : ""}${amount(time.kept_seconds, time.seconds)}`, `in samples, ${percent.format(time.kept_seconds / time.seconds)}`]);
  }
  const notes = [];
  if (!contents.complete) notes.push(`The run is not finished: ${whole.format(all)} of ${whole.format(contents.clips)} clips are decided so far.`);
  if (contents.otherwise) notes.push(`This version's rules decide ${whole.format(contents.otherwise)} ${noun(contents.otherwise, "row")} differently from the ledger. “before” follows the ledger, “after” follows these rules.`);
  return h("header", { class: "top" },
    h("p", { class: "kind" }, "Faceloom audit"),
    h("h1", {}, contents.name),
    h("p", { class: "provenance" }, `Ledger written ${contents.written} UTC`, " · ", term(`run ${contents.fingerprint.slice(0, 12) || "–"}`, "Fingerprint of the configuration that the clips were curated with.", "span"), ` · Faceloom ${contents.version}`),
    h("dl", { class: "facts" }, facts.map(([number, name]) => h("div", {}, h("dt", {}, name), h("dd", {}, number)))),
    notes.map((note) => h("p", { class: "note" }, note)));
}

// Sums up the effect of the settings in one line, which stays visible.
class Verdict {
  constructor(contents, decider, state, datasets) {
    this.decider = decider;
    this.cells = {};
    const cell = (name, label, explanation) => {
      this.cells[name] = [h("output", { class: "count" }), h("span", { class: "error" })];
      return h("div", { class: `cell ${name}` }, term(label, explanation, "span"), h("p", {}, ...this.cells[name]));
    };
    this.now = h("span", { class: "now" });
    const kept = cell("kept", "kept", "Clips kept under the thresholds below. The number before the arrow is what the ledger kept.");
    kept.lastChild.prepend(this.now, h("span", { class: "arrow", "aria-hidden": "true" }, "→"));
    this.spoken = h("p", { class: "unseen", role: "status" });
    this.samples = h("p", { class: "samples", hidden: !decider.strata.some(({ further }) => further) });
    this.datasets = datasets;
    this.reset = h("button", { type: "button", onclick: () => state.reset() }, "Reset");
    this.element = h("div", { class: "verdict" },
      kept,
      cell("out", "would be rejected", "The ledger kept these clips, but a rule would now reject them."),
      cell("in", "would pass", "These clips are fully measured, and no rule would reject them. They have no samples yet, so they must be curated again."),
      cell("unknown", "undecided", "No rule rejects these clips so far, but some statistics are missing: a rule rejected them before everything was measured, or a changed setting requires new measurements. Only curating them again can tell."),
      h("div", { class: "tools" }, datasets, this.reset),
      this.samples,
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
    const rows = ({ dataset }) => this.datasets.value === "" || dataset === Number(this.datasets.value);
    this.samples.textContent = `Samples: ${whole.format(this.decider.countNow(is(KEPT), rows))} → ${counted(this.decider.count(any, is(KEPT), rows))}. The other counts are of clips, each judged by its first sample.`;
    this.reset.disabled = !changed;
    clearTimeout(this.speaking);
    this.speaking = setTimeout(() => {
      this.spoken.textContent = changed
        ? `Kept: ${whole.format(now)} before, ${counted(counts.kept)} after. ${counted(counts.out)} would be rejected, ${counted(counts.in)} would pass, ${counted(counts.unknown)} are undecided.`
        : "";
    }, 600);
  }
}
