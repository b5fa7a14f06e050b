// Joins the parts: the header, the keyboard, and following what changes elsewhere.

const POLL_MS = 2000;
const COMMON_KEYS = [
  ["← → ↑ ↓", "move the selection; also Home, End, Page Up and Page Down"], ["Space", "play or pause"], ["R", "play from the start"], ["A", "audio on or off"],
  ["U, Ctrl+Z", "undo what you did in this tab; with Shift, redo"], ["1 2 3 4", "switch to samples, people, rejected footage or stills"], ["/", "go to the filters; Enter or Esc returns to the grid"],
  [", .", "step back or forward in the video"], ["V", "overlay the landmarks, control drawing or flow mask"], ["W", "update the export"],
];

function countsText({ new: unseen = 0, kept = 0, dropped = 0, "left out": leftOut = 0 }, differences = {}) {
  const used = `for training${unseen ? ` (${whole.format(unseen)} not reviewed)` : ""}`;
  const others = Object.entries({ excluded: leftOut, ...differences }).filter(([, count]) => count);
  return [[used, kept + unseen], ["dropped", dropped], ...others].map(([what, count]) => `${whole.format(count)} ${what}`).join(" · ");
}

function showCounts() {
  const { stills, counts, differences } = server.summary;
  const text = stills && grid.view === stillsView ? `Stills: ${countsText(stills)}` : `${stills ? "Samples: " : ""}${countsText(counts, differences)}`;
  byId("counts").textContent = text;
}

function showSummary(summary, before) {
  showCounts();
  byId("view-stills").hidden = !summary.stills;
  showNotice(summary.notice);
  const [button, behind] = [byId("update"), summary.export?.behind];
  button.hidden = !summary.export;
  button.disabled = summary.updating;
  button.classList.toggle("behind", behind > 0 || summary.export?.complete === false);
  const label = summary.updating ? "Updating…" : `Update export${behind ? ` (${whole.format(behind)})` : ""}`;
  button.replaceChildren(label, " ", h("kbd", {}, "W"));
  if (before && summary.edition !== before.edition) listAgain();
  else if (before && summary.revision !== before.revision) grid.outdate();
}

// After a cut, samples have other ids, which the server knows. If the selected card is gone, its position is kept.
async function listAgain() {
  const [id, position] = [grid.current?.id, grid.selected];
  await filters.list(id);
  if (!grid.listing.isFound) grid.select(position);
  filters.suggest();
}

function showNotice(text) {
  byId("notice").hidden = !text;
  if (text && byId("notice").textContent !== sentence(text)) byId("notice").textContent = sentence(text);
}

let shown = {};
function showSelection(card) {
  const { view, selected, listing: { total } } = grid;
  if (card === shown.card && view === shown.view && selected === shown.selected && total === shown.total) return;
  if (view !== shown.view) byId("panel").replaceChildren(...view.parts());
  showCounts();
  shown = { card, view, selected, total };
  byId("position").textContent = total ? `${whole.format(selected + 1)} of ${whole.format(total)}` : "";
  byId("panel").hidden = !card;
  signals.play(card);
  if (card) view.panel(card);
  clearTimeout(showSelection.timer);
  showSelection.timer = setTimeout(() => filters.toAddress(), 100); // browsers limit how often it may change
}

async function updateExport() {
  if (!server.summary.export || server.summary.updating) return;
  byId("said").setAttribute("aria-busy", true);
  await server.queue;
  server.learn({ ...server.summary, updating: true });
  say("updating the export…");
  const answer = await ask("export", {}).catch(complain);
  await poll();
  byId("said").setAttribute("aria-busy", false);
  if (answer) say(answer.said);
}

async function poll() {
  try {
    server.learn(await ask("summary"));
    if (grid.listing?.error && !grid.listing.error.isRefusal) await listAgain();
  } catch (error) {
    showNotice(error.message);
  }
}

function showKeys() {
  const keys = [...(grid.view?.keys ?? []), ...COMMON_KEYS];
  byId("keys").querySelector("dl").replaceWith(facts(keys));
  byId("keys").showModal();
}

function toFilters(field = "label:not([hidden]) :is(input, select)") {
  byId("filtering").open = true;
  filters.form.querySelector(field).focus();
}

