// The view of the stills, and of the photos and frames that gave none.

const stillsView = {
  noun: "still",
  cardWidth: 170,
  pictureShape: 1,
  textHeight: 82,
  nothing: "No still or photo matches these filters.",
  statuses: { ...clipsView.statuses, "": "stills and rejected images", rejected: "rejected images" },
  keys: [["K", "keep or restore the still, then select the next"], ["D", "drop the still, then select the next"], ["P", "drop or restore the person"],
    ["O", "keep only this person, and drop everybody else"], ["E", "edit the caption"], ...KEYS_OF_MANY],
  shortcuts: { e: () => stillsView.caption.edit() },

  picture: (card) => server.address("still", card.id, "small"),
  video: () => null,

  isOverruled: (card) => (card.status === "rejected" ? card.behind : card.status === "kept" && card.reason),

  lines: (card) => [
    stillsView.isOverruled(card) ? badge("kept by you", "keep")
      : clipsView.state(card) && badge(card.status === "rejected" ? "not used" : clipsView.state(card), { dropped: "drop", kept: "keep" }[card.status]),
    card.status === "rejected" ? line(card.reason, "two doubt") : line(card.caption, "two"),
    card.person && line(nameOf(card.person), "soft"),
    whereLine(card),
  ],

  actions({ id: target, status, person, time }) {
    const label = { dropped: "Restore", rejected: "Keep anyway" }[status] ?? "Keep";
    const keep = { key: "k", name: "keep", kind: "keep", label, run: () => decideAndGoOn({ action: "keep", of: "still", target }) };
    if (status === "rejected") return person && !time ? [keep] : [];
    return [
      keep,
      { key: "d", name: "drop", kind: "drop", label: "Drop", run: () => decideAndGoOn({ action: "drop", of: "still", target }) },
      ...(person ? personActions(person, { lane: person.lane }) : []),
    ];
  },

  caption: new Editor(h("textarea", { id: "caption", rows: 3, dir: "auto" }), ["Caption ", h("kbd", {}, "E")],
    (target, { text, was }) => ({ action: "caption", of: "still", target, text, was })),
  large: h("a", { id: "large", class: "picture", target: "_blank", "aria-label": "Open the image" }),
  above: h("div"),
  below: h("div"),

  parts() { return [this.large, this.above, this.caption.element, this.below]; },

  panel(card) {
    const address = server.address("still", card.id, "large");
    if (address !== this.large.getAttribute("href") || !this.large.querySelector("img[src]")) this.large.replaceChildren(pictures.of(address, true));
    this.large.href = address;
    refill(this.above, buttons(this.actions(card)));
    this.caption.element.hidden = card.status === "rejected";
    this.caption.show(card.id, card.caption);
    refill(this.below, facts([
      ["Status", card.status !== "rejected" && clipsView.state(card)],
      [this.isOverruled(card) ? "Kept despite" : "Why not used", card.withheld ?? card.reason],
      ["Export prompt", inExport(card)],
      ["Person", card.person && personFilter(card.person)],
      ["File", whereText(card)],
      ["Size", card.size],
      ["Id", card.id],
    ]));
  },
};
