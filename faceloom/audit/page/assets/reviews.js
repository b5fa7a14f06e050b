// A reviewer's marks on the examples. They are kept in the browser, and saved as a table for `calibrate --labels` and `review --marks`.

const VERDICTS = { right: ["✓", "right", "r"], wrong: ["✗", "wrong", "w"] };
const REVIEW_COLUMNS = ["clip_id", "source", "start", "end", "outcome", "reason", "verdict", "note"];

// The verdicts and notes of one build, in the browser's storage, which all tabs and all pages from disk share.
// Each has its own entry and is always read from there, so that no tab writes back an outdated copy of another's.
class StoredMarks {
  constructor(build) {
    this.build = build;
    // Some browsers store nothing for pages from disk. These marks then last as long as the page is open.
    this.unstored = new Map();
  }

  #key(example, field) {
    return `faceloom mark ${this.build} ${example.mark} ${field}`;
  }

  get(example, field) {
    const key = this.#key(example, field);
    try {
      return this.unstored.get(key) ?? localStorage.getItem(key) ?? "";
    } catch {
      return "";
    }
  }

  set(example, field, text) {
    const key = this.#key(example, field);
    try {
      if (text) localStorage.setItem(key, text);
      else localStorage.removeItem(key);
      this.unstored.delete(key);
    } catch {
      this.unstored.set(key, text);
    }
  }
}

class Reviews {
  constructor(contents) {
    this.examples = contents.examples;
    this.rules = contents.rules;
    this.marks = new StoredMarks(contents.build);
    this.cards = [];
    this.count = h("span", { role: "status" });
    const file = `${contents.title.replace(/^-|[^\p{L}\p{N}._-]/gu, "_")}-${contents.build}-reviews.csv`; // needs no quotes in a shell
    // The click updates the table first, in case this tab has not yet heard of another one's last mark.
    this.save = h("a", { class: "button", download: file, onclick: () => this.#update() }, "Save reviews");
    this.clear = h("button", { type: "button", onclick: () => this.#clear() }, "Clear");
    this.element = h("div", { class: "reviews" },
      h("p", {}, "Mark each example as right or wrong, depending on whether it was correctly kept or rejected. If a kept sample should have been rejected, start the note with the name of the filter that should have caught it, such as ", h("code", {}, "yaw: in profile"), ". Your marks stay in this browser until you clear them."),
      h("p", { class: "keys" }, "Keys for the selected example: ", h("kbd", {}, "R"), " right, ", h("kbd", {}, "W"), " wrong, ", h("kbd", {}, "N"), " note, ", h("kbd", {}, "←"), " ", h("kbd", {}, "→"), " previous and next."),
      h("p", { class: "next" }, "After saving, run: ", h("code", {}, `faceloom calibrate ${contents.command} --labels ${file}`)),
      contents.review ? h("p", { class: "next" }, "To drop the bad samples: ", h("code", {}, `${contents.review} --marks ${file}`)) : null,
      h("p", { class: "saving" }, this.count, this.save, this.clear));
    window.addEventListener("storage", () => this.#update());
    this.#update();
  }

  // The buttons and the note of example `i`, whose card is `figure`.
  controls(i, figure) {
    const buttons = Object.entries(VERDICTS).map(([verdict, [sign, word, key]]) => h("button", {
      type: "button", class: verdict, "aria-keyshortcuts": key, onclick: () => this.#mark(i, verdict),
    }, `${sign} ${word}`));
    const note = h("input", { type: "text", placeholder: "note", "aria-label": `Note on ${this.examples[i].source}`, maxlength: 500, oninput: () => this.#set(i, "note", note.value) });
    const hint = h("p", { class: "hint" }, "Choose right or wrong too, or this note will not count.");
    const card = { i, figure, buttons, note, hint };
    this.cards[i] = card;
    figure.setAttribute("tabindex", "0");
    figure.setAttribute("aria-label", `${this.examples[i].source}, ${this.#outcome(i).filter(Boolean).join(": ")}`);
    figure.addEventListener("keydown", (event) => this.#key(event, card));
    this.#show(card);
    return h("div", { class: "review" }, buttons, note, hint);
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
    this.#set(i, "verdict", this.#read(i).verdict === verdict ? "" : verdict);
  }

  #read(i) {
    const example = this.examples[i];
    return { i, verdict: this.marks.get(example, "verdict"), note: this.marks.get(example, "note") };
  }

  #set(i, field, text) {
    this.marks.set(this.examples[i], field, text);
    this.#update();
  }

  #show({ i, figure, buttons, note, hint }) {
    const mark = this.#read(i);
    Object.keys(VERDICTS).forEach((verdict, k) => {
      buttons[k].setAttribute("aria-pressed", String(mark.verdict === verdict));
      figure.classList.toggle(verdict, mark.verdict === verdict);
    });
    if (note.value !== mark.note) note.value = mark.note;
    hint.hidden = Boolean(mark.verdict) || !mark.note;
  }

  // Shows the stored marks on the cards and in the status, and puts them into the table that can be saved.
  #update() {
    this.cards.forEach((card) => this.#show(card));
    const marks = this.examples.map((_, i) => this.#read(i)).filter(({ verdict, note }) => verdict || note);
    const undecided = marks.filter(({ verdict }) => !verdict).length;
    this.count.textContent = [
      `${marks.length - undecided} of ${howMany(this.examples.length, "example")} reviewed`,
      undecided && `${howMany(undecided, "note")} without a verdict`,
      marks.length && this.marks.unstored.size && "this browser cannot keep your marks, so save them before you close the page",
    ].filter(Boolean).join("; ");
    this.clear.disabled = !marks.length;
    if (marks.length) this.save.href = `data:text/csv;charset=utf-8,${encodeURIComponent(this.#table(marks))}`;
    else this.save.removeAttribute("href");
    this.save.setAttribute("aria-disabled", String(!marks.length));
  }

  // With a byte order mark, without which Excel does not take the text for UTF-8.
  #table(marks) {
    const rows = marks.map(({ i, verdict, note }) => {
      const [id, key, start, end] = this.examples[i].cells;
      // A table with a control character, such as a pasted tab, would be refused.
      return [id, asText(key), start, end ?? "", ...this.#outcome(i), verdict, asText(note.replace(/[\p{Cc}\p{Cs}]/gu, " "))];
    });
    return `\ufeff${[REVIEW_COLUMNS, ...rows].map((row) => `${row.map(csvCell).join(",")}\r\n`).join("")}`;
  }

  #clear() {
    if (!confirm("Clear all marks and notes on this page?")) return;
    for (const example of this.examples) for (const field of ["verdict", "note"]) this.marks.set(example, field, "");
    this.#update();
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
