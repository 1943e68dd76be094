// A YAML text field with line numbers and error marks, made of CodeMirror.

/** @typedef {typeof import("../bundle/codemirror.js")} Library */

/**
 * @typedef {object} CodeEditor
 * @property {(text: string) => void} setText
 * @property {(problems: Api.ErrorDetail[]) => void} mark replaces the marks
 * @property {() => void} destroy
 */

/** Only a page with an editor loads it. */
const LIBRARY = "./vendor/codemirror.js";
const ATTEMPTS = 4;

/** The marks of the library are `data:` images, which the page's security policy forbids. */
const THEME = {
  "&": { height: "100%" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "inherit", lineHeight: "1.5" },
  ".cm-content": { caretColor: "var(--text)" },
  ".cm-gutters": { background: "var(--soft)", color: "var(--dim)", border: "none" },
  ".cm-tooltip": { background: "var(--card)", borderColor: "var(--line)" },
  ".cm-lintRange": { backgroundImage: "none", textDecoration: "underline wavy var(--mark-colour)" },
  ".cm-lint-marker": { content: "normal", borderRadius: "50%", background: "var(--mark-colour)" },
  ".cm-lintRange-error, .cm-lint-marker-error": { "--mark-colour": "var(--bad)" },
  ".cm-lintRange-warning, .cm-lint-marker-warning": { "--mark-colour": "var(--warn)" },
};

/** @type {Library | undefined} */
let library;
let loads = 0;

/**
 * Browsers abort a download when a network interface changes, and remember the failed URL.
 * @returns {Promise<Library>}
 */
async function load(attempts = ATTEMPTS) {
  try {
    library ??= /** @type {Library} */ (await import(loads ? `${LIBRARY}?${loads}` : LIBRARY));
    return library;
  } catch (error) {
    loads++;
    if (attempts === 1) throw error;
    await new Promise((resume) => setTimeout(resume, 500));
    return load(attempts - 1);
  }
}

/**
 * @param {HTMLElement} place
 * @param {string} label
 * @param {(text: string) => void} onEdit
 * @returns {Promise<CodeEditor>}
 */
export async function openCodeEditor(place, label, onEdit) {
  const cm = await load();
  const colours = cm.HighlightStyle.define([
    { tag: cm.tags.propertyName, color: "var(--link)" },
    { tag: cm.tags.string, color: "var(--good)" },
    { tag: cm.tags.comment, color: "var(--dim)" },
  ]);
  const view = new cm.EditorView({
    // In a document, the library adds a `style` element, which the security policy forbids too.
    parent: place.attachShadow({ mode: "open" }),
    extensions: [
      cm.lineNumbers(),
      cm.lintGutter(),
      cm.history(),
      cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap]),
      cm.yaml(),
      cm.syntaxHighlighting(colours),
      cm.EditorView.theme(THEME),
      cm.EditorView.contentAttributes.of({ "aria-label": label }),
      cm.EditorView.updateListener.of((it) => it.docChanged && onEdit(it.state.doc.toString())),
    ],
  });

  /** Marks from a problem's position to the end of its line. @param {Api.ErrorDetail} problem */
  const diagnostic = ({ line = 0, column = 0, message, hint, severity }) => {
    const { from, to } = view.state.doc.line(Math.min(line, view.state.doc.lines));
    const start = from + Math.max(0, column - 1);
    return {
      from: start < to ? start : from,
      to,
      severity: /** @type {"error" | "warning"} */ (severity ?? "error"),
      message: hint ? `${message}; ${hint}` : message,
    };
  };

  return {
    setText(insert) {
      const { doc } = view.state;
      if (insert === doc.toString()) return;
      // Undo must not bring back an empty field, or a definition that is no longer stored.
      const annotations = cm.Transaction.addToHistory.of(false);
      view.dispatch({ changes: { from: 0, to: doc.length, insert }, annotations });
    },
    mark(problems) {
      const diagnostics = problems.filter((it) => it.line).map(diagnostic);
      view.dispatch(cm.setDiagnostics(view.state, diagnostics));
    },
    destroy: () => view.destroy(),
  };
}
