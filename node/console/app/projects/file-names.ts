//! Which environment a file is for, by its name.

const SPELLINGS = [
  ["dev", "develop", "development"],
  ["stg", "stage", "staging"],
  ["prd", "prod", "production"],
];
const SAMPLES = ["example", "sample", "template", "dist"];

const wordsOf = (name: string) => `.${name.toLowerCase().replace(/[^a-z0-9]+/g, ".")}.`;

/** An environment for each file, or an empty text where the name leaves a doubt. A single `.env` is taken for the first test environment. */
export function environmentsOfFiles(files: string[], environments: { name: string; production: boolean }[]): string[] {
  return files.map((file) => {
    if (file === ".env" && files.length === 1) return environments.find(({ production }) => !production)?.name ?? "";
    const has = (name: string) => wordsOf(file).includes(wordsOf(name));
    const named = environments.filter(({ name }) => (SPELLINGS.find((all) => all.includes(name)) ?? [name]).some(has));
    // `.env.prod-eu` names prod-eu, though it has the word prod too.
    const [found, second] = named.filter((one) => !named.some((other) => other !== one && wordsOf(other.name).includes(wordsOf(one.name))));
    return found && !second && !SAMPLES.some(has) ? found.name : "";
  });
}
