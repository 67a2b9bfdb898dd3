//! The name of whoever made a change.

import { me } from "../lib/session.ts";

/** The login methods for people. Their types are also their default paths. */
const METHODS = ["userpass", "ldap", "oidc", "github"];

/** A token's name begins with its login's path, as in `userpass-ann`. Members and requests show a person without that. */
export function Author({ of }: { of: string }) {
  const paths = me().logins.flatMap(({ type, path }) => (METHODS.includes(type) ? path.replace(/\/$/, "").replaceAll("/", "-") : []));
  const longestFirst = [...paths, ...METHODS].toSorted((one, other) => other.length - one.length);
  const path = longestFirst.find((one) => of.startsWith(`${one}-`));
  return <span title={of}>{path ? of.slice(path.length + 1) : of}</span>;
}
