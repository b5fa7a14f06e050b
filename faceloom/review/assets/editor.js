// A field that saves when it is left. What could not be saved stays in it, also while other cards are shown.
class Editor {
  constructor(field, label, wishOf) {
    Object.assign(this, { field, wishOf, drafts: new Map(), target: null, saved: "", began: null });
    this.warning = h("span", { class: "wrong", hidden: true }, " (not saved)");
    this.element = h("label", { class: "editor" }, label, this.warning, field);
    field.addEventListener("focus", () => { this.began ??= { target: this.target, was: this.saved, shown: field.value }; });
    field.addEventListener("blur", () => this.save());
    field.addEventListener("keydown", (event) => {
      if (event.isComposing || event.keyCode === 229) return; // Enter and Escape belong to the input method
      if (event.key === "Escape") {
        this.drafts.delete(this.began.target);
        this.began = null;
      } else if (event.key !== "Enter" || event.shiftKey) return;
      event.preventDefault();
      event.stopPropagation();
      grid.box.focus();
    });
    Editor.all.push(this);
  }

  static all = [];

  get unsaved() { return this.drafts.size > 0 || (this.began !== null && this.field.value !== this.began.shown); }

  show(target = this.target, saved = this.saved) {
    Object.assign(this, { target, saved });
    if (this.began) return;
    this.field.value = this.drafts.get(target)?.text ?? saved;
    this.warning.hidden = !this.drafts.get(target)?.failed;
  }

  edit() {
    this.field.focus();
    this.field.setSelectionRange(this.field.value.length, this.field.value.length);
  }

  async save() {
    if (document.activeElement === this.field) return; // only the window has lost the focus
    const { began, field: { value: text } } = this;
    this.began = null;
    const before = began && this.drafts.get(began.target);
    if (!began || (text === began.shown && !before?.failed)) return this.show();
    const draft = { text, was: before?.failed ? before.was : (before?.text.trim() ?? began.was) };
    this.drafts.set(began.target, draft);
    this.show();
    const error = await server.decide(this.wishOf(began.target, draft));
    if (error) Object.assign(draft, { failed: true, was: error.now ?? draft.was });
    else if (this.drafts.get(began.target) === draft) {
      this.drafts.delete(began.target);
      if (this.target === began.target && text.trim() && grid.current?.id === began.target) this.saved = text.trim();
    }
    this.show();
  }
}
