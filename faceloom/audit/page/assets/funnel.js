// One row per rule, in the order in which they are applied: how many clips remain, and how many the rule rejects before and after
// the changes. Rules that cost nothing share one row until it is opened, so that no row appears while a slider moves.
class Funnel {
  constructor(contents, decider, meanings, costs) {
    this.decider = decider;
    const { KEPT, WOULD_PASS, UNKNOWN, OTHER_RULE, FAILED } = decider.outcomes;
    const rows = contents.rules.map((rule, i) => ({
      outcome: [i],
      rule: rule.name,
      folded: costs.ofRules([i]).free,
      name: term(rule.label, [`${rule.name}: ${rule.asks}`, ...rule.reads.map(meanings)], "span"),
    }));
    const folded = rows.filter((row) => row.folded);
    this.fold = h("button", { type: "button", class: "fold", "aria-expanded": "false", onclick: () => {
      this.fold.setAttribute("aria-expanded", this.fold.ariaExpanded !== "true");
      this.update(this.chosen);
    } }, `${folded.length} ${folded.length < rows.length ? "other " : ""}${noun(folded.length, "filter")}`);
    if (folded.length) rows.push({ outcome: folded.flatMap(({ outcome }) => outcome), name: this.fold, sum: true });
    const last = [
      { outcome: [OTHER_RULE], name: "filter of another version", optional: true },
      { outcome: [FAILED], name: term("failed", "An error occurred before the filters were applied, so no threshold changes this.", "span") },
      { outcome: [WOULD_PASS, UNKNOWN], name: term("needs reprocessing", "Videos that would pass, and those whose outcome is unknown. `faceloom what-if` reports both as unknown.", "span"), kind: "unknown" },
      { outcome: [KEPT], name: "kept", kind: "kept" },
    ];
    this.rows = [...rows, ...last].filter(({ outcome, optional }) => !optional || decider.strata.some(({ now }) => outcome.includes(now)));
    for (const row of this.rows) {
      row.left = svg("rect", { class: "left", height: 10 });
      row.lost = svg("rect", { class: row.kind ?? "lost", height: 10 });
      row.cells = [h("td", { class: "number" }), h("td", { class: "number" }), h("td", { class: "number change" })];
      row.element = h("tr", { class: row.sum ? "sum" : row.kind, "data-rule": row.rule },
        h("th", { scope: "row" }, row.name),
        h("td", { class: "bar" }, svg("svg", { viewBox: "0 0 100 10", preserveAspectRatio: "none", "aria-hidden": "true" }, row.left, row.lost)),
        row.cells);
    }
    this.element = h("table", { class: "funnel" },
      h("caption", {}, "The filters are listed in the order in which they are applied, and a video counts for the first one that it fails. Each bar shows what remains and what the filter rejects."),
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, `${entryNoun}s rejected by`), h("td", { class: "bar" }), ["before", "after", "change"].map((name) => h("th", { scope: "col", class: "number" }, name)))),
      h("tbody", {}, this.rows.map(({ element }) => element)));
  }

  update(chosen) {
    this.chosen = chosen;
    const open = this.fold.ariaExpanded === "true";
    const all = this.decider.countNow(() => true, chosen) || 1;
    let left = all;
    for (const { outcome, kind, folded, sum, cells, left: rest, lost, element } of this.rows) {
      element.hidden = Boolean(folded) && !open;
      const meets = (found) => outcome.includes(found);
      const now = this.decider.countNow(meets, chosen);
      const then = this.decider.count(() => true, meets, chosen);
      const [nowCell, thenCell, changeCell] = cells;
      nowCell.textContent = whole.format(now);
      thenCell.textContent = counted(then);
      thenCell.title = errorOf(then);
      const change = rounded(then.count - now, then);
      changeCell.textContent = change ? `${change > 0 ? "+" : "−"}${whole.format(Math.abs(change))}` : "";
      element.classList.toggle("idle", !now && !then.count);
      const share = (n) => (100 * Math.max(0, n)) / all;
      const start = kind ? 0 : left - then.count;
      rest.setAttribute("width", kind ? 0 : share(start));
      lost.setAttribute("x", share(start));
      lost.setAttribute("width", share(then.count));
      if (!kind && !element.hidden && !(sum && open)) left -= then.count;
    }
  }
}
