//! Keeps a token out of addresses, if somebody pastes it where its accessor or a name belongs.

export function refuseToken(text: string | undefined): void {
  if (/(^|\s)(hv)?[sbr]\.[\w-]{20}/.test(text ?? ""))
    throw new Error("That looks like a token. Give a name, or the token's accessor, which the list of tokens shows.");
}
