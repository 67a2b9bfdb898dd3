//! Where the loaders of `.env` files disagree, by the rules of `node/tools/toolkit/src/dialects.rs`.

/** Backticks as quotes, and a `$` that some loader expands or unescapes, also in single quotes. */
const IN_ANY_VALUE = /^`|\$[\w($]|\\\$/;
const IN_SINGLE_QUOTES = /\\[\\']/;
const IN_DOUBLE_QUOTES = /\\[\\"'`abftv0]/;
const WITHOUT_QUOTES = /#|^[\s\p{Cc}]|[\s\p{Cc}]$/u;

/** `written` is a value with its quotes and escapes, and without a comment. `${…}` is left to `env-references.ts`. */
export function isDisputed(written: string): boolean {
  if (IN_ANY_VALUE.test(written)) return true;
  if (written.startsWith("'")) return IN_SINGLE_QUOTES.test(written);
  return (written.startsWith('"') ? IN_DOUBLE_QUOTES : WITHOUT_QUOTES).test(written);
}

export const disputeWarning = (names: string[]): string =>
  `Loaders of .env files disagree on ${names.join(", ")}, because of a $, #, quote or backslash. Check that each value is what your application got.`;
