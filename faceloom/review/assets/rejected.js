// The view of the stretches that gave no clip.

const personText = (person) => `${person.dropped ? "dropped person: " : ""}${nameOf(person)}`;

const rejectedView = {
  cardWidth: 220,
  pictureShape: 0.5625,
  textHeight: 99,
  nothing: "No rejected footage matches these filters.",
  statuses: { "": "all" },
  keys: [["D", "mark it as correctly rejected"], ["K", "mark it as wrongly rejected, and add a sample"], ["C, B", "choose the time and crop of that sample; undo the cut"]],
  shortcuts: {},
  body: h("div"),

  picture: (card) => server.address("stretch", card.id, "still"),
  video: (card) => server.address("stretch", card.id, "video"),

  lines: (card) => [
    card.mark && (card.mark === "keep" ? badge("should be kept", "keep") : badge("correctly rejected", "drop")),
    cutBadge(card),
    line(card.label, "doubt"),
    line(card.reason, "two"),
    card.person && line(personText(card.person), card.person.dropped ? "wrong" : "soft"),
    whereLine(card),
  ],

  actions(card) {
    const mark = (action) => () => decideAndGoOn({ action, of: "stretch", target: card.id });
    return [
      ...(card.is_leftover ? [] : [{ key: "k", name: "keep", kind: "keep", label: "Should be kept", run: mark("keep") }]),
      ...(card.by_rule ? [{ key: "d", name: "drop", kind: "drop", label: "Correctly rejected", run: mark("drop") }] : []),
      ...cutActions("stretch", card, "Choose time and crop"),
    ];
  },

  parts() { return [this.body]; },

  panel(card) {
    refill(this.body,
      buttons(this.actions(card)),
      h("h2", {}, sentence(card.label)),
      facts([["Reason", card.reason], cutFact(card), ["Person", card.person && personText(card.person)], ["Video", whereText(card)]]),
      line(card.is_leftover ? "This time span is too short for a sample, so a cut must also take some of the footage beside it."
        : "“Should be kept” adds a sample from the middle of this time span. faceloom calibrate uses your marks to suggest better thresholds.", "soft"));
  },
};
