// The editor in which a reviewer cuts a clip from its source. Nothing is decided until it is saved.

const ZOOM = 1.04;
const INTO_S = 0.002; // a seek to the very start of a frame may show the frame before
const CUT_BADGES = { made: "your cut", waiting: "your cut: pending", undone: "cut undone: pending", refused: "cut refused" };

const cutBadge = ({ cut, displaced_by: span }) => (span ? badge("a cut will remove it", "own refused") : cut && badge(CUT_BADGES[cut.state], `own ${cut.state}`));

function cutFact({ cut, displaced_by: span }) {
  const when = server.summary.export ? "when you update the export" : "by the next build";
  if (span) return ["Removal", `The cut from ${span} overlaps this sample, which will be removed with its caption ${when}.`];
  const words = cut && { made: "applied, regardless of the filters", waiting: `${cut.note}; will be applied ${when}${cut.restores ? ", which also restores the sample" : ""}`, undone: `will be undone ${when}`, refused: `refused: ${cut.note}` };
  return ["Your cut", words?.[cut.state]];
}

function cutActions(of, card, label) {
  const edit = { key: "c", name: "cut", label, run: () => cutter.open(of, card) };
  const back = { key: "b", name: "uncut", label: "Undo cut", run: () => saving.decide({ action: "undo", target: card.cut.id }, `the cut in ${whereOf(card)}`) };
  return card.cut && card.cut.state !== "undone" ? [edit, back] : [edit];
}

