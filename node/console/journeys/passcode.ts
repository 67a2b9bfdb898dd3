//! The codes of a second factor, as an authenticator app shows them.

import { createHmac } from "node:crypto";

/** A code works once, so a second one at the same time must be that of the next period. */
export function passcode(secret: string, periodsAhead = 0): string {
  const bits = secret.replace(/./g, (sign) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(sign).toString(2).padStart(5, "0"));
  const counter = Buffer.alloc(8);
  counter.writeUInt32BE(Math.floor(Date.now() / 30_000) + periodsAhead, 4);
  const mac = createHmac("sha1", Buffer.from((bits.match(/.{8}/g) ?? []).map((byte) => parseInt(byte, 2))))
    .update(counter)
    .digest();
  return String((mac.readUInt32BE(mac.readUInt8(19) & 15) & 0x7fffffff) % 1e6).padStart(6, "0");
}
