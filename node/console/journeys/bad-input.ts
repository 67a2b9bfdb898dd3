//! Markup in every text, numbers that JavaScript would round, two people in one secret, and a user with few rights.

import assert from "node:assert/strict";
import {
  button,
  CANARY,
  field,
  fill,
  follow,
  inspect,
  type Journey,
  press,
  save,
  see,
  submit,
  turnTo,
  visit,
  visitAsOther,
} from "./browser.ts";
import { api, cluster, put, request, stored } from "./cluster.ts";
import { keeper, logIn } from "./seed.ts";

const MARKUP = `<img src=x onerror=alert(1)><b>"'&amp; %2F?#`;

async function markup(): Promise<void> {
  await put(`odd/${MARKUP}`, { [MARKUP]: `${MARKUP}${CANARY}` });
  await api("POST", `secret/metadata/odd/${MARKUP}`, { custom_metadata: { label: MARKUP } });
  await api("POST", "sys/policies/acl/odd", { policy: `# </textarea>${MARKUP}\npath "<img src=x>" { capabilities = ["read"] }` });
  const page = await visit("/ui/secrets/secret/odd/", cluster.administrator);
  const staysText = async (text: string) => {
    await see(page, text);
    assert.equal(await page.locator("img, b").count(), 0);
  };
  await staysText(`label: ${MARKUP}`);
  await page.getByRole("link", { name: MARKUP }).click();
  await press(page, `Show ${MARKUP}`);
  await staysText(`${MARKUP}${CANARY}`);
  await page.reload();
  await press(page, "More actions");
  await press(page, "Copy to…");
  await fill(page, { "New path": `nowhere/${MARKUP}` });
  await page.getByRole("alert").waitFor();
  await staysText(MARKUP);
  await submit(page, "Cancel");
  await turnTo(page, "/ui/access/policies/odd");
  assert((await field(page, "Text of the policy").inputValue()).includes(`</textarea>${MARKUP}`));
  await page.route("**/v1/sys/trash?*", (route) => route.fulfill({ status: 500, json: { errors: [MARKUP] } }));
  await follow(page, "Trash");
  await staysText(MARKUP);
  await inspect(page, "error");
  await turnTo(page, "/ui/new/secret/");
  await fill(page, { Name: "../../sys/policies/acl/x", "Name of field 1": "a" });
  await press(page, "Review and save");
  await see(page, "A path cannot have");
}

async function digits(): Promise<void> {
  const kept = [
    '"__proto__":{"n":-98765432109876543210}',
    '"big":12345678901234567890123',
    '"lines":"a\\r\\nb"',
    '"pi":3.14159265358979323846',
  ];
  await api("POST", "secret/data/odd/numbers", `{"data":{${kept.join()},"other":"1"}}`);
  const page = await visit("/ui/secrets/secret/odd/numbers", await keeper());
  await press(page, "Show big");
  await see(page, "12345678901234567890123");
  await follow(page, "Edit");
  await fill(page, { "Value of other": "2" });
  for (const mode of ["JSON", ".env", "Fields"]) await press(page, mode);
  await save(page);
  await see(page, "Saved as version 2");
  const text = await (await request("GET", "secret/data/odd/numbers")).text();
  for (const part of [...kept, '"other":"2"']) assert(text.includes(part), `${part} is not in ${text}`);
}

async function twoEditors(): Promise<void> {
  await put("shop/both", { first: "0", second: "0", contested: "0" });
  const [one, other] = [
    await visit("/ui/secrets/secret/shop/both?tab=edit", await logIn("ann")),
    await visitAsOther("/ui/secrets/secret/shop/both?tab=edit", await keeper()),
  ];
  await fill(one, { "Value of first": "one", "Value of contested": "one" });
  await fill(other, { "Value of second": "other", "Value of contested": "other" });
  await save(one);
  await see(other, "ann has saved version 2 meanwhile");
  await save(other);
  await see(other, "ann has also changed contested");
  await inspect(other, "conflict");
  await submit(other, "Save");
  assert.deepEqual(await stored("shop/both"), { first: "one", second: "0", contested: "one" });
  await other.getByLabel("Keep theirs").check();
  await submit(other, "Save");
  await see(other, "Saved as version 3");
  assert.deepEqual(await stored("shop/both"), { first: "one", second: "other", contested: "one" });
}

async function fewRights(): Promise<void> {
  const page = await visit("/ui/", await logIn("ben"));
  const refused: string[] = [];
  page.on("response", (response) => response.status() === 403 && refused.push(response.url()));
  await see(page, "What you have access to");
  await inspect(page, "few-rights");
  assert.deepEqual(await page.getByRole("navigation", { name: "Main" }).getByRole("link").allInnerTexts(), [
    "Secrets",
    "Compare",
    "Access",
  ]);
  for (const name of ["shop/", "production/", "mail"]) await follow(page, name);
  await press(page, "List the fields");
  await press(page, "Show smtp_password");
  await see(page, `mail-${CANARY}`);
  assert.equal(
    (await page.getByRole("link", { name: /Edit|Versions|Activity/ }).count()) + (await button(page, "More actions").count()),
    0,
  );
  await turnTo(page, "/ui/secrets/secret/shop/production/database");
  await see(page, "You may not read this secret");
  await see(page, "See why");
  assert.equal(await page.locator(".card").count(), 1);
  await page.keyboard.press("/");
  await page.keyboard.type("payments");
  await see(page, "secret/shop/staging/payments");
  assert.equal(await page.getByRole("option").count(), 1);
  await turnTo(page, "/ui/cluster/audit");
  await see(page, "There is no such page for you");
  await turnTo(page, "/ui/access/explain?path=secret/shop/production/database");
  await see(page, "This rule would allow it");
  await inspect(page, "explain");
  assert.deepEqual(refused, []);
}

export const BAD_INPUT: Journey[] = [
  ["markup in names, values, labels, policies and errors stays text", markup],
  ["numbers keep their digits through every form of the editor", digits],
  ["two people who edit one secret lose nothing", twoEditors],
  ["a user with few rights finds their secrets, and is offered nothing else", fewRights],
];
