// The cards of the settings, the costliest first. Those whose filters are off or reject nothing are folded away.
class Thresholds {
  constructor(contents, state, costs) {
    this.state = state;
    this.rules = contents.rules;
    // Among the settings of one rule, a limit says more than a frame rate or a mode.
    const isLimit = ({ control }) => /\.(min|max)_/.test(control.path);
    this.cards = contents.controls.map((control) => new Card(control, contents, state, costs.ofRules(control.rules)));
    const [costly, free] = [false, true].map((is) => this.cards.filter(({ cost }) => cost.free === is));
    costly.sort((a, b) => b.cost.seconds - a.cost.seconds || b.cost.personSeconds - a.cost.personSeconds || b.cost.rows - a.cost.rows || isLimit(b) - isLimit(a));
    this.costly = costly;
    this.free = free;
    const grid = (cards) => h("div", { class: "cards" }, cards.map(({ element }) => element));
    this.folded = h("details", { class: "folded", hidden: !free.length },
      h("summary", {}, `${free.length} ${costly.length ? "more " : ""}${noun(free.length, "threshold")}, whose filters are off or reject nothing`), grid(free));
    this.element = h("div", { class: "thresholds" }, grid(costly), this.folded);
    this.#unfoldChanged();
    window.addEventListener("hashchange", () => this.#unfoldChanged());
  }

  // A link may change a setting that is folded away.
  #unfoldChanged() {
    const changed = this.state.changed();
    if (this.free.some(({ control }) => changed.includes(control.path))) this.folded.open = true;
  }

  // The card that limits the rule with this name most directly, or undefined if no setting does.
  cardOf(name) {
    const at = this.rules.findIndex((rule) => rule.name === name);
    const cards = this.costly.filter(({ control }) => control.rules.includes(at));
    return cards.find(({ control }) => settingsIn(this.rules[at].threshold).has(control.path)) ?? cards[0];
  }

  update() {
    this.cards.forEach((card) => card.update());
  }
}
