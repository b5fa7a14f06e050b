// Plays the selected clip or stretch, with its sound and a scrub bar.

const STEP_S = 1 / 16; // a frame at the slowest rate of a trainer
const clamp = (value, low, high) => Math.max(low, Math.min(value, high));

function clock(seconds, digits) {
  const time = Number(seconds.toFixed(digits));
  const [hours, minutes, rest] = [Math.floor(time / 3600), Math.floor(time / 60) % 60, time % 60];
  return `${hours ? `${hours}:${String(minutes).padStart(2, "0")}` : minutes}:${rest < 10 ? "0" : ""}${rest.toFixed(digits)}`;
}

// `begin` gets the press, and returns what to do with each move until the release.
function onDrag(element, begin) {
  element.addEventListener("pointerdown", (down) => {
    if (down.button || !down.isPrimary) return;
    down.preventDefault();
    element.setPointerCapture(down.pointerId);
    element.onpointermove = begin(down);
    element.onlostpointercapture = () => { element.onpointermove = null; };
  });
}

// Calls `draw` whenever `video` shows something else. The event timeupdate comes only four times a second.
function follow(video, draw) {
  let asked = 0;
  const again = () => {
    cancelAnimationFrame(asked);
    draw();
    if (!video.paused) asked = requestAnimationFrame(again);
  };
  for (const name of ["play", "pause", "seeking", "seeked", "loadeddata", "emptied", "volumechange", "timeupdate"]) video.addEventListener(name, again);
}

async function whyUnplayable(address) {
  const response = await fetch(address).catch(() => null);
  const answer = response?.ok ? { message: "this browser cannot play H.264 with AAC" } : await response?.json().catch(() => null);
  return sentence(answer?.message ?? GONE);
}

const player = {
  video: byId("player"),
  address: null,
  paused: false, // by the reviewer; otherwise, each selection plays
  timer: 0,

  show(address, poster, next) {
    if (address === this.address) return;
    this.address = address;
    byId("screen").hidden = !address;
    byId("unplayable").hidden = true;
    clearTimeout(this.timer);
    this.video.removeAttribute("src");
    this.video.removeAttribute("poster");
    this.video.load();
    if (!address) return;
    // While a key is held down, the selection moves on before this time is over.
    this.timer = setTimeout(() => {
      Object.assign(this.video, { poster, src: address, onloadeddata: () => this.loaded(next) });
      byId("screen").classList.add("waiting");
      if (!this.paused && !cutter.dialog.open && navigator.userActivation?.hasBeenActive !== false) this.play();
    }, 70);
  },

  // Asks for the next one, which the server may have to cut first.
  loaded(address) {
    byId("screen").classList.remove("waiting");
    this.preparing?.abort();
    this.preparing = new AbortController();
    if (address) fetch(address, { method: "HEAD", signal: this.preparing.signal }).catch(() => {});
  },

  play() {
    this.video.play().catch(() => {}); // a browser may want a click first, or the selection has moved on
  },

  toggle() {
    this.paused = !this.video.paused && this.video.currentTime > 0; // whoever still waits for a video wants it to play
    if (this.paused) this.video.pause();
    else this.play();
  },

  // Only this video stops. The next selection plays.
  stopAt(seconds) {
    if (!this.video.duration) return;
    this.video.pause();
    this.video.currentTime = clamp(seconds, 0, this.video.duration - 0.001);
  },

  step(steps) { this.stopAt(this.video.currentTime + steps * STEP_S); },

  drawBar() {
    const { currentTime, duration, paused, muted } = this.video;
    byId("scrub").style.setProperty("--played", currentTime / duration || 0);
    byId("scrub").setAttribute("aria-valuenow", Math.round((100 * currentTime) / duration || 0));
    byId("played").textContent = `${currentTime.toFixed(1)} / ${(duration || 0).toFixed(1)} s`;
    byId("play").setAttribute("aria-pressed", !paused);
    byId("mute").setAttribute("aria-pressed", muted);
  },

  async explain() {
    const address = this.address;
    if (!this.video.getAttribute("src")) return;
    const why = await whyUnplayable(address);
    if (address !== this.address) return;
    byId("unplayable").textContent = why;
    byId("unplayable").hidden = false;
    byId("screen").classList.remove("waiting");
  },
};

player.video.addEventListener("error", () => player.explain());
player.video.addEventListener("focus", () => grid.box.focus()); // it would take the arrow keys
follow(player.video, () => player.drawBar());
for (const [id, run] of Object.entries({
  player: () => document.fullscreenElement || player.toggle(), // there, the browser's own controls do it
  play: () => player.toggle(),
  mute: () => { player.video.muted = !player.video.muted; },
  enlarge: () => player.video.requestFullscreen().catch(complain),
})) byId(id).addEventListener("click", () => { grid.box.focus(); run(); });
onDrag(byId("scrub"), (down) => {
  const { left, width } = byId("scrub").getBoundingClientRect();
  const seek = ({ clientX }) => player.stopAt(((clientX - left) / width) * player.video.duration);
  seek(down);
  return seek;
});
