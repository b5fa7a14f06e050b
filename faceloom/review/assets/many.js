// Several cards at once. While any is ticked, the panel and the keys are about the ticked ones.

const many = {
  ticked: new Map(), // the id, once it is known, by position in the grid's listing
  range: null, // where a range with Shift begins, and what was ticked before it
  element: byId("many"),

  get possible() { return Boolean(grid.view?.noun && grid.listing.total); },

  // What a batch is about: the ticked cards, or else all that the filters show. Unlike positions, ids outlast the listing.
  get scope() {
    const { name, query, edition } = grid.listing;
    const positions = this.ticked.size ? [...this.ticked.keys()] : null;
    return { listing: name, query, edition, positions, targets: positions && this.ticked.values().every(Boolean) ? Object.fromEntries(this.ticked) : null };
  },

  set(ticked = [], range = null) {
    Object.assign(this, { ticked: new Map(ticked), range });
    const count = this.ticked.size;
    this.element.hidden = !count;
    if (count) refill(this.element, h("h2", {}, `${whole.format(count)} ${noun(count, grid.view.noun)} selected`), buttons(this.actions()));
    grid.draw();
  },

  // A listing keeps the cards that no longer match its filters, and the view of stills has rejected images. The server
  // skips both, so ask it which they are, and untick them. It also knows the ids of the cards that were never fetched.
  async tick(positions) {
    this.set(Array.from(positions, (position) => [position, this.ticked.get(position) ?? grid.cardAt(position)?.id]));
    const { ticked, scope } = this;
    if (!ticked.size) return;
    server.count(1);
    await Promise.all([server.queue, new Promise((resolve) => setTimeout(resolve, 100))]);
    const found = ticked === this.ticked && await ask("batch/preview", { ...scope, action: "keep", id: randomId() }).catch(complain);
    server.count(-1);
    if (ticked !== this.ticked || !found) return;
    for (const [position, id] of Object.entries(found.targets)) ticked.set(Number(position), id);
    if (!found.skipped.length) return;
    for (const position of found.skipped) ticked.delete(position);
    this.set(ticked, this.range);
    say(`${whole.format(found.skipped.length)} not selected: ${grid.view === stillsView ? "rejected, or " : ""}no longer matching the filters`);
  },

  // Resolves to the ticks as they are in another listing, in which the same cards may have other positions and ids.
  async findIn({ name, query }) {
    const { ticked } = this;
    const found = ticked.size ? await ask("positions", { listing: name, query, targets: [...ticked.values()].filter(Boolean) }) : [];
    return ticked === this.ticked ? found : this.findIn({ name, query });
  },

  toggle(index) {
    if (!this.possible) return;
    this.tick(new Set(this.ticked.keys()).symmetricDifference(new Set([index])));
  },

  span(from, to, before = []) {
    const [length, most] = [Math.abs(to - from) + 1, server.summary.most_at_once];
    if (length > most) return say(`at most ${whole.format(most)} can be selected at once; narrow the filters`, true);
    this.tick([...before, ...Array.from({ length }, (_, at) => Math.min(from, to) + at)]);
  },

  all() { if (this.possible && grid.checkCurrent()) this.span(0, grid.listing.total - 1); },

  // With Shift, it ticks all cards on the way.
  moveTo(index, { shiftKey }) {
    const range = shiftKey && this.possible ? this.range ?? { from: grid.selected, before: [...this.ticked.keys()] } : null;
    grid.select(index);
    if (range) this.span(range.from, grid.selected, range.before);
    this.range = range;
  },

  click(index, event) {
    const adds = event.ctrlKey || event.metaKey;
    if (adds && !this.ticked.size && index !== grid.selected) this.toggle(grid.selected);
    if (!event.shiftKey && (adds || event.target.matches(".tick"))) this.toggle(index);
    this.moveTo(index, event);
  },

  async decide(action) {
    const { scope, ticked } = this;
    this.set();
    grid.box.focus();
    const count = scope.positions.length;
    const result = await saving.decide({ action, ...scope }, `${whole.format(count)} ${noun(count, grid.view.noun)}`);
    if (result instanceof Error && scope.listing === grid.listing.name) this.set(ticked);
  },

  actions() {
    return [
      { key: "k", name: "keep-many", kind: "keep", label: "Keep or restore", run: () => this.decide("keep") },
      { key: "d", name: "drop-many", kind: "drop", label: "Drop", run: () => this.decide("drop") },
      { key: "h", name: "replace-many", label: "Replace in captions", run: () => replacing.open() },
      { key: "escape", name: "select-none", label: "Select none", run: () => this.set() },
    ];
  },
};

const KEYS_OF_MANY = [["T, Ctrl+click", "select several; hold Shift with an arrow key or a click to select a range"],
  ["Ctrl+A, Esc", "select everything that matches the filters; clear the selection"], ["H", "find and replace in captions"]];
