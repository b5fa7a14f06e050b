// A grid of any number of cards. Only those near the window are fetched and drawn.

const PAGE = 60;
const GAP = 10;
const FAST = 20; // px in a frame
const TALLEST = 8e6; // px; browsers refuse much taller elements, so a longer grid scrolls faster

const grid = {
  box: byId("grid"),
  sheet: byId("sheet"),
  view: null,
  listing: null,
  selected: 0,
  drawn: new Map(),
  onSelection: () => {},

  // Starts a new listing, at the card with this id if it has one. Its order stays until the next listing.
  // The ticks stay if the filters are the same. If it cannot be fetched, the grid shows the error, because the earlier cards would pass for its result.
  async show(view, query, id = "") {
    const listing = { name: randomId(), query, edition: server.summary.edition, pages: new Map(), total: 0, age: 0, fetching: false, error: null };
    this.latest = listing;
    const isRenewed = query === this.listing?.query;
    let [selected, ticked] = [0, []];
    try {
      const found = await this.fetchPage(listing, 0, id);
      listing.isFound = found !== null;
      selected = found ?? 0;
      if (selected >= PAGE) await this.fetchPage(listing, Math.floor(selected / PAGE));
      if (isRenewed) ticked = await many.findIn(listing);
    } catch (error) {
      Object.assign(listing, { error, total: 0, pages: new Map() });
    }
    if (this.latest !== listing) return;
    Object.assign(this, { view, listing, selected });
    this.box.className = query.view;
    this.box.setAttribute("aria-label", sentence(query.view));
    this.layOut();
    const lost = isRenewed ? many.ticked.size - ticked.length : 0;
    if (lost) say(`${whole.format(lost)} no longer selected: replaced by a cut, or no longer matching the filters`, true);
    many.set(ticked);
    this.box.scrollTop = 0;
    this.reveal();
    if (listing.error) throw listing.error;
  },

  // Returns whether the cards are those of the present filters. If not, it tells the reviewer that nothing was done.
  checkCurrent() {
    const isCurrent = this.listing?.query === filters.query;
    if (!isCurrent) say("nothing was done, because the filters were still loading; try again", true);
    return isCurrent;
  },

  // The cards stay until their new contents are there.
  outdate() {
    for (const listing of new Set([this.listing, this.latest])) if (listing) listing.age++;
    this.draw();
  },

  cardAt(index) {
    return this.listing?.pages.get(Math.floor(index / PAGE))?.cards[index % PAGE] ?? null;
  },

  get current() { return this.cardAt(this.selected); },

  // Resolves to the position of the card `find`, or to null.
  async fetchPage(listing, page, find = "") {
    const age = listing.age;
    const answer = await ask("cards", { listing: listing.name, query: listing.query, find, start: page * PAGE, count: PAGE });
    listing.total = answer.total;
    listing.pages.set(page, { age, cards: answer.cards });
    return answer.found;
  },

  // One request at a time, so that fast scrolling skips pages.
  async fetchFor(indices) {
    const listing = this.listing;
    const pages = listing.error ? [] : [...new Set(indices.map((index) => Math.floor(index / PAGE)))];
    const page = pages.find((each) => listing.pages.get(each)?.age !== listing.age);
    for (const each of listing.pages.keys()) if (listing.pages.size > 40 && !pages.includes(each)) listing.pages.delete(each);
    this.box.setAttribute("aria-busy", page !== undefined);
    if (page === undefined || listing.fetching) return;
    listing.fetching = true;
    const [total, selected] = [listing.total, this.selected];
    let found;
    try {
      found = await this.fetchPage(listing, page, this.current?.id);
    } catch (error) {
      return complain(error);
    } finally {
      listing.fetching = false;
    }
    if (listing !== this.listing) return;
    // People change places when they are merged or split. The selection stays with its person.
    const moved = selected === this.selected && found !== null && found !== selected;
    this.selected = moved ? found : Math.max(0, Math.min(this.selected, listing.total - 1));
    if (listing.total !== total) this.layOut();
    if (moved) this.reveal();
    else this.draw();
  },

  layOut() {
    if (!this.listing) return;
    const room = this.box.clientWidth - GAP;
    const least = this.view.cardWidth * (room < 600 ? 0.75 : 1);
    this.columns = Math.max(1, Math.floor(room / (least + GAP)));
    this.width = Math.floor(room / this.columns) - GAP;
    this.height = Math.round(this.width * this.view.pictureShape) + this.view.textHeight;
    this.whole = Math.ceil(this.listing.total / this.columns) * (this.height + GAP) + GAP;
    this.sheet.style.height = `${Math.min(this.whole, TALLEST)}px`;
    const window = this.box.clientHeight;
    this.speed = this.whole > TALLEST ? (this.whole - window) / (TALLEST - window) : 1;
    byId("empty").textContent = this.listing.error ? `${sentence(this.listing.error.message)}.` : this.view.nothing;
    byId("empty").classList.toggle("wrong", Boolean(this.listing.error));
    byId("empty").hidden = this.listing.total > 0;
    this.sheet.replaceChildren();
    this.drawn.clear();
    this.draw();
  },

  draw() {
    if (!this.listing) return;
    const step = this.height + GAP;
    const scrolled = this.box.scrollTop;
    const top = scrolled * this.speed;
    const first = Math.max(0, Math.floor(top / step) - 1) * this.columns;
    const end = Math.min(this.listing.total, (Math.ceil((top + this.box.clientHeight) / step) + 1) * this.columns);
    for (const [index, slot] of this.drawn) {
      if (index >= first && index < end) continue;
      slot.element.remove();
      this.drawn.delete(index);
    }
    for (let index = first; index < end; index++) {
      const { element } = this.fill(this.drawn.get(index) ?? this.newSlot(index), this.cardAt(index));
      const y = GAP + Math.floor(index / this.columns) * step - top + scrolled;
      element.style.transform = `translate(${GAP + (index % this.columns) * (this.width + GAP)}px, ${Math.round(y)}px)`;
      element.setAttribute("aria-selected", index === this.selected);
      element.ariaChecked = many.ticked.size ? many.ticked.has(index) : null;
    }
    this.box.setAttribute("aria-activedescendant", `card-${this.selected}`);
    this.onSelection(this.current);
    const shown = Array.from({ length: Math.max(0, end - first) }, (_, at) => first + at);
    this.fetchFor([this.selected, ...shown, Math.max(0, Math.min(this.selected + 5, this.listing.total - 1))]);
  },

  newSlot(index) {
    const slot = { picture: h("div", { class: "picture" }), text: h("div"), card: null, address: null };
    const place = { "aria-posinset": index + 1, "aria-setsize": this.listing.total };
    slot.element = h("div", { class: "card", role: "option", id: `card-${index}`, ...place, onclick: (event) => many.click(index, event) }, slot.picture, slot.text);
    if (this.view.noun) slot.element.append(h("span", { class: "tick", title: "Select several (T)" }));
    slot.element.style.width = `${this.width}px`;
    slot.element.style.height = `${this.height}px`;
    this.sheet.append(slot.element);
    this.drawn.set(index, slot);
    return slot;
  },

  fill(slot, card) {
    if (!card || card === slot.card) return slot;
    const address = this.view.picture(card);
    if (address !== slot.address) slot.picture.replaceChildren(pictures.of(address));
    slot.text.replaceChildren(...[...this.view.lines(card), unsaved.has(card) && badge("not saved", "unsaved")].filter(Boolean));
    slot.element.dataset.id = card.id;
    return Object.assign(slot, { card, address });
  },

  select(index) {
    if (!this.listing) return;
    this.selected = Math.max(0, Math.min(index, this.listing.total - 1));
    this.reveal();
  },

  reveal() {
    const y = Math.floor(this.selected / this.columns) * (this.height + GAP);
    const top = this.box.scrollTop * this.speed;
    const least = y + this.height + 2 * GAP - this.box.clientHeight;
    if (top > y || top < least) this.box.scrollTop = Math.min(y, Math.max(top, least)) / this.speed;
    this.draw();
  },

  get perScreen() { return this.columns * Math.max(1, Math.floor(this.box.clientHeight / (this.height + GAP))); },
};

