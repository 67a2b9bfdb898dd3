//! YAML files that have one `NAME: value` on each line. `conclave import` reads the others.

const ENTRY = /^([\w.-]+):(?:[ \t]+(.*))?$/;
const QUOTED = /^(?:'((?:[^']|'')*)'|("(?:[^"\\\t]|\\["\\/nrt])*"))(?:[ \t]+#.*)?$/;
/** What makes an unquoted value a list, a mapping, a block, an anchor or a tag. */
const STRUCTURE = /^[[\]{},&*!|>'"%@`]|^[-?](\s|$)|:(\s|$)/;

function scalarOf(written: string): string | null {
  const [, single, double] = QUOTED.exec(written) ?? [];
  if (single !== undefined) return single.replaceAll("''", "'");
  if (double !== undefined) return JSON.parse(double);
  const text = written.replace(/(^|[ \t]+)#.*/, "");
  return STRUCTURE.test(text) ? null : text;
}

/** Values stay as they are written, so that `0123` and `1.10` keep their digits. `null`: the file uses more of YAML. */
export function fromFlatYaml(text: string): Map<string, string> | null {
  const lines = text
    .split(/[\r\n]/)
    .map((line) => line.trimEnd())
    .filter((line) => !/^\s*(#|$)/.test(line));
  const fields = new Map<string, string>();
  for (const line of lines[0] === "---" ? lines.slice(1) : lines) {
    const [, name, written = ""] = ENTRY.exec(line) ?? [];
    const value = scalarOf(written);
    if (name === undefined || value === null || fields.has(name)) return null;
    fields.set(name, value);
  }
  return fields;
}
