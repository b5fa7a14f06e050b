// A field that saves its changes when it is left. What could not be saved stays in it, also while other cards are shown.
// Only Enter sends that again, or replaces a text that somebody else has saved meanwhile.
class Editor {
  constructor(field, label, wishOf) {
    Object.assign(this, { field, wishOf, sending: new Map(), target: null, saved: "", began: null });
    this.warning = h("span", { class: "wrong", hidden: true }, " (not saved)");
    this.element = h("label", { class: "editor" }, label, this.warning, field);
    field.addEventListener("focus", () => { this.began ??= { target: this.target, subject: whereOf(grid.current), was: this.saved, shown: field.value }; });
    field.addEventListener("blur", () => this.save());
    field.addEventListener("keydown", (event) => {
      if (event.isComposing || event.keyCode === 229) return; // Enter and Escape belong to the input method
      if (event.key === "Escape") {
        const failed = this.failedWish(this.began.target);
        if (failed) saving.discard(failed);
        this.began = null;
      } else if (event.key === "Enter" && !event.shiftKey) this.began.insists = true;
      else return;
      event.preventDefault();
      event.stopPropagation();
      grid.box.focus();
    });
    Editor.all.push(this);
  }

  static all = [];

  get isChanged() { return this.began !== null && this.field.value !== this.began.shown; }

  failedWish(target) { return unsaved.find(this.wishOf(target, {}))?.wish; }

  show(target = this.target, saved = this.saved) {
    Object.assign(this, { target, saved });
    if (this.began) return;
    this.field.value = (this.sending.get(target) ?? this.failedWish(target))?.text ?? saved;
    this.warning.hidden = !this.failedWish(target);
  }

  edit() {
    this.field.focus();
    this.field.setSelectionRange(this.field.value.length, this.field.value.length);
  }

  async save() {
    if (document.activeElement === this.field) return; // only the window has lost the focus
    const { began, field: { value: text } } = this;
    this.began = null;
    const failed = began && this.failedWish(began.target);
    if (!began || (text === began.shown && !(failed && began.insists))) return this.show();
    const { was } = failed && began.insists ? unsaved.insisting(failed) : failed ?? began;
    const draft = { text, was: this.sending.get(began.target)?.text.trim() ?? was };
    this.sending.set(began.target, draft);
    this.show();
    const wish = this.wishOf(began.target, draft);
    if (failed?.text === text) wish.id = failed.id; // so that it counts once, even if only the answer was lost
    const isSaved = await saving.decide(wish, began.subject) === true;
    if (this.sending.get(began.target) === draft) {
      this.sending.delete(began.target);
      if (isSaved && this.target === began.target && text.trim() && grid.current?.id === began.target) this.saved = text.trim();
    }
    this.show();
  }
}
