// The page of a spot check. Of the review's page, it keeps only the player, the panel and the footer.

// The player gives the focus back to a grid, and waits for a cutter.
const grid = { box: byId("pane") }, cutter = { dialog: { open: false } };

const QUESTIONS = {
  footage: ["Is this footage usable for training?", "It is usable if a fixed crop could show one person, sharp and moving, from start to end, without a cut, a covered face, text or other people. Ignore anything that could be cropped out."],
  crop: ["Faceloom kept this. Is the sample usable as it is cropped?", "This is what the model will be trained on."],
};

const check = {
  state: null,
  keys: {},

  show(state) {
    const { at, total, form, result, unfit, said } = this.state = state;
    const [title, ...more] = QUESTIONS[form] ?? [...result, "Ranges are 95 % confidence intervals. Press Ctrl-C in the terminal to add this result to the dataset card and the audit page."];
    const marks = [["k", "fit", "Usable", "keep"], ["d", "unfit", "Unusable", "drop"], ["s", "skip", "Skip"]];
    const drop = unfit ? [["x", "drop", `Drop ${unfit} unusable ${noun(unfit, "sample")}`, "drop"]] : [];
    const actions = [...(result ? drop : marks), ["u", "undo", "Undo the last mark"]];
    this.keys = Object.fromEntries(actions.map(([key, action]) => [key, () => this.send(action)]));
    byId("panel").replaceChildren(h("h2", {}, title), ...more.map((text) => h("p", { class: "soft" }, text)),
      h("div", { class: "actions" }, actions.map(([key, , text, kind]) => h("button", { type: "button", class: kind, onclick: onSingleClick(this.keys[key]) }, text, " ", h("kbd", {}, key.toUpperCase())))));
    byId("position").textContent = result ? "" : `${whole.format(at + 1)} of ${whole.format(total)}`;
    player.show(result ? "" : `${form}/${at}`, "", at + 1 < total && `footage/${at + 1}`);
    say(said);
  },

  send(action) {
    if (server.waiting) return;
    if (["fit", "unfit"].includes(action) && player.video.readyState < HTMLMediaElement.HAVE_METADATA) {
      return say("wait for the video, or skip it if it cannot be shown", true);
    }
    server.inTurn(async () => this.show(await ask("check", { action, turn: this.state.turn })));
  },
};

const PLAYER_KEYS = {
  " ": () => player.toggle(),
  ",": () => player.step(-1),
  ".": () => player.step(1),
  a: () => byId("mute").click(),
};
document.addEventListener("keydown", (event) => {
  const key = event.key.toLowerCase(), run = PLAYER_KEYS[key] ?? (!event.repeat && check.keys[key]);
  if (!run || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  run();
});

document.body.replaceChildren(
  h("header", {}, h("h1", {}, JSON.parse(byId("contents").textContent).name), h("p", { id: "counts" }, "Spot check: kept and rejected footage in random order")),
  h("main", {}, grid.box), document.querySelector("footer"));
byId("overlay").remove(); // only kept clips have one, so it would give the verdict away
grid.box.tabIndex = -1;
Object.assign(grid.box.style, { width: "100%", height: "100%", outline: "none" });
byId("screen").style.height = "calc(100% - 190px)";
ask("check").then((state) => check.show(state), complain).then(() => { document.documentElement.dataset.ready = "true"; });