const cutter = {
  dialog: byId("cutter"),
  video: byId("footage"),
  subject: null, // what was opened; an answer for an earlier one is ignored
  scene: null,
  cut: null,
  done: [],
  undone: [],

  open(of, card) {
    Object.assign(this, { subject: { of, target: card.id, edition: server.summary.edition }, cut: null, done: [], undone: [] });
    byId("cut-source").textContent = card.source;
    this.video.muted = player.video.muted;
    player.video.pause();
    this.dialog.showModal();
    this.dialog.focus();
    this.load();
  },

  // Shows the time around the second `at`, or around the subject.
  async load(at) {
    const subject = this.subject;
    this.unload();
    this.enter("waiting", "Preparing…");
    const path = `cut/${subject.of}/${encodeURIComponent(subject.target)}`;
    const query = new URLSearchParams({ edition: subject.edition, ...(at !== undefined && { at }) });
    const scene = await ask(`${path}/scene?${query}`).catch((error) => error);
    if (subject !== this.subject) return;
    if (scene instanceof Error) return this.enter("refused", `No sample can be cut: ${scene.message}`);
    this.video.onloadeddata = () => this.show(scene, at);
    this.video.onerror = async () => {
      const why = await whyUnplayable(this.video.src);
      if (subject === this.subject) this.enter("refused", why);
    };
    this.video.src = `${path}/video?${query}`;
  },

  unload() {
    this.scene = null;
    for (const video of [this.video, cutSpan.film]) {
      video.removeAttribute("src");
      video.load();
    }
  },

  enter(phase, message = "") {
    this.dialog.className = phase;
    this.dialog.setAttribute("aria-busy", ["waiting", "saving"].includes(phase));
    byId("cut-save").disabled = phase !== "ready";
    byId("cut-message").textContent = message;
  },

  show(scene, at) {
    this.scene = scene;
    const { start, frames, crop } = this.cut ?? scene.cut;
    const isAsExported = at === undefined && start === scene.clip?.start;
    const span = isAsExported ? { start, frames } : cutSpan.placed(at === undefined ? start : at - cutSpan.seconds(frames) / 2, frames);
    this.cut = { ...span, crop, size: cutCrop.sizeFor(...(crop?.slice(2) ?? scene.source_wh)) };
    if (at === undefined) this.opened = JSON.stringify(this.cut);
    Object.assign(this, { done: [], undone: [] });
    this.enter("ready");
    cutCrop.show(scene);
    cutSpan.show(scene);
    cutSpan.drawFilm(this.video);
    this.draw();
    this.stopAt(this.cut.start);
    if (!player.paused) this.toggle();
  },

  // All changes of one drag have the same `before`, and are undone together.
  change(changed, before = this.cut) {
    const cut = { ...this.cut, ...changed };
    if (JSON.stringify(cut) === JSON.stringify(this.cut)) return;
    if (this.done.at(-1) !== before) this.done.push(before);
    this.undone = [];
    this.become(cut);
  },

  undo(from, to) {
    if (!from.length) return;
    to.push(this.cut);
    this.become(from.pop());
  },

  // The picture goes to the end that has moved.
  become(cut) {
    if (Math.abs(cut.start - this.cut.start) > this.scene.frame_s / 2) this.stopAt(cut.start);
    else if (cut.frames !== this.cut.frames) this.stopAt(cut.start + cutSpan.seconds(cut.frames - 1));
    this.cut = cut;
    this.draw();
  },

  get unsaved() { return this.dialog.open && this.cut !== null && JSON.stringify(this.cut) !== this.opened; },
  get time() { return this.scene.shown_s[0] + this.video.currentTime; },
  get isWithin() { return this.time >= this.cut.start && this.time < cutSpan.end(this.cut) && !this.video.ended; },

  seek(time) {
    this.video.currentTime = clamp(time - this.scene.shown_s[0], 0, this.video.duration - 2 * INTO_S) + INTO_S;
  },

  stopAt(time) {
    this.video.pause();
    this.seek(time);
  },

  toggle() {
    if (!this.video.paused) return this.video.pause();
    if (!this.isWithin) this.seek(this.cut.start);
    this.video.play().catch(() => {});
  },

  draw() {
    cutSpan.draw(this.cut);
    cutCrop.draw(this.cut);
    this.drawInstant();
  },

  drawInstant() {
    if (!this.scene) return;
    if (!this.video.paused && !this.video.seeking && this.time >= cutSpan.end(this.cut)) this.seek(this.cut.start);
    cutSpan.lay(byId("playhead"), this.time);
    cutCrop.drawResult(this.cut, this.video);
    byId("cut-play").setAttribute("aria-pressed", !this.video.paused);
  },

  async save() {
    const { subject, cut: { start, crop }, scene: { source_wh: frame } } = this;
    if (subject.of === "clip" && !this.unsaved) return this.dialog.close();
    const corners = crop && [crop[0], crop[1], crop[0] + crop[2], crop[1] + crop[3]].map((value, at) => Number(clamp(value / frame[at % 2], 0, 1).toFixed(5)));
    this.enter("saving");
    const result = await saving.decide({ action: "cut", ...subject, cut: { t0_s: start, t1_s: cutSpan.end(this.cut), crop: corners } }, null);
    if (subject !== this.subject) return;
    if (result instanceof Error) this.enter("ready", `Not saved: ${result.message}`);
    else if (result) this.dialog.close();
    else this.enter("ready");
  },

  commandFor(key, isLarge) {
    const { cut, scene } = this;
    const [pixels, seconds] = isLarge ? [40, 1] : [4, scene.step_s];
    const change = {
      j: () => cutSpan.moved(cut, -seconds),
      l: () => cutSpan.moved(cut, seconds),
      i: () => cutSpan.placed(this.time, cut.frames),
      o: () => cutSpan.until(cut, this.time),
      "[": () => cutSpan.longer(cut, -1),
      "]": () => cutSpan.longer(cut, 1),
      arrowleft: () => cutCrop.moved(cut, -pixels, 0),
      arrowright: () => cutCrop.moved(cut, pixels, 0),
      arrowup: () => cutCrop.moved(cut, 0, -pixels),
      arrowdown: () => cutCrop.moved(cut, 0, pixels),
      "-": () => cutCrop.scaled(cut, 1 / ZOOM),
      "+": () => cutCrop.scaled(cut, ZOOM),
      s: () => cutCrop.scaled(cut, 1, scene.sizes[(scene.sizes.indexOf(cut.size) + 1) % scene.sizes.length]),
      f: () => ({ crop: null }),
    }[key === "=" ? "+" : key];
    return change ? () => this.change(change()) : {
      " ": () => this.toggle(),
      ",": () => this.stopAt(this.time - INTO_S - scene.frame_s),
      ".": () => this.stopAt(this.time - INTO_S + scene.frame_s),
      a: () => { this.video.muted = !this.video.muted; },
      u: () => (isLarge ? this.undo(this.undone, this.done) : this.undo(this.done, this.undone)),
      pageup: () => byId("cut-earlier").hidden || this.load(scene.shown_s[0]),
      pagedown: () => byId("cut-later").hidden || this.load(scene.shown_s[1]),
      enter: () => this.save(),
    }[key];
  },

  onKey(event) {
    const isShortcut = (event.ctrlKey && !event.altKey) || event.metaKey; // AltGr, which types brackets, counts as Ctrl+Alt
    const key = isShortcut ? { z: "u" }[keyOf(event)] : keyOf(event);
    const presses = event.target.matches("button") && [" ", "enter"].includes(key);
    const command = this.dialog.className === "ready" && !presses && this.commandFor(key, event.shiftKey);
    if (!command) return;
    event.preventDefault();
    command();
  },
};

follow(cutter.video, () => cutter.drawInstant());
cutter.video.addEventListener("ended", () => cutter.toggle());
cutter.dialog.addEventListener("click", ({ target, detail }) => {
  const key = target.closest("[data-key]")?.dataset.key;
  if (detail) cutter.dialog.focus(); // after a click, Enter should save, and not press the button again
  if (key === "escape") cutter.dialog.close();
  else if (key && cutter.dialog.className === "ready") cutter.commandFor(key, false)();
});
cutter.dialog.addEventListener("close", () => {
  if (cutter.dialog.open) return; // the event comes late, and the next one is being cut
  cutter.subject = null;
  cutter.unload();
  cutter.enter("closed");
  grid.box.focus();
});
