// The cluster's messages, which mark names and commands with backticks.

import { h } from "./dom.js";
import { splitAtCode } from "./model.js";

/**
 * Renders a message, with the parts between backticks as code. A message can quote a user's text,
 * so no other markup is interpreted.
 * @param {string | null | undefined | false} message
 */
export function prose(message) {
  if (!message) return null;
  return splitAtCode(message).map((part, at) => (at % 2 === 1 ? h("code", null, part) : part));
}
