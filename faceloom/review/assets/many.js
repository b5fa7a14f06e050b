// Several cards at once. While any is ticked, the panel and the keys are about the ticked ones.

const many = {
  ticked: new Set(), // positions in the grid's listing
  range: null, // where a range with Shift begins, and what was ticked before it
  element: byId("many"),

  get possible() { return Boolean(grid.view?.noun && grid.listing.total); },

  // What a batch is about: the ticked cards, or else all that the filters show.
  get scope() {
    const { name, query, edition } = grid.listing;
    return { listing: name, query, edition, positions: this.ticked.size ? [...this.ticked] : null };
  },

  set(positions = []) {
    Object.assign(this, { ticked: new Set(positions), range: null });
    const count = this.ticked.size;
    this.element.hidden = !count;
    if (count) refill(this.element, h("h2", {}, `${whole.format(count)} ${noun(count, grid.view.noun)} selected`), buttons(this.actions()));
    grid.draw();
  },

  toggle(index) {
    if (!this.possible) return;
    if (!this.ticked.delete(index)) this.ticked.add(index);
    this.set(this.ticked);
  },

  span(from, to, before = []) {
    const [length, most] = [Math.abs(to - from) + 1, server.summary.most_at_once];
    if (length > most) return say(`at most ${whole.format(most)} can be selected at once; narrow the filters`, true);
    this.set([...before, ...Array.from({ length }, (_, at) => Math.min(from, to) + at)]);
  },

  all() { if (this.possible) this.span(0, grid.listing.total - 1); },

  // With Shift, it ticks all cards on the way.
  moveTo(index, { shiftKey }) {
    const range = shiftKey && this.possible ? this.range ?? { from: grid.selected, before: [...this.ticked] } : null;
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
    const { scope } = this;
    this.set();
    grid.box.focus();
    if (await server.decide({ action, ...scope }) && scope.listing === grid.listing.name) this.set(scope.positions);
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
