//! Numbers, sizes, durations and shell words, as people read them.

const UNITS = [
  ["year", 31_536_000],
  ["day", 86_400],
  ["hour", 3600],
  ["minute", 60],
  ["second", 1],
] as const;

export function counted(count: number, one: string, many = `${one}s`): string {
  return `${count.toLocaleString("en")} ${count === 1 ? one : many}`;
}

/** Writes a duration in its two largest units, such as "1 hour 30 minutes". */
export function duration(seconds: number): string {
  const largestIn = (amount: number) => UNITS.findIndex(([, size]) => amount >= size || size === 1);
  const step = UNITS[largestIn(seconds) + 1]?.[1] ?? 1;
  // Rounding can carry into a larger unit, as from 23 hours 60 minutes.
  let rest = Math.round(seconds / step) * step;
  const parts = [];
  for (const [unit, size] of UNITS) {
    if (rest >= size) parts.push(counted(Math.floor(rest / size), unit));
    rest %= size;
  }
  return parts.join(" ") || "0 seconds";
}

export function relative(time: string, now = Date.now()): string {
  const seconds = (Date.parse(time) - now) / 1000;
  const distance = Math.abs(seconds);
  if (distance < 10) return "just now";
  // A time on the screen is not redrawn every second.
  const text = duration(distance < 60 ? distance : Math.round(distance / 60) * 60);
  return seconds < 0 ? `${text} ago` : `in ${text}`;
}

export function bytes(count: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${Number((count / 1024 ** power).toPrecision(3))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function shellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}

/** The items of a list that was typed with commas. */
export function items(text: string): string[] {
  return text.split(",").flatMap((item) => item.trim() || []);
}
