//! The names of keys, and values in reviews, with nothing hidden in them. The rules are those of `proto/src/key_name.rs`.

const INVISIBLE = /[\p{Cc}\p{Default_Ignorable_Code_Point}\u2800\ufff9-\ufffb]|[^\S ]/gu;
const ESCAPES: Record<string, string> = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

const escapeOf = (sign: string) => ESCAPES[sign] ?? `\\u{${sign.codePointAt(0)?.toString(16)}}`;

/** The name as it is, or in quotes and with escapes if a reader could mistake where it ends or what it contains. */
export function shownName(name: string): string {
  const escaped = name.replace(/["\\]/g, "\\$&").replace(INVISIBLE, escapeOf);
  return escaped === name && /^[^ ,]+$/.test(name) ? name : `"${escaped}"`;
}

/** The text with each invisible character as an escape. Line breaks and tabs stay, since they can be seen. */
export function visibleText(text: string): string {
  return text.replace(INVISIBLE, (sign, at: number) => ("\n\t".includes(sign) || text.startsWith("\r\n", at) ? sign : escapeOf(sign)));
}
