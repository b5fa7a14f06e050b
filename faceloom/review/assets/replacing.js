// Find and replace in captions. Nothing can be replaced before its count is shown.

const replacing = {
  dialog: byId("replacing"),
  form: byId("replacing").querySelector("form"),
  wish: null,

  open() {
    if (!many.possible || !grid.checkCurrent()) return;
    this.scope = many.scope;
    byId("replace-where").textContent = `Replace in the captions of the ${many.ticked.size ? "selected" : "shown"} ${grid.view.noun}s`;
    this.dialog.showModal();
    this.form.elements.find.select();
    this.count();
  },

  async count() {
    const { find, text, match_case, whole_words } = this.form.elements;
    const wish = { ...this.scope, action: "caption", find: find.value, text: text.value, match_case: match_case.checked, whole_words: whole_words.checked };
    this.wish = wish;
    byId("replace-all").disabled = true;
    this.form.setAttribute("aria-busy", true);
    await Promise.all([server.queue, new Promise((resolve) => setTimeout(resolve, 200))]);
    if (wish !== this.wish) return;
    const found = await ask("batch/preview", { ...wish, id: randomId() }).catch((error) => error);
    if (wish !== this.wish) return;
    wish.expected = found.captions;
    byId("replaced").replaceChildren(...(found instanceof Error ? [line(sentence(found.message), "wrong")] : [
      line(`${whole.format(found.captions)} of ${whole.format(found.among)} ${noun(found.among, "caption")} will change.`),
      ...found.examples.map(([before, after]) => facts([["Before", before], ["After", after]])),
    ]));
    byId("replace-all").disabled = !found.captions;
    this.form.setAttribute("aria-busy", false);
  },
};

replacing.form.addEventListener("input", () => replacing.count());
replacing.form.addEventListener("submit", () => saving.decide(replacing.wish, `by replacing “${replacing.wish.find}”`));
byId("replace-none").addEventListener("click", () => replacing.dialog.close());
