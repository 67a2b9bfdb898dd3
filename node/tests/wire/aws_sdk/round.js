// A round of AWS's JavaScript SDK, configured by its variables alone. It prints what it has seen as JSON.
import * as sdk from "@aws-sdk/client-secrets-manager";

const client = new sdk.SecretsManagerClient({});
const send = (action, input) => client.send(new sdk[`${action}Command`](input));
const code = (sent) => sent.then(() => "no error").catch((error) => `${error.name} ${error instanceof sdk[error.name]}`);
const SecretId = "js/db";

await send("CreateSecret", { Name: SecretId, SecretString: '{"password": "größer"}', Tags: [{ Key: "team", Value: "web" }] });
await send("PutSecretValue", { SecretId, SecretBinary: Uint8Array.of(0, 255, 10) });
await send("CreateSecret", { Name: "js/other", SecretString: "plain" });
const current = await send("GetSecretValue", { SecretId });
const names = [];
const filters = { Filters: [{ Key: "name", Values: ["js/"] }] };
for await (const page of sdk.paginateListSecrets({ client, pageSize: 1 }, filters)) {
  names.push(...page.SecretList.map((secret) => secret.Name));
}
const batch = await send("BatchGetSecretValue", { SecretIdList: ["js/other", "js/none"] });
const seen = {
  current: [...current.SecretBinary],
  isRecent: Math.abs(current.CreatedDate - Date.now()) < 600_000,
  previous: (await send("GetSecretValue", { SecretId: current.ARN, VersionStage: "AWSPREVIOUS" })).SecretString,
  tags: (await send("DescribeSecret", { SecretId })).Tags,
  names: names.sort(),
  batch: [batch.SecretValues.map((value) => value.SecretString), batch.Errors.map((error) => error.ErrorCode)],
  missing: await code(send("GetSecretValue", { SecretId: "js/none" })),
  existing: await code(send("CreateSecret", { Name: SecretId, SecretString: "x" })),
};
await send("DeleteSecret", { SecretId, RecoveryWindowInDays: 7 });
seen.deleted = await code(send("GetSecretValue", { SecretId }));
console.log(JSON.stringify(seen));
