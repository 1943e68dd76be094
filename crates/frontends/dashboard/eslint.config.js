// The lints and the format of the JavaScript files. `tests/suite/lint.rs` checks both.

import { statSync } from "node:fs";
import { join } from "node:path";
import js from "@eslint/js";
import stylistic from "@stylistic/eslint-plugin";
import { defineConfig, globalIgnores } from "eslint/config";
import globals from "globals";

const exempt = [
  // Libraries, as they were released or bundled.
  "assets/vendor/codemirror.js",
  "assets/vendor/uPlot.js",

  // Files that are not checked yet. Remove a file from this list when you rewrite it, and add none.
  "assets/actions.js",
  "assets/address.js",
  "assets/app.js",
  "assets/charts.js",
  "assets/curve.js",
  "assets/dialog.js",
  "assets/dom.js",
  "assets/health.js",
  "assets/keys.js",
  "assets/log.js",
  "assets/model.js",
  "assets/pages/alerts.js",
  "assets/pages/events.js",
  "assets/pages/gitops.js",
  "assets/pages/jobs.js",
  "assets/pages/network.js",
  "assets/pages/nodes.js",
  "assets/pages/objects.js",
  "assets/pages/routes.js",
  "assets/pages/settings.js",
  "assets/pages/volumes.js",
  "assets/pages/workload.js",
  "assets/pages/workloads.js",
  "assets/parts.js",
  "assets/past.js",
  "assets/published.js",
  "assets/reload.js",
  "assets/session.js",
  "assets/store.js",
  "assets/usage.js",
  "assets/why.js",
  "tests/modules.js",
];

// A pattern, or the name of a deleted file, would exempt files that are written later.
for (const path of exempt) {
  if (!statSync(join(import.meta.dirname, path), { throwIfNoEntry: false })?.isFile()) {
    throw new Error(`the exempt \`${path}\` is not the path of a file, such as assets/a.js`);
  }
}

export default defineConfig([
  globalIgnores(exempt),
  js.configs.recommended,
  {
    languageOptions: { ecmaVersion: 2022, globals: globals.browser },
    linterOptions: { reportUnusedDisableDirectives: "error" },
    plugins: { "@stylistic": stylistic },
    rules: {
      // Lints
      "eqeqeq": "error",
      "no-duplicate-imports": "error",
      "no-nested-ternary": "error",
      "no-sequences": "error",
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",

      // Format. `--fix` corrects it, except for lines that are too long or have many statements.
      "@stylistic/arrow-parens": "error",
      "@stylistic/arrow-spacing": "error",
      "@stylistic/brace-style": "error",
      "@stylistic/comma-dangle": ["error", "always-multiline"],
      "@stylistic/comma-spacing": "error",
      "curly": ["error", "multi-line"],
      "@stylistic/eol-last": "error",
      "@stylistic/indent": ["error", 2, { SwitchCase: 0 }],
      "@stylistic/key-spacing": "error",
      "@stylistic/keyword-spacing": "error",
      "@stylistic/list-style": "error",
      "@stylistic/max-len": ["error", 100],
      "@stylistic/max-statements-per-line": "error",
      "@stylistic/no-multi-spaces": "error",
      "@stylistic/no-multiple-empty-lines": ["error", { max: 1 }],
      "@stylistic/no-trailing-spaces": "error",
      "@stylistic/quotes": ["error", "double", { avoidEscape: true }],
      "@stylistic/semi": "error",
      "@stylistic/space-before-blocks": "error",
      "@stylistic/space-in-parens": "error",
      "@stylistic/space-infix-ops": "error",
    },
  },
]);
