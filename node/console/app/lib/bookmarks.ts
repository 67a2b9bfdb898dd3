//! Where the addresses of Vault's and OpenBao's interfaces lead.

import { decode, link } from "./router.ts";

const PAGES: [RegExp, string][] = [
  [/^polic(?:y|ies)\/acl\/([^/]+).*/, "access/policies/$1"],
  [/^policies.*/, "access/policies"],
  [/^access\/leases.*/, "credentials/leases"],
  [/^access\/identity\/groups.*/, "access/groups"],
  [/^access.*/, "access"],
  [/^storage.*/, "cluster"],
  [/^tools.*/, "api"],
];

/** `pathname` is still encoded, since `%2F` is a slash in a name there. */
export function fromVault(pathname: string, query: URLSearchParams): string {
  // Vault's login page has the address that was asked for in its query.
  const [, asked, itsQuery] = /^(?:\/ui)?\/vault\/([^?#]*)\??([^#]*)/.exec(query.get("redirect_to") ?? "") ?? [];
  const href = asked ? pageOf(asked, new URLSearchParams(itsQuery)) : pageOf(pathname.replace(/^\/ui\/vault\/?/, ""), query);
  // The browser would resolve `..`, and so leave the console.
  return /\/\.\.([/?]|$)/.test(href) ? link("") : href;
}

function pageOf(rest: string, query: URLSearchParams): string {
  const [, mount, below = ""] = /^secrets(?:-engines)?\/([^/]+)\/?(.*)/.exec(rest) ?? [];
  if (mount === undefined) {
    const [pattern, page] = PAGES.find(([one]) => one.test(rest)) ?? [/.*/, ""];
    return link(decode(rest.replace(pattern, page)));
  }
  const base = `secrets/${decode(mount).replace(/\/$/, "")}/`;
  const folder = (/^(?:kv\/)?list\/(.+)/.exec(below) ?? /^kv\/(.+)\/directory$/.exec(below))?.[1];
  if (folder) return link(base + decode(folder).replace(/\/?$/, "/"));
  const secret = (/^(?:show|edit|metadata|versions)\/(.+)/.exec(below) ??
    /^kv\/(?!(?:list|create|configuration)\/?$)([^/]+)/.exec(below))?.[1];
  return secret ? link(base + decode(secret), { version: query.get("version") }) : link(base);
}