let scrolledTo = 0;
grid.box.addEventListener("scroll", () => {
  if (Math.abs(grid.box.scrollTop - scrolledTo) > FAST) pictures.hold();
  scrolledTo = grid.box.scrollTop;
  grid.draw();
}, { passive: true });
new ResizeObserver(() => {
  const columns = grid.columns;
  grid.layOut();
  if (grid.columns !== columns) grid.reveal();
}).observe(grid.box);

// Parts of cards and panels that all views share.

const badge = (text, kind = "") => h("span", { class: `badge ${kind}` }, text);
const line = (text, kind = "") => h("p", { class: kind, dir: "auto" }, text);
const whereLine = (card) => h("p", { class: "where soft" }, h("span", {}, card.source), h("span", {}, card.time?.split(" ")[0]));
const whereText = (card) => (card.time ? `${card.source}, ${card.time}` : card.source);
const facts = (pairs) => h("dl", {}, pairs.filter(([, value]) => value).flatMap(([name, value]) => [h("dt", {}, name), h("dd", { dir: "auto" }, value)]));

// An action is { key, name, label, run, kind }: a key for the keyboard, and a button for the mouse.
function buttons(actions) {
  return h("div", { class: "actions" }, actions.map(({ key, name, label, run, kind }) => {
    const decide = onSingleClick(() => grid.checkCurrent() && run());
    const onclick = (event) => {
      if (event.detail) grid.box.focus(); // after a click, Space should play, and not press this again
      decide(event);
    };
    return h("button", { type: "button", id: name, class: kind, "aria-keyshortcuts": key, onclick }, label, " ", h("kbd", {}, sentence(key)));
  }));
}

// Replaces what an element holds, and keeps the focus on the button that had it.
function refill(element, ...children) {
  const focused = element.contains(document.activeElement) ? document.activeElement.id : null;
  element.replaceChildren(...children.filter(Boolean));
  if (focused !== null) (byId(focused) ?? grid.box).focus();
}
