//! How a secret or the password of a static role is rotated, and which consumers have the newest version.

import type { KvRotationStatus, WebhookKey } from "../lib/api-types.ts";
import { posting, read, write } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { duration } from "../lib/format.ts";
import type { Place } from "../lib/kv.ts";
import { useLoad, useRights } from "../lib/load.ts";
import { Await, Badge, Button, Card, Copyable, Empty, Facts, Notice, Time } from "../ui/basics.tsx";
import { confirmThen } from "../ui/confirm.tsx";
import { prompt } from "../ui/dialog.tsx";
import { Table } from "../ui/table.tsx";

/** A static role has only some of the members. */
type Rotation = Partial<KvRotationStatus>;

export function RotationState({ rotation, newest }: { rotation: Rotation; newest: number | undefined }) {
  const { rotation_period: period, rotation_schedule: schedule, static_role: role, consumers } = rotation;
  const standing = (version: number) =>
    newest !== undefined && (version >= newest ? <Badge tone="good">newest</Badge> : <Badge tone="warn">behind</Badge>);
  return (
    <>
      {rotation.failure && <Notice tone="bad">The rotation fails: {rotation.failure}</Notice>}
      <Card>
        <Facts
          of={[
            role
              ? ["Follows", `the static role ${role} in ${rotation.mount}`]
              : ["Schedule", period ? `every ${duration(period).replace(/^1 /, "")}` : schedule || "on request"],
            !!rotation.paused && [
              "State",
              <Badge key="paused" tone="warn">
                paused
              </Badge>,
            ],
            !!rotation.rotator_name && ["Rotator", rotation.rotator_name],
            rotation.rotator === "random" && ["Random values in", rotation.field],
            !!rotation.url && ["Webhook", <code key="url">{rotation.url}</code>],
            !!rotation.next_rotation && ["Next rotation", <Time key="next" at={rotation.next_rotation} />],
            !!rotation.step && ["Current step", rotation.step],
            !!rotation.previous_ends && ["The previous value expires", <Time key="ends" at={rotation.previous_ends} />],
          ]}
        />
      </Card>
      <Card title="Consumers">
        <Table
          rows={Object.entries(consumers ?? {})}
          columns={[
            ["Consumer", ([name]) => name],
            [
              "Has",
              ([, version]) => (
                <>
                  Version {version} {standing(version)}
                </>
              ),
            ],
          ]}
          empty={
            <Empty icon="people" title="No consumer has reported">
              {consumers
                ? "Agents report the version that they have, if their policy allows it."
                : "Reports are kept if the rotation has confirmed_by_consumers."}
            </Empty>
          }
        />
      </Card>
      {!!rotation.rotations?.length && (
        <Card title="Last rotations">
          <Table
            rows={rotation.rotations.toSorted((one, other) => Date.parse(other.time ?? "") - Date.parse(one.time ?? ""))}
            columns={[
              ["When", (past) => <Time at={past.time} />],
              [
                "Result",
                (past) =>
                  past.error ? (
                    <>
                      <Badge tone="bad">failed</Badge> {past.error}
                    </>
                  ) : (
                    <Badge tone="good">{past.version ? `version ${past.version}` : "done"}</Badge>
                  ),
              ],
            ]}
          />
        </Card>
      )}
    </>
  );
}

function setUp(place: Place): void {
  prompt("Rotate by a webhook", {
    inputs: {
      url: {
        label: "Webhook",
        placeholder: "https://rotator.example/",
        hint: "It gets the secret's values, and makes the other service accept the new one.",
      },
      rotation_period: { label: "Period", value: "720h" },
      grace_period: { label: "The old value stays valid for", value: "1h" },
    },
    verb: "Set up",
    submit: async (values) => {
      const made = await write<WebhookKey>(place.api("rotation"), { rotator: "webhook", ...values });
      return (
        <>
          <p>Give this key to the webhook, which checks signatures with it. It is shown only now.</p>
          <Copyable secret name="key" text={made.secret_key} />
        </>
      );
    },
  });
}

export function SecretRotation({ place, newest }: { place: Place; newest: number | undefined }) {
  const [settings, rotate, confirm] = [place.api("rotation"), place.api("rotate"), place.api("confirm-rotation")];
  const loaded = useLoad(settings, () => read<KvRotationStatus>(settings).catch(unless(null, "missing")), {
    watch: place.path,
    everyMs: 5000,
  });
  const may = useRights(settings, rotate, confirm);
  const none = (
    <Card>
      <Empty
        icon="generate"
        title="This secret is not rotated"
        action={may(settings, "sudo") && <Button onClick={() => setUp(place)}>Set up a rotation</Button>}
      >
        A webhook can replace it on a schedule, and the old value stays valid until its consumers have the new one.
      </Empty>
    </Card>
  );
  const askToRotate = () => confirmThen("Rotate now", "The secret gets a new value.", "Rotate", posting(rotate), "The rotation has begun");
  const askToConfirm = () =>
    confirmThen(
      "Revoke the previous value",
      "Consumers that still use it will fail.",
      "Revoke it",
      posting(confirm),
      "The previous value is being revoked",
    );
  return (
    <Await of={loaded}>
      {(rotation) =>
        !rotation ? (
          none
        ) : (
          <>
            <RotationState rotation={rotation} newest={newest} />
            <div class="actions">
              {rotation.previous_ends !== undefined && may(confirm, "update") && (
                <Button onClick={askToConfirm}>Revoke the previous value</Button>
              )}
              {!rotation.static_role && may(rotate, "update") && (
                <Button icon="generate" onClick={askToRotate}>
                  Rotate now
                </Button>
              )}
            </div>
          </>
        )
      }
    </Await>
  );
}
