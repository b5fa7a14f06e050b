// The view of the samples. Routes, decisions and addresses call a sample a "clip".

const nameOf = (person) => person.name ?? person.id;
const shownValue = (value) => (typeof value === "number" ? formatted(value) : String(value ?? "–"));

function decideAndGoOn(wish) {
  saving.decide(wish);
  grid.select(grid.selected + 1);
}

// `who` names the person to the server.
function personActions(person, who) {
  const action = person.dropped ? "keep" : "drop";
  const run = () => saving.decide({ action, of: "person", ...who });
  return [
    { key: "p", name: "drop-person", label: person.dropped ? "Restore person" : "Drop person", run },
    { key: "o", name: "only-person", label: "Keep only this person", run: () => saving.decide({ action: "keep", of: "person", only: true, ...who }) },
  ];
}

function personFilter(person) {
  const onclick = () => filters.open({ ...filters.query, person: person.id }, grid.current.id).then(() => grid.box.focus());
  return [nameOf(person), " ", h("button", { type: "button", id: "show-person", onclick }, "Show only this person")];
}

const inExport = (card) => (card.behind ? "unchanged until you update the export" : card.prompt === card.caption ? null : card.prompt);

const clipsView = {
  noun: "sample",
  cardWidth: 196,
  pictureShape: 0.72,
  textHeight: 99,
  nothing: "No sample matches these filters.",
  statuses: { "": "for training or dropped", new: "not reviewed", kept: "kept", dropped: "dropped", doubtful: "doubtful after a takedown", exported: "in the export", "not exported": "not in the export", "left out": "excluded", all: "all" },
  keys: [["K", "keep or restore the sample, then select the next"], ["D", "drop the sample, then select the next"], ["S", "drop or restore the whole shot"],
    ["P", "drop or restore the person"], ["X", "split this face off as a different person"], ["E", "edit the caption; Enter saves, Shift+Enter starts a new line"],
    ["O", "keep only this person, and drop everybody else"], ...KEYS_OF_MANY, ["C, B", "change the time or crop of the sample; undo that change"], ["I", "show all columns"],
    ["F, M", "search the samples by description; show similar samples"], ["N", "in a search, go to the next video"], ["L", "select all samples from the first to this one"]],

  picture: (card) => server.address("clip", card.id, "still"),
  video: (card) => server.address("clip", card.id, "video"),

  state(card) {
    if (card.status === "left out") return "excluded";
    if (card.status !== "dropped") return card.status === "new" ? null : card.status;
    if (card.withheld) return "doubtful";
    const wider = card.dropped_with.filter((scope) => scope !== "clip");
    return wider.length ? `dropped with its ${wider.join(" and ")}` : "dropped";
  },

  lines(card) {
    const measured = card.values.map(([name, value]) => `${filters.labelOf(name)} ${shownValue(value)}`).join(", ") || (card.doubt && `nearly failed: ${card.doubt[0]}`);
    return [
      this.state(card) && badge(this.state(card), { dropped: "drop", kept: "keep" }[card.status]),
      card.difference && h("span", { class: "difference", title: card.difference[1] }, card.difference[0]),
      cutBadge(card),
      card.group?.before === 0 && h("span", { class: "source" }, `video with ${whole.format(card.group.size)} ${noun(card.group.size, "sample")}`),
      measured && line(measured, "doubt"),
      line(card.caption, measured && card.words ? "" : "two"),
      card.words && line(`“${card.words}”`, "soft"),
      card.person && line(nameOf(card.person), "soft"),
      whereLine(card),
    ];
  },

  actions(card) {
    const [target, person] = [card.id, card.person];
    const shot = card.dropped_with.includes("shot");
    const split = () => saving.decide({ action: "split", of: "person", lane: person.lane, lanes: [person.lane] });
    return [
      { key: "k", name: "keep", kind: "keep", label: card.status === "dropped" ? "Restore" : "Keep", run: () => decideAndGoOn({ action: "keep", of: "clip", target }) },
      { key: "d", name: "drop", kind: "drop", label: "Drop", run: () => decideAndGoOn({ action: "drop", of: "clip", target }) },
      ...cutActions("clip", card, "Move or crop"),
      { key: "s", name: "drop-shot", label: shot ? "Restore shot" : "Drop shot", run: () => saving.decide({ action: shot ? "keep" : "drop", of: "shot", target }) },
      ...(person ? [...personActions(person, { lane: person.lane }), { key: "x", name: "split", label: "Somebody else", run: split }] : []),
      { key: "m", name: "more", label: "More like this", run: () => filters.change({ like: target, search: "" }) },
      { key: "l", name: "select-down", label: "Select down to here", run: () => many.span(0, grid.selected) },
      ...(card.group ? [{ key: "n", name: "next-source", label: "Next video", run: () => grid.select(grid.selected - card.group.before + card.group.size) }] : []),
    ];
  },

  shortcuts: {
    e: () => clipsView.caption.edit(),
    i: () => { clipsView.columns.open = !clipsView.columns.open; },
  },

  caption: new Editor(h("textarea", { id: "caption", rows: 3, dir: "auto" }), ["Caption ", h("kbd", {}, "E")],
    (target, { text, was }) => ({ action: "caption", of: "clip", target, text, was })),
  above: h("div"),
  below: h("div"),
  columns: h("details", { id: "columns", ontoggle: () => clipsView.showColumns() }, h("summary", { class: "soft" }, "All columns ", h("kbd", {}, "I")), h("div")),

  parts() { return [this.above, this.caption.element, this.below, this.columns]; },

  panel(card) {
    refill(this.above, buttons(this.actions(card)));
    this.caption.show(card.id, card.caption);
    refill(this.below, facts([
      ["Status", [this.state(card), card.withheld ?? card.left_out].filter(Boolean).join(": ") || null],
      ["Export", card.difference?.join(": ") ?? null],
      cutFact(card),
      ["Nearly failed", card.doubt && `${card.doubt[0]} (${card.doubt[1]})`],
      ["Transcript", card.words],
      ["Export prompt", inExport(card)],
      ["Person", card.person && personFilter(card.person)],
      ["Video", whereText(card)],
      ["Id", card.id],
      ["Exported as", card.exported_as && `${card.exported_as}, its id before a cut in this video`],
    ]));
    this.showColumns();
  },

  async showColumns() {
    const id = grid.current?.id;
    if (!this.columns.open || !id || id === this.columns.dataset.id) return;
    this.columns.dataset.id = id;
    this.columns.lastChild.replaceChildren();
    await new Promise((resolve) => setTimeout(resolve, 150));
    if (id !== this.columns.dataset.id) return;
    const values = await ask(`clip/${encodeURIComponent(id)}/columns`).catch((error) => error);
    if (id !== this.columns.dataset.id) return;
    // A cut may just have replaced this sample, so the error must not replace the message about the cut.
    this.columns.lastChild.replaceChildren(values instanceof Error ? line(sentence(values.message), "wrong")
      : facts(Object.entries(values).map(([name, value]) => [name, shownValue(value)])));
  },
};
