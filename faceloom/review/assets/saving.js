// Saves and undoes this tab's decisions, and keeps showing those that could not be saved. A wish is a request for one.

// Lists that belong to this tab, and outlast a reload: the ids of what it has `done` and `undone`, and of all that it has `made`.
const pile = {
  read: (name) => JSON.parse(sessionStorage.getItem(location.pathname + name) ?? "[]"),
  write: (name, items) => sessionStorage.setItem(location.pathname + name, JSON.stringify(items)),
  push(name, id) { this.write(name, [...this.read(name).filter((other) => other !== id), id].slice(-1000)); },
  remove(name, id) { this.write(name, this.read(name).filter((other) => other !== id)); },
};

const saving = {
  // If the server has a question, the wish is sent again once the reviewer agrees. Resolves to whether it was saved.
  async send(wish) {
    try {
      const answer = await ask(wish.listing ? "batch" : "decisions", wish.action === "undo" ? { ...wish, own: pile.read("made") } : wish);
      say(answer.said);
      server.learn(answer.summary);
      return true;
    } catch (error) {
      if (!error.confirm) throw error;
      if (await question.ask(error.message, error.confirm)) return this.send({ ...wish, confirmed: true });
      say("nothing was changed");
      return false;
    }
  },

  // Resolves to the error, or else to whether it was saved. `subject` names the card in the list of unsaved wishes. If it is
  // null, the caller shows the error. A repeated wish keeps its id, so it counts once even if only the answer was lost.
  decide(fields, subject = whereOf(grid.current)) {
    const wish = { edition: server.summary.edition, id: randomId(), ...fields };
    pile.push("made", wish.id);
    return server.inTurn(async () => {
      try {
        const isSaved = await this.send(wish);
        unsaved.discard(wish);
        if (!isSaved) return false;
        pile.push("done", wish.id);
        pile.write("undone", []);
        return true;
      } catch (error) {
        if (subject !== null && !error.spent) unsaved.add(wish, subject, error);
        throw error;
      }
    });
  },

  undo(from = "done", to = "undone", chosen = null) {
    return server.inTurn(async () => {
      const target = chosen ?? pile.read(from).at(-1) ?? "";
      if (!target && from === "undone") return say("there is nothing to redo");
      const wish = { edition: server.summary.edition, id: randomId(), action: "undo", target };
      try {
        await this.send(wish);
        pile.push(to, wish.id);
      } catch (error) {
        if (target && !error.spent) throw error;
        say(error.message, true);
        if (error.latest) this.offerUndo(error.latest);
      }
      const failed = unsaved.entries.find((entry) => entry.wish.id === target);
      if (failed) {
        unsaved.discard(failed.wish);
        say(`discarded what was not saved: ${unsaved.describe(failed)}`);
      }
      pile.remove(from, target);
    });
  },

  // If no answer came, the server may have saved the wish, so it is undone. It stays listed until that is certain.
  discard(wish) {
    return server.inTurn(async () => {
      const entry = unsaved.find(wish);
      if (entry?.isUnanswered) {
        const undo = { edition: server.summary.edition, id: randomId(), action: "undo", target: entry.wish.id };
        await this.send(undo).catch((error) => { if (!error.spent) throw error; });
      }
      unsaved.discard(wish);
    });
  },

  // It may be somebody else's decision, so undoing it takes a click, which pressing U once too often cannot give.
  offerUndo({ id, said }) {
    const onclick = () => this.undo("done", "undone", id);
    byId("said").append(`. The latest decision was made elsewhere: ${said} `, h("button", { type: "button", id: "undo-latest", onclick }, "Undo that"));
  },
};

const whereOf = (card) => (card?.source ? whereText(card) : card ? nameOf(card) : "");

