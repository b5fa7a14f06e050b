// The filters above the grid. They are kept in the address, so a reload shows the same.

const VIEWS = { clips: clipsView, people: peopleView, rejected: rejectedView, stills: stillsView };
const DEFAULTS = { view: "clips", status: "", person: "", source: "", text: "", rule: "", column: "", comparison: ">=", value: "", sort: "doubt", reverse: false,
  conditions: [], search: "", like: "", by_source: true };
const MORE = "…"; // the option that lists all columns
const option = (value, text = value, title = null) => h("option", { value, title }, text);

const filters = {
  form: byId("filters"),
  query: DEFAULTS,
  addressed: null, // the query of the present entry in the browser's history
  left: {}, // by view: its query and selection when it was left
  columns: [],
  listsAll: false,
  reasons: [],
  counts: null,

  labelOf(column) { return this.columns.find(({ name }) => name === column)?.label ?? column.replace(/^near:/, ""); },

  fromAddress() {
    const address = new URLSearchParams(location.hash.slice(1));
    const given = Object.fromEntries(address);
    const conditions = address.getAll("and").map((each) => each.match(/^(\S+) (\S+) (.+)$/)?.slice(1)).filter(Boolean);
    const query = Object.fromEntries(Object.entries(given).filter(([name]) => Object.hasOwn(DEFAULTS, name)));
    const first = server.summary.stills && !Object.values(server.summary.counts).some(Boolean) ? "stills" : "clips";
    const view = Object.hasOwn(VIEWS, given.view) ? given.view : first;
    const opened = this.open({ ...query, view, conditions, reverse: given.reverse === "true", by_source: given.by_source !== "false" }, given.at?.slice(0, 64));
    this.addressed = this.query;
    return opened;
  },

  // Other filters get an entry of their own in the history, so that Back returns to these. Another selection does not.
  toAddress() {
    const { conditions, ...fields } = this.query;
    const changed = Object.entries(fields).filter(([name, value]) => value !== DEFAULTS[name]);
    changed.push(...conditions.map((each) => ["and", each.join(" ")]));
    const hash = `#${new URLSearchParams([...changed, ["at", grid.current?.id ?? ""]])}`;
    history[this.query === this.addressed || hash === location.hash ? "replaceState" : "pushState"](null, "", hash);
    this.addressed = this.query;
  },

  switchTo(view) {
    if (view !== this.query.view) this.open(...(this.left[view] ?? [{ view }]));
    grid.box.focus();
  },

  async open(query, id) {
    this.left[this.query.view] = [this.query, grid.current?.id];
    this.query = { ...DEFAULTS, ...query };
    for (const name of Object.keys(VIEWS)) byId(`view-${name}`).setAttribute("aria-current", name === this.query.view);
    for (const part of document.querySelectorAll("[data-views]")) part.hidden = !part.dataset.views.includes(this.query.view);
    this.draw();
    await this.list(id);
    if (this.query.view === "rejected") {
      this.reasons = await ask("reasons").catch(complain) ?? [];
      this.draw();
    }
  },

  async list(id) {
    const query = this.query;
    clearTimeout(this.timer);
    this.form.setAttribute("aria-busy", true);
    const searches = query.search || query.like;
    const searchedBefore = grid.listing?.query.search + grid.listing?.query.like;
    if (grid.listing?.error && byId("said").textContent === sentence(grid.listing.error.message)) say("");
    if (searches) say("searching… The first search takes longer.");
    try {
      await grid.show(VIEWS[query.view], query, id);
      if (searches) say("Press L to select all samples from the first to the current one, then D to drop them.");
    } catch (error) {
      // A search that is refused is taken out of the filters, so that the samples are shown again.
      if (searches && query === this.query && searchedBefore !== searches) await this.change({ search: "", like: "" });
      complain(error);
    }
    const counts = this.active().length && grid.listing?.query === query && !grid.listing.error ? await ask("counts", query).catch(complain) : null;
    if (query !== this.query) return;
    this.showActive(counts);
    this.form.setAttribute("aria-busy", false);
  },

  change(fields) { return this.open({ ...this.query, ...fields }); },

  // Each filter of the clips that is set: its name among the counts, its text, and the change that removes it.
  active() {
    const { query, query: { conditions, column, comparison, value } } = this;
    const worded = ([name, sign, text]) => `${this.labelOf(name)} ${{ ">=": "≥", "<=": "≤", "!=": "≠", has: "contains" }[sign] ?? sign} ${text}`;
    return query.view !== "clips" ? [] : [
      ...["like", "person", "source", "text"].filter((name) => query[name]).map((name) => [name, `${name === "source" ? "video" : name} ${query[name]}`, { [name]: "" }]),
      ...conditions.map((each, at) => [at, worded(each), { conditions: conditions.filter((other) => other !== each) }]),
      ...(column && value ? [[conditions.length, worded([column, comparison, value]), { column: "", value: "" }]] : []),
    ];
  },

  showActive(counts) {
    this.counts = counts;
    const chips = this.active().map(([name, text, without]) => h("button",
      { type: "button", title: "The number counts the samples that match this filter alone. Click to remove the filter.", onclick: () => this.change(without) },
      text, counts && name in counts ? ` (${whole.format(counts[name])})` : "", " ×"));
    refill(byId("active"), ...chips, counts && h("b", {}, `${whole.format(grid.listing.total)} of ${whole.format(counts.status)} ${noun(counts.status, "sample")}`));
  },

  keepCondition() {
    const { conditions, column, comparison, value } = this.query;
    if (!column || !value) return say("first choose a column and a value", true);
    if (conditions.length >= server.summary.most_conditions) return say("no more conditions can be added; remove one", true);
    this.change({ conditions: [...conditions, [column, comparison, value]], column: "", value: "" });
    this.form.elements.column.focus();
  },

  async suggest() {
    const found = await ask("choices").catch(complain);
    if (!found) return;
    for (const name of ["people", "sources"]) byId(name).replaceChildren(...found[name].map((value) => option(value, "")));
    if (JSON.stringify(found.columns) === JSON.stringify(this.columns)) return;
    this.columns = found.columns;
    this.showActive(this.counts);
    this.draw();
  },

  draw() {
    const { query, form: { elements } } = this;
    elements.status.replaceChildren(...Object.entries(VIEWS[query.view].statuses).map(([value, text]) => option(value, text)));
    elements.rule.replaceChildren(option("", "any"), ...this.reasons.map(({ rule, label, count }) => option(rule, `${label} (${whole.format(count)})`)));
    elements.column.replaceChildren(option("", "any"), ...this.columnOptions(query.column));
    elements.sort.replaceChildren(option("doubt", "nearest to a threshold"), option("time", "video and time"),
      ...(query.sort.startsWith("near:") ? [option(query.sort, `nearest to the threshold of ${query.sort.slice(5)}`)] : []), ...this.columnOptions(query.sort));
    elements.sort.disabled = Boolean(query.search || query.like);
    elements.by_source.parentElement.hidden = !elements.sort.disabled;
    if (elements.sort.disabled) elements.sort.replaceChildren(option(query.sort, "best match"));
    for (const field of this.form.querySelectorAll("[name]")) {
      if (field.name === "search" && field === document.activeElement) continue; // it may be half typed
      if (field.type === "checkbox") field.checked = query[field.name];
      else if (field.value !== query[field.name]) field.value = query[field.name];
    }
  },

  columnOptions(chosen) {
    if (this.query.view !== "clips") return [];
    const listed = this.columns.filter(({ name, label }) => label || this.listsAll || name === chosen);
    const options = listed.map(({ name, label, meaning }) => option(name, label ?? name, meaning && `${name}: ${meaning}`));
    return this.listsAll ? options : [...options, option(MORE, "all columns…")];
  },

  changed({ target: field, type }) {
    // Half a phrase means something else, so a search waits for Enter.
    if (field.name === "search") {
      const search = field.value.trim();
      return (type === "change" || !search) && search !== this.query.search && this.change({ search, like: "" });
    }
    if (field.matches("select") && field.value === MORE) {
      this.listsAll = true;
      this.draw();
      return say("the menus now list all columns");
    }
    this.query = { ...this.query, [field.name]: field.type === "checkbox" ? field.checked : field.value };
    this.form.setAttribute("aria-busy", true);
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.list(), 200);
  },
};

filters.form.addEventListener("input", (event) => filters.changed(event));
filters.form.elements.search.addEventListener("change", (event) => filters.changed(event));
// Unlike hashchange, this event comes at once, before a pending call of toAddress can overwrite the new address.
window.addEventListener("popstate", () => filters.fromAddress());
byId("and").addEventListener("click", () => filters.keepCondition());
filters.form.addEventListener("submit", (event) => event.preventDefault());