// On a keyboard without Latin letters, a letter's key is known by its place.
function keyOf(event) {
  const isOtherScript = event.key.length === 1 && event.key > "\u024f" && event.code.startsWith("Key");
  return (isOtherScript ? event.code.slice(3) : event.key).toLowerCase();
}

function commandFor(event) {
  const key = keyOf(event);
  const undo = () => (event.shiftKey ? saving.undo("undone", "done") : saving.undo());
  if (event.ctrlKey || event.metaKey) return !event.repeat && { z: undo, a: many.possible && (() => many.all()) }[key];
  if (event.altKey) return null;
  const step = { arrowleft: -1, arrowright: 1, arrowup: -grid.columns, arrowdown: grid.columns, pageup: -grid.perScreen, pagedown: grid.perScreen, home: -Infinity, end: Infinity }[key];
  if (step) return () => { grid.box.focus(); many.moveTo(grid.selected + step, event); };
  if (key === "," || key === ".") return () => player.step(key === "," ? -1 : 1);
  if (event.repeat) return null; // a key that is held down must not decide about clips that nobody has seen
  if (key === " ") return event.target.matches("button, summary") ? null : () => player.toggle();
  const card = grid.current;
  const among = (actions) => actions.find((action) => action.key === key)?.run;
  const own = many.ticked.size ? among(many.actions()) : card && (among(grid.view.actions(card)) ?? grid.view.shortcuts[key]);
  return own ? () => grid.checkCurrent() && own() : {
    u: undo,
    w: updateExport,
    v: () => signals.next().catch(complain),
    r: () => { player.video.currentTime = 0; player.play(); },
    a: () => { player.video.muted = !player.video.muted; },
    1: () => filters.switchTo("clips"),
    2: () => filters.switchTo("people"),
    3: () => filters.switchTo("rejected"),
    4: () => server.summary.stills && filters.switchTo("stills"),
    t: () => many.toggle(grid.selected),
    h: () => replacing.open(),
    "/": toFilters,
    f: () => toFilters("[name=search]"),
    "?": showKeys,
    escape: () => grid.box.focus(),
  }[key];
}

document.addEventListener("keydown", (event) => {
  if (cutter.dialog.open) return cutter.onKey(event);
  if (document.querySelector("dialog[open]") || event.isComposing || !server.summary) return;
  const isTyping = event.target.matches("input, select, textarea");
  const leaves = filters.form.contains(event.target) && ["Enter", "Escape"].includes(event.key);
  const command = isTyping ? leaves && (() => grid.box.focus()) : commandFor(event);
  if (!command) return;
  event.preventDefault();
  command();
});

window.addEventListener("beforeunload", (event) => {
  if (server.waiting || cutter.unsaved || unsaved.entries.length || Editor.all.some((editor) => editor.isChanged)) event.preventDefault();
});

async function start() {
  const { name, ...identity } = JSON.parse(byId("contents").textContent);
  byId("name").textContent = name;
  document.title = `${name}: review`;
  byId("filtering").open = !matchMedia("(max-width: 760px)").matches;
  matchMedia("(max-width: 760px)").addEventListener("change", ({ matches }) => { byId("filtering").open = !matches; });
  const clicks = { overlay: () => signals.next().catch(complain), undo: () => saving.undo(), update: updateExport, "show-keys": showKeys, "select-all": () => many.all(), replace: () => replacing.open() };
  for (const view of Object.keys(VIEWS)) clicks[`view-${view}`] = () => filters.switchTo(view);
  for (const [id, run] of Object.entries(clicks)) byId(id).addEventListener("click", () => { grid.box.focus(); run(); });
  filters.form.elements.person.addEventListener("focus", () => filters.suggest());
  unsaved.load(identity);
  server.onSummary = showSummary;
  grid.onSelection = showSelection;
  server.learn(await ask("summary"));
  await filters.fromAddress();
  grid.box.focus();
  if (!byId("said").textContent) say(`Press ${grid.view === stillsView ? "" : "Space to play, "}K to keep, D to drop, E to edit the caption, or ? to list all keys.`);
  document.documentElement.dataset.ready = "";
  filters.suggest();
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    if (!document.hidden) await poll();
  }
}

start().catch((error) => showNotice(error.message));
