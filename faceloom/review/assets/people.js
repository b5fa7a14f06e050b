// The view of the people.

const faceOf = (lane) => server.address("face", lane, "still");

const peopleView = {
  cardWidth: 160,
  pictureShape: 1,
  textHeight: 65,
  nothing: "Nobody matches these filters.",
  statuses: { "": "with samples or stills", doubtful: "may have a second id", dropped: "dropped", all: "all" },
  keys: [["N", "name the person"], ["M", "merge two people: press it on one, then on the other; Esc cancels"], ["F", "go to the faces; Space selects one"],
    ["X", "split the selected faces off as a new person"], ["P", "drop or restore the person"], ["O", "keep only this person, and drop everybody else"],
    ["C, S", "show the person's samples or stills"]],
  merging: null,
  chosen: new Set(),

  picture: (card) => faceOf(card.lane),
  video: () => null,

  lines(card) {
    const counts = [[card.clips, noun(card.clips, "sample")], [card.stills, noun(card.stills, "still")], [card.unused, "unused"]];
    const has = counts.filter(([count]) => count).map(([count, what]) => `${whole.format(count)} ${what}`).join(", ");
    return [
      card.id === this.merging?.id ? badge("to merge") : card.dropped && badge("dropped", "drop"),
      line(nameOf(card)),
      line(has || "nothing in use", "soft"),
      card.seen && line(`seen for ${card.seen}`, "soft"),
    ];
  },

  actions(card) {
    const other = this.merging;
    const merging = !other ? "Merge with…" : other.id === card.id ? "Cancel merge" : `Merge with ${nameOf(other)}`;
    return [
      { key: "c", name: "show-clips", label: "Show samples", run: () => filters.open({ view: "clips", person: card.id }) },
      ...(server.summary.stills ? [{ key: "s", name: "show-stills", label: "Show stills", run: () => filters.open({ view: "stills", person: card.id }) }] : []),
      { key: "m", name: "merge", label: merging, run: () => this.merge(card) },
      { key: "x", name: "split", label: "Split off selected faces", run: () => this.split(card) },
      ...personActions(card, { target: card.id }),
    ];
  },

  shortcuts: {
    n: () => peopleView.name.edit(),
    f: () => byId("faces")?.querySelector("button")?.focus(),
    escape: () => {
      if (peopleView.merging) peopleView.merge(peopleView.merging);
      grid.box.focus();
    },
  },

  merge(card) {
    const other = this.merging;
    this.merging = other ? null : card;
    if (!other) say(`now select the person to merge with ${nameOf(card)}, and press M again`);
    else if (other.id === card.id) say("nobody was merged");
    else saving.decide({ action: "merge", of: "person", target: other.id, other: card.id });
    grid.outdate();
  },

  split(card) {
    if (!this.chosen.size) return say("first select the faces that show somebody else");
    saving.decide({ action: "split", of: "person", target: card.id, lanes: [...this.chosen] });
    this.chosen.clear();
    grid.box.focus();
  },

  name: new Editor(h("input", { id: "person-name", dir: "auto", autocomplete: "off" }), ["Name ", h("kbd", {}, "N")],
    (target, { text, was }) => ({ action: "name", of: "person", target, text, was })),
  above: h("div"),
  below: h("div"),

  parts() { return [this.above, this.name.element, this.below]; },

  panel(card) {
    if (card.id === this.merging?.id) this.merging = card; // it may have got another name
    refill(this.above, h("h2", { dir: "auto" }, card.name ? `${card.name} (${card.id})` : card.id), buttons(this.actions(card)));
    this.name.show(card.id, card.name ?? "");
    const key = `${card.id} ${card.faces} ${card.seen}`;
    if (key === this.below.dataset.key) return;
    this.below.dataset.key = key;
    this.chosen.clear();
    refill(this.below);
    setTimeout(() => this.showFaces(card, key, 0), 100);
  },

  async showFaces(card, key, start) {
    if (key !== this.below.dataset.key) return;
    const found = await ask(`person/${encodeURIComponent(card.id)}/faces/${start}`).catch((error) => error);
    if (key !== this.below.dataset.key) return;
    // This person may just have been merged away, so the error must not replace the message about the merge.
    if (found instanceof Error) return this.below.append(line(sentence(found.message), "wrong"));
    if (!start) {
      const similar = found.similar.map((other) => {
        const onclick = onSingleClick(() => saving.decide({ action: "merge", of: "person", target: card.id, other: other.id }));
        return h("button", { type: "button", onclick }, pictures.of(faceOf(other.lane)), `Merge ${nameOf(other)}`);
      });
      refill(this.below,
        similar.length && line("May be the same person", "soft"),
        similar.length && h("div", { class: "faces", id: "similar" }, similar),
        line(`Seen in ${whole.format(found.total)} ${noun(found.total, "shot")}, with the least certain matches first. Select any that show somebody else.`, "soft"),
        h("div", { class: "faces", id: "faces", onkeydown: (event) => this.moveAmongFaces(event) }));
    }
    const faces = this.below.querySelector("#faces"); // another view may be shown by now
    faces.querySelector("#more-faces")?.remove();
    const added = found.faces.map((face) => this.faceButton(face));
    faces.append(...added);
    if (start) added[0]?.focus();
    const shown = start + added.length;
    const more = () => this.showFaces(card, key, shown);
    if (shown < found.total) faces.append(h("button", { type: "button", id: "more-faces", onclick: more }, "More"));
  },

  faceButton(face) {
    const onclick = ({ currentTarget }) => {
      if (!this.chosen.delete(face.id)) this.chosen.add(face.id);
      currentTarget.setAttribute("aria-pressed", this.chosen.has(face.id));
    };
    const attributes = { type: "button", title: whereText(face), "aria-pressed": "false", "data-id": face.id, onclick };
    return h("button", attributes, pictures.of(faceOf(face.id)), face.time?.split(" ")[0] ?? "photo");
  },

  moveAmongFaces(event) {
    const columns = getComputedStyle(event.currentTarget).gridTemplateColumns.split(" ").length;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (!step) return;
    const faces = [...event.currentTarget.children];
    faces[faces.indexOf(event.target) + step]?.focus();
    event.preventDefault();
    event.stopPropagation();
  },
};
