// Chooses what lies over the playing clip. The choice stays while the selection moves on.

const SIGNALS = { landmarks: "Landmarks", control: "Drawing", flow: "Flow mask" };

const signals = {
  shown: null,

  over(address) {
    return this.shown && address?.startsWith?.("clip/") ? address.replace("/video", `/${this.shown}`) : address;
  },

  play(card) {
    const { view } = grid, next = grid.cardAt(grid.selected + 1);
    player.show(card && this.over(view.video(card)), card && view.picture(card), next && this.over(view.video(next)));
  },

  async next() {
    if (!player.address?.startsWith("clip/")) return say("Overlays are available only for samples.");
    const known = await ask("signals"), { currentTime, paused } = player.video;
    this.shown = known[known.indexOf(this.shown) + 1] ?? null;
    byId("overlay").textContent = SIGNALS[this.shown] ?? "Overlay";
    byId("overlay").setAttribute("aria-pressed", Boolean(this.shown));
    this.play(grid.current);
    const address = player.address;
    player.video.addEventListener("loadeddata", () => {
      if (address !== player.address || !currentTime) return;
      player.stopAt(currentTime);
      if (!paused) player.play();
    }, { once: true });
  },
};
