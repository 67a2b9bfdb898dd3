//! What the forms share in which people choose their own password and second factor.

import type { TotpOffer } from "../lib/api-types.ts";
import { Copyable } from "./basics.tsx";

export const NEW_PASSWORD = { type: "password", autocomplete: "new-password" } as const;
export const PASSCODE = { label: "Passcode", hint: "The digits that the app shows now.", autocomplete: "one-time-code" } as const;

export function requireSame(password: string, again: string): void {
  if (password !== again) throw new Error("The two passwords differ.");
}

export function Authenticator({ offer }: { offer: TotpOffer }) {
  return (
    <div class="authenticator">
      {offer.barcode && <img src={`data:image/png;base64,${offer.barcode}`} alt="QR code for an authenticator app" />}
      <p>
        {offer.barcode ? "Scan this with an authenticator app, or enter the key there." : "Enter this key in an authenticator app."} Each
        login will ask for its passcode.
      </p>
      <Copyable secret name="key" text={offer.secret} />
    </div>
  );
}
