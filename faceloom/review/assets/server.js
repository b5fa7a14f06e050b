// Talks to the server. The page shows a decision only when the server has saved it.

const byId = (id) => document.getElementById(id);
const randomId = () => [...crypto.getRandomValues(new Uint8Array(8))].map((byte) => byte.toString(16).padStart(2, "0")).join("");
const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const GONE = "the server is not responding; if faceloom review was restarted, open the new URL that it printed";

// GET, or POST with a body. Throws an error with the server's message, and with the other fields of its answer.
async function ask(path, body) {
  const options = body === undefined ? {} : { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(path, options).catch(() => null);
  if (!response || [502, 503].includes(response.status)) throw new Error(GONE);
  if (response.ok) return response.json();
  if (response.status === 504) throw new Error("the proxy timed out; the server may still finish the work");
  if (response.status === 403) {
    const isText = response.headers.get("Content-Type")?.startsWith("text/plain");
    throw new Error(isText ? await response.text() : "a proxy refused the request (403); you may have to log in there again");
  }
  const answer = await response.json().catch(() => ({ message: `the server returned an error (${response.status}); see its terminal for details` }));
  throw Object.assign(new Error(answer.message), answer, { isRefusal: response.status < 500 });
}

function say(text, isWrong = false) {
  byId("said").textContent = sentence(text);
  byId("said").classList.toggle("wrong", isWrong);
}

const complain = (error) => say(error.message, true);

// The first click on a button may show the next card, which the second click of a double click must not decide about.
const onSingleClick = (run) => (event) => { if (event.detail <= 1) run(event); };

const server = {
  summary: null,
  onSummary: () => {},
  waiting: 0,
  queue: Promise.resolve(),

  learn(summary) {
    const before = this.summary;
    if (before && summary.revision < before.revision) return; // overtaken by a later answer
    this.summary = summary;
    this.onSummary(summary, before);
  },

  address(kind, id, form) {
    return `${kind}/${encodeURIComponent(id)}/${form}?edition=${this.summary.edition}`;
  },

  // One at a time, so that they are saved in the order in which they were made.
  inTurn(work) {
    this.count(1);
    this.queue = this.queue.then(work).catch((error) => {
      say(`not saved: ${error.message}`, true);
      return error;
    }).finally(() => this.count(-1));
    return this.queue;
  },

  count(more) {
    this.waiting += more;
    byId("counts").setAttribute("aria-busy", this.waiting > 0);
  },
};

// A browser opens six connections to a server. Pictures get only some, so that no decision waits for them.
const AT_ONCE = 3;
const pictures = {
  held: 0,
  wanted: [],
  loading: 0,
  of(address, isUrgent = false) {
    const image = h("img", { alt: "", draggable: "false" });
    this.wanted[isUrgent ? "unshift" : "push"]([image, address]);
    setTimeout(() => this.next(), 60); // not for cards that only fly past
    return image;
  },
  // While the grid moves too fast for anybody to see them.
  hold() {
    clearTimeout(this.held);
    this.held = setTimeout(() => {
      this.held = 0;
      for (let started = 0; started < AT_ONCE; started++) this.next();
    }, 100);
  },
  next() {
    this.wanted = this.wanted.filter(([image]) => image.isConnected);
    if (this.held || this.loading >= AT_ONCE || !this.wanted.length) return;
    const seen = this.wanted.findIndex(([image]) => image.getBoundingClientRect().bottom > 0);
    const [[image, address]] = this.wanted.splice(Math.max(seen, 0), 1);
    this.loading++;
    image.onload = image.onerror = (event) => {
      if (event.type === "error") image.replaceWith(h("span", { class: "failed" }, "no image"));
      image.classList.add("loaded");
      this.loading--;
      this.next();
    };
    image.src = address;
  },
};
