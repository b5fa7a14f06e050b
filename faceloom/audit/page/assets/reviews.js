// What a person says of the shown clips. It is kept in the browser, and saved as a table for `calibrate --labels` and `review --marks`.

const VERDICTS = { right: ["✓", "right", "r"], wrong: ["✗", "wrong", "w"] };
const REVIEW_COLUMNS = ["clip_id", "source", "start", "end", "outcome", "reason", "verdict", "note"];

class Reviews {
  constructor(contents) {
    this.examples = contents.examples;
    this.rules = contents.rules;
    this.place = `faceloom reviews ${contents.name} ${contents.fingerprint}`;
    this.said = this.#read();
    this.cards = [];
    this.count = h("span", { role: "status" });
    const file = `${contents.name.replace(/^-|[^\p{L}\p{N}._-]/gu, "_")}-reviews.csv`; // needs no quotes in a shell
    this.save = h("a", { class: "button", download: file }, "Save reviews");
    this.clear = h("button", { type: "button", onclick: () => this.#clear() }, "Clear");
    this.element = h("div", { class: "reviews" },
      h("p", {}, "Mark each example as right or wrong, depending on whether it was correctly kept or rejected. If a kept sample should have been rejected, start the note with the name of the filter that should have caught it, such as ", h("code", {}, "yaw: in profile"), ". Your marks stay in this browser until you clear them."),
      h("p", { class: "keys" }, "Keys for the selected example: ", h("kbd", {}, "R"), " right, ", h("kbd", {}, "W"), " wrong, ", h("kbd", {}, "N"), " note, ", h("kbd", {}, "←"), " ", h("kbd", {}, "→"), " previous and next."),
      h("p", { class: "saving" }, this.count, this.save, this.clear,
        h("span", { class: "next" }, "Then: ", h("code", {}, `faceloom calibrate ${contents.command} --labels ${file}`)),
        contents.review ? h("span", { class: "next" }, "To drop the bad samples: ", h("code", {}, `${contents.review} --marks ${file}`)) : null));
    this.#tell();
  }

  // The buttons and the note of example `i`, whose card is `figure`.
  controls(i, figure) {
    const { clip } = this.examples[i];
    const buttons = Object.entries(VERDICTS).map(([verdict, [sign, word, key]]) => h("button", {
      type: "button", class: verdict, "aria-keyshortcuts": key, onclick: () => this.#mark(i, verdict),
    }, `${sign} ${word}`));
    const note = h("input", { type: "text", placeholder: "note", "aria-label": `Note on ${this.examples[i].source}`, maxlength: 500, value: this.said[clip]?.note ?? "", oninput: () => this.#say(i, { note: note.value }) });
    const card = { i, figure, buttons, note };
    this.cards[i] = card;
    figure.setAttribute("tabindex", "0");
    figure.setAttribute("aria-label", `${this.examples[i].source}, ${this.#outcome(i).filter(Boolean).join(": ")}`);
    figure.addEventListener("keydown", (event) => this.#key(event, card));
    this.#show(card);
    return h("div", { class: "review" }, buttons, note);
  }

  #outcome(i) {
    const { rule } = this.examples[i];
    return rule < 0 ? ["kept", ""] : ["rejected", this.rules[rule].name];
  }

  #key(event, card) {
    if (event.ctrlKey || event.altKey || event.metaKey) return;
    if (event.target === card.note) {
      if (event.key === "Escape" || event.key === "Enter") card.figure.focus();
      return;
    }
    const verdict = Object.keys(VERDICTS).find((each) => VERDICTS[each][2] === event.key.toLowerCase());
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (verdict) this.#mark(card.i, verdict);
    else if (event.key.toLowerCase() === "n") card.note.focus();
    else if (step) this.cards[card.i + step]?.figure.focus();
    else return;
    event.preventDefault();
  }

  // A second click on the same verdict takes it back.
  #mark(i, verdict) {
    const before = this.said[this.examples[i].clip]?.verdict;
    this.#say(i, { verdict: before === verdict ? "" : verdict });
  }

  #say(i, words) {
    const { clip } = this.examples[i];
    const said = { verdict: "", note: "", ...this.said[clip], ...words };
    if (said.verdict || said.note) this.said[clip] = said;
    else delete this.said[clip];
    this.#keep();
    this.cards.filter((card) => this.examples[card.i].clip === clip).forEach((card) => this.#show(card));
    this.#tell();
  }

  #show({ i, figure, buttons, note }) {
    const said = this.said[this.examples[i].clip];
    Object.keys(VERDICTS).forEach((verdict, k) => {
      buttons[k].setAttribute("aria-pressed", String(said?.verdict === verdict));
      figure.classList.toggle(verdict, said?.verdict === verdict);
    });
    if (document.activeElement !== note) note.value = said?.note ?? "";
  }

  #tell() {
    const clips = new Set(this.examples.map(({ clip }) => clip));
    const marked = [...clips].filter((clip) => this.said[clip]?.verdict).length;
    this.count.textContent = `${marked} of ${clips.size} ${noun(clips.size, "example")} reviewed`;
    this.clear.disabled = !Object.keys(this.said).length;
    if (marked) this.save.href = `data:text/csv;charset=utf-8,${encodeURIComponent(this.#table())}`;
    else this.save.removeAttribute("href");
    this.save.setAttribute("aria-disabled", String(!marked));
  }

  // With a byte order mark, without which Excel does not take the text for UTF-8.
  #table() {
    const rows = new Map();
    this.examples.forEach(({ clip, key, start, end }, i) => {
      const said = this.said[clip];
      if (said?.verdict) rows.set(clip, [clip, asText(key), start, end ?? "", ...this.#outcome(i), said.verdict, asText(said.note)]);
    });
    return `\ufeff${[REVIEW_COLUMNS, ...rows.values()].map((row) => `${row.map(csvCell).join(",")}\r\n`).join("")}`;
  }

  #clear() {
    if (!confirm("Clear all marks and notes on this page?")) return;
    this.said = {};
    this.#keep();
    this.cards.forEach((card) => this.#show(card));
    this.#tell();
  }

  // Some browsers keep nothing for pages from disk; the marks then last as long as the page is open.
  #read() {
    try {
      return JSON.parse(localStorage.getItem(this.place)) ?? {};
    } catch {
      return {};
    }
  }

  #keep() {
    try {
      localStorage.setItem(this.place, JSON.stringify(this.said));
    } catch {
      // see above
    }
  }
}

// As faceloom/tables/cell_values.py does, so that no spreadsheet takes a text for a formula.
function asText(text) {
  return /^'*[=+\-@\t\r]/.test(text) ? `'${text}` : text;
}

function csvCell(value) {
  const text = String(value);
  return /[",\r\n]|^\s|\s$/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