// The wishes that could not be saved. Each stays until it is saved, discarded, or overtaken by a wish of the same kind.
// Each tab has its own, but a restarted server has a new URL, which may be opened in a new tab. So they are in localStorage.
const unsaved = {
  entries: [],
  storageKey: null,

  read: (key) => JSON.parse(localStorage.getItem(key) ?? "[]"),

  // Loads this tab's wishes, and takes over those that any tab has left for an earlier run of the server on this dataset.
  load({ dataset, run }) {
    const [ofDataset, ofRun] = [`faceloom unsaved ${dataset} `, `faceloom unsaved ${dataset} ${run} `];
    if (!pile.read("tab").length) pile.push("tab", randomId());
    this.storageKey = ofRun + pile.read("tab");
    const left = Object.keys(localStorage).filter((key) => key.startsWith(ofDataset) && !key.startsWith(ofRun));
    this.set([...this.read(this.storageKey), ...left.flatMap(this.read).map((entry) => ({ ...entry, reason: "from before the server was restarted" }))]);
    for (const key of left) localStorage.removeItem(key);
    window.addEventListener("storage", ({ key }) => { if (key === this.storageKey) this.show(this.read(key)); });
  },

  keyOf: ({ action, of, target, lane, other, listing, positions, find }) => String([action === "keep" ? "drop" : action, of, target, lane, other, listing, positions, find]),
  find(wish) { return this.entries.find((entry) => entry.wish.id === wish.id) ?? this.entries.find((entry) => this.keyOf(entry.wish) === this.keyOf(wish)); },
  has(card) { return this.entries.some(({ wish }) => wish.target && [card.id, card.cut?.id].includes(wish.target) && (wish.of !== "stretch" || wish.edition === server.summary.edition)); },

  // The wish to send when the reviewer chooses to save again. After a conflict, they have seen the other text, so it is replaced.
  insisting(wish) { return { ...wish, was: this.find(wish)?.now ?? wish.was }; },

  add(wish, subject, error) {
    const isUnanswered = error.isRefusal === undefined || this.entries.some((entry) => entry.wish.id === wish.id && entry.isUnanswered);
    this.discard(wish);
    this.set([...this.entries, { wish, subject, reason: error.message, now: error.now, isUnanswered }]);
    pile.push("done", wish.id); // so that an undo takes this back, and not the decision before it
  },

  discard(wish) {
    const entry = this.find(wish);
    if (!entry) return;
    pile.remove("done", entry.wish.id);
    this.set(this.entries.filter((other) => other !== entry));
  },

  set(entries) {
    if (entries.length) localStorage.setItem(this.storageKey, JSON.stringify(entries));
    else localStorage.removeItem(this.storageKey);
    this.show(entries);
  },

  show(entries) {
    this.entries = entries;
    this.draw();
    for (const editor of Editor.all) editor.show();
    grid.layOut();
  },

  describe({ wish: { action, of, text, listing }, subject }) {
    const kind = listing || !of ? "" : { clip: "the sample in ", stretch: "the footage in ", person: "the person " }[of] ?? `the ${of} in `;
    return `${action} ${kind}${subject}${text ? `: “${text}”` : ""}`;
  },

  draw() {
    const button = (name, label, onclick) => h("button", { type: "button", class: name, onclick: onSingleClick(onclick) }, label);
    byId("unsaved").hidden = !this.entries.length;
    byId("unsaved").replaceChildren(...this.entries.map((entry) => h("li", {},
      h("p", { dir: "auto" }, h("b", { class: "wrong" }, "Not saved: "), this.describe(entry), h("span", { class: "soft" }, ` (${entry.reason})`)),
      button("retry", "Save again", () => saving.decide(this.insisting(entry.wish), entry.subject)),
      button("discard", "Discard", () => saving.discard(entry.wish)))));
  },
};

// Asks before a decision that has more effects than it seems to. Enter and Esc cancel.
const question = {
  dialog: byId("question"),

  ask(text, label) {
    this.dialog.querySelector("p").textContent = `${sentence(text)}.`;
    byId("agree").textContent = label;
    this.dialog.returnValue = "";
    this.dialog.showModal();
    return new Promise((resolve) => this.dialog.addEventListener("close", () => resolve(this.dialog.returnValue === "yes"), { once: true }));
  },
};
