// Columns that `faceloom measure` added: their distributions, and the condition that keeps a part of the samples.

async function addedSection(added, examples) {
  if (!added.columns.length && !added.notes.length) return null;
  const columns = await unpackColumns(added.packed, added.columns.length, added.rows);
  const cards = added.columns.map((column) => new (column.histogram ? RangeCard : ValuesCard)(column, update));
  const stay = h("output", { id: "added-stay" });
  const line = h("input", { id: "added-line", type: "text", readonly: true, "aria-label": "Command that keeps these samples" });
  const copied = h("span", { role: "status" });
  async function copy() {
    line.select();
    copied.textContent = await navigator.clipboard?.writeText(line.value).then(() => "Copied.", () => null) ?? "Selected: press Ctrl+C.";
  }
  function update() {
    const conditions = cards.map((card) => card.update());
    const active = cards.flatMap((card, k) => (conditions[k] ? [[card, columns[k]]] : []));
    let count = 0;
    for (let i = 0; i < added.rows; i++) count += active.every(([card, values]) => card.keeps(values[i]));
    const exact = added.rows === added.samples || !active.length;
    const staying = exact && !active.length ? added.samples : Math.round((count * added.samples) / (added.rows || 1));
    stay.textContent = `${exact ? "" : "≈ "}${whole.format(staying)} of ${whole.format(added.samples)} samples match` +
      (exact ? "" : ` (estimated from ${whole.format(added.rows)})`);
    const where = conditions.filter(Boolean).join(" AND ");
    const quoted = /["$`\\!]/.test(where) ? `'${where.replaceAll("'", "'\\''")}'` : `"${where}"`;
    line.value = `faceloom shards repack ${added.dataset} --out NEW${where && ` --where ${quoted}`}`;
    copied.textContent = "";
  }
  update();
  examples.cards.forEach((card, i) => {
    const known = added.columns.filter((column) => column.examples[i] !== null);
    if (!known.length) return;
    card.id.after(h("dl", { class: "added-values" }, known.flatMap(({ name, kind, examples: values }) =>
      [h("dt", {}, name), h("dd", {}, h("bdi", {}, kind === "number" ? formatted(values[i]) : String(values[i])))])));
  });
  return h("section", { class: "added" }, h("h2", {}, "Added columns"),
    h("p", { class: "intro" }, "These columns were added by ", h("code", {}, "faceloom measure"), ". Choose ranges and values to see how many samples match. The same condition works for ", h("code", {}, "export-clips"), "."),
    added.notes.map((note) => h("p", { class: "note" }, note)),
    h("div", { class: "cards" }, cards.map(({ element }) => element)),
    cards.length ? h("footer", {}, h("p", { class: "stay" }, stay), h("p", { class: "copy" }, line, h("button", { type: "button", onclick: copy }, "Copy"), copied)) : null);
}

function addedCard(column, ...children) {
  return h("article", { class: "card", id: `added-column-${column.name}` },
    h("p", { class: "statistic" }, column.meaning ? term(column.name, column.meaning) : h("code", {}, column.name), h("span", { class: "unit" }, column.unit)),
    ...children);
}

function addedChoice(text, count, checked, onchange) {
  const box = h("input", { type: "checkbox", checked, onchange });
  return { box, element: count ? h("label", { class: "choice" }, box, h("bdi", {}, text), h("span", { class: "number" }, whole.format(count))) : null };
}

// Numbers. `update` redraws the card and returns its SQL condition, or null if it keeps all.
class RangeCard {
  constructor(column, changed) {
    this.column = column;
    this.range = { low: column.low, high: column.high };
    const limits = ["low", "high"].map((end) => ({ at_most: end === "high", end }));
    this.chart = new Chart({ title: column.name, unit: column.unit, histogram: column.histogram, limits });
    const { low, high } = this.chart;
    const step = column.histogram.whole ? 1 : column.histogram.step / 10;
    const ends = [["low", "at least", low], ["high", "at most", high]].map(([end, words, open]) => {
      const label = `${column.name} ${words}`;
      const field = h("input", { type: "number", step: "any", value: this.range[end], "aria-label": label, oninput: () => {
        this.range[end] = Number.isFinite(field.valueAsNumber) ? field.valueAsNumber : null;
        slider.value = this.range[end] ?? open;
        changed();
      } });
      const slider = h("input", { type: "range", min: low, max: high, step, "aria-label": label, oninput: () => {
        // At its end, the slider sets no limit: outliers lie beyond the chart.
        const value = Number(Number(slider.value).toPrecision(12));
        this.range[end] = Math.abs(value - open) < step / 2 ? null : value;
        field.value = this.range[end] ?? "";
        changed();
      } });
      slider.value = this.range[end] ?? open;
      return { slider, field: h("label", {}, `${words} `, field) };
    });
    this.missing = addedChoice("no value", column.missing, true, changed);
    this.element = addedCard(column, this.chart.element, ends.map(({ slider }) => slider), h("p", { class: "ends" }, ends.map(({ field }) => field)), this.missing.element);
  }

  keeps(value) {
    const { low, high } = this.range;
    return Number.isNaN(value) ? this.missing.box.checked : (low === null || value >= low) && (high === null || value <= high);
  }

  update() {
    this.chart.move(this.range);
    const { sql, missing } = this.column, { low, high } = this.range;
    const within = [low !== null && `${sql} >= ${low}`, high !== null && `${sql} <= ${high}`].filter(Boolean).join(" AND ");
    const condition = !this.missing.box.checked ? within || `${sql} IS NOT NULL` : within && missing ? `(${within} OR ${sql} IS NULL)` : within;
    this.element.classList.toggle("changed", Boolean(condition));
    return condition || null;
  }
}

// Texts and booleans, with the same methods.
class ValuesCard {
  constructor(column, changed) {
    this.column = column;
    this.choices = column.values.map(([value, count]) => addedChoice(String(value), count, true, changed));
    this.others = addedChoice(column.failures ? "failed" : "other values", column.others, !column.failures, changed);
    this.missing = addedChoice(column.failures ? "measured" : "no value", column.missing, true, changed);
    this.element = addedCard(column, [...this.choices, this.others, this.missing].map(({ element }) => element));
  }

  keeps(position) {
    return (Number.isNaN(position) ? this.missing : this.choices[position] ?? this.others).box.checked;
  }

  update() {
    const { sql, values, missing } = this.column;
    const others = this.others.box.checked, nulls = this.missing.box.checked;
    const listed = values.filter((_, k) => this.choices[k].box.checked !== others)
      .map(([value]) => (typeof value === "string" ? `'${value.replaceAll("'", "''")}'` : String(value))).join(", ");
    let condition = others ? (nulls ? null : `${sql} IS NOT NULL`) : nulls ? `${sql} IS NULL` : "false";
    if (listed) condition = `${sql} ${others ? "NOT IN" : "IN"} (${listed})`;
    if (listed && nulls && missing) condition = `(${condition} OR ${sql} IS NULL)`;
    this.element.classList.toggle("changed", condition !== null);
    return condition;
  }
}
