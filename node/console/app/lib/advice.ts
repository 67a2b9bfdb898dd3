//! The server's messages, with advice that fits a browser.
//!
//! An error's code chooses the advice. Many refusals share the code `invalid`, and warnings have none, so advice for the command line
//! is also recognised by the flag or command that it names. A command stays if the console has no way to do the same.

import { ApiError, type Reason } from "./errors.ts";

const BY_REASON: Partial<Record<Reason, string>> = {
  upstream_unknown: "Check the other system before you try again.",
  rate_limited: "Wait a moment, and try again.",
  access_required: "Use “Ask for access” on the page of the project or the secret.",
  broken_reference: "“Show references as they are written” on the secret's page shows where it leads.",
};

const BY_COMMAND: [RegExp, string][] = [
  [/conclave project propose/, "Propose the change on the page of the project or the secret."],
  [/conclave access request/, "Use “Ask for access” on the project's page."],
  [/conclave trash (restore|list)|\s-id=/, "See the page “Trash”."],
  [/conclave kv undelete/, "Undelete it under “Versions” on the secret's page."],
  [/conclave identity offboard/, "To end all of a person's access, offboard them under “Access”."],
  [/conclave project service remove/, "Remove them under “Services” on the project's page."],
  [/conclave project share /, "Shares are under “Settings” on the project's page."],
  [/conclave unset/, "To remove a key, delete its row."],
  [/conclave project list/, "The page “Projects” shows yours."],
  [/conclave set |\s-replace-references\b/, "Edit the key on the project's page."],
  [/\s-references\b/, "To write a reference, tick “Expand references”."],
  [/\s-production\b/, "Choose which environments are production."],
  [/\s-to(?![\w-])/, "Choose another path."],
  [/\s-overwrite(?![\w-])(?! -only)/, "Choose another path, or delete what is there."],
  [/\s-recursive\b/, "For a folder, end the path with a slash."],
  [/\s-from(?![\w-])/, "Choose another environment."],
  [/\s-policy\b/, "Name the token's policies."],
  [/\s-ttl\b/, "Choose a shorter lifetime."],
];

/** The refusals of a passcode have Vault's wording, with the IDs of methods and entities, so these texts replace them. */
const REPLACEMENTS: Partial<Record<Reason, string>> = {
  too_many_passcodes: "There were too many wrong codes. Wait a minute, and enter a new one.",
  used_passcode: "This code was used already. Wait for the next one.",
  no_second_factor: "Your account has no authenticator app. Ask an administrator for a reset link.",
  wrong_passcode: "The code is wrong. Check your device's clock, and enter the code that the app shows now.",
};

/** A sentence that begins so is advice as a whole, and has no cause before its colon. */
const ONLY_ADVICE = /^(To|For|Use|Add|Ask|Run|Name|Remove|Delete|Write)\b/;
const asSentence = (text: string) => (/[.?!]$/.test(text) ? text : `${text}.`);

function forBrowser(sentence: string): string[] {
  const [pattern, advice] = BY_COMMAND.find(([one]) => one.test(sentence)) ?? [];
  if (!pattern || !advice) return [sentence];
  if (ONLY_ADVICE.test(sentence)) return [advice];

  const causeEnd = sentence.lastIndexOf(": ", sentence.search(pattern));
  // Without a colon the cause cannot be told from the advice, and the cause must not be lost.
  return [asSentence(causeEnd < 0 ? sentence : sentence.slice(0, causeEnd)), advice];
}

/** Returns the text for the user of an error, a warning or a harm. */
export function messageOf(error: unknown): string {
  const replacement = error instanceof ApiError && REPLACEMENTS[error.code as Reason];
  if (replacement) return replacement;

  const message = error instanceof Error ? error.message : String(error);
  const lines = message.split("\n").map((line) => [...new Set(line.split(/(?<=\.) (?=[A-Z'])/).flatMap(forBrowser))].join(" "));
  // The API's messages begin in lower case.
  const text = lines.join("\n").replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase());
  const advice = error instanceof ApiError ? (BY_REASON[error.code as Reason] ?? BY_REASON[error.kind]) : undefined;
  return advice && !text.includes("“Ask for access”") ? `${asSentence(text)} ${advice}` : text;
}
