//! The small parts that all views are made of: buttons, badges, notices, and the states empty, loading and failed.

import type { ComponentChildren } from "preact";
import { useContext, useEffect, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "../lib/advice.ts";
import { DraftScope, useDraft } from "../lib/drafts.ts";
import { ApiError, hasReason } from "../lib/errors.ts";
import { relative } from "../lib/format.ts";
import { Abandoned, Intention } from "../lib/intention.ts";
import type { Loaded } from "../lib/load.ts";
import { claim, dismiss, notices } from "../lib/notices.ts";
import { link } from "../lib/router.ts";
import { expired, session } from "../lib/session.ts";
import { Store, useStore } from "../lib/store.ts";
import { copy } from "../lib/transfer.ts";
import { Icon, type IconName } from "./icon.tsx";

export type Children = { children?: ComponentChildren };
export type Tone = "good" | "warn" | "bad" | "accent" | "plain";

export const toast = new Store<{ text: string; tone: Tone } | null>(null);
let toastTimer: ReturnType<typeof setTimeout> | undefined;

/** The timer is replaced here. An effect would do that after the next paint, and until then the old timer could hide the new text. */
function showToast(text: string, tone: Tone, forMs: number): void {
  clearTimeout(toastTimer);
  toast.set({ text, tone });
  toastTimer = setTimeout(() => toast.set(null), forMs);
}

export const tell = (text: string): void => showToast(text, "good", 4000);
export function complain(error: unknown): void {
  if (!(error instanceof Abandoned)) showToast(messageOf(error), "bad", 10_000);
}

type ButtonProps = Children & {
  icon?: IconName;
  /** The name of a button that has only an icon, or more than its text says. */
  label?: string;
  kind?: "primary" | "danger" | "quiet";
  submits?: boolean;
  busy?: boolean;
  disabled?: boolean;
  href?: string;
  /** A failure is shown as a toast. */
  onClick?: () => unknown;
};

export function Button({ icon, label, kind, submits, busy, disabled, href, onClick, children }: ButtonProps) {
  const [isRunning, setRunning] = useState(false);
  const [intention] = useState(() => new Intention());
  const shared = { class: `button ${kind ?? ""} ${children ? "" : "square"}`, "aria-label": label, title: children ? undefined : label };
  const content = [icon && <Icon key="icon" name={icon} />, children];
  if (href)
    return (
      <a {...shared} href={href}>
        {content}
      </a>
    );
  const click = async () => {
    if (isRunning || !onClick) return;
    try {
      await intention.run(() => {
        const result = onClick();
        if (result instanceof Promise) setRunning(true);
        return result;
      });
    } catch (error) {
      complain(error);
    }
    setRunning(false);
  };
  return (
    <button {...shared} type={submits ? "submit" : "button"} disabled={disabled} aria-busy={busy || isRunning} onClick={click}>
      {content}
    </button>
  );
}

export function CopyButton({ text, label, children }: Children & { text: string | (() => Promise<string>); label: string }) {
  const [isCopied, setCopied] = useState(false);
  const click = async () => {
    await copy(typeof text === "string" ? Promise.resolve(text) : text());
    setCopied(true);
    setTimeout(() => setCopied(false), 2000);
  };
  return (
    <>
      <Button icon={isCopied ? "check" : "copy"} label={label} {...(!children && { kind: "quiet" })} onClick={click}>
        {children}
      </Button>
      <output class="unseen">{isCopied && "Copied"}</output>
    </>
  );
}

export const Badge = ({ tone = "plain", children }: Children & { tone?: Tone }) => <span class={`badge ${tone}`}>{children}</span>;

export function Badges({ names, tone = "plain" }: { names: string[]; tone?: Tone }) {
  return (
    <span class="badges">
      {names.map((name) => (
        <Badge key={name} tone={tone}>
          {name}
        </Badge>
      ))}
    </span>
  );
}

export function Notice({ tone = "plain", children }: Children & { tone?: Tone }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon name={tone === "good" ? "check" : tone === "bad" || tone === "warn" ? "warning" : "info"} />
      <div>{children}</div>
    </div>
  );
}

/** Shows warnings beside what they concern, and not among the page's lasting notices. */
export function Warnings({ texts }: { texts: string[] | null | undefined }) {
  useLayoutEffect(() => claim(texts ?? []), [texts?.join("\n")]);
  return (
    <>
      {texts?.map((text) => (
        <Notice key={text} tone="warn">
          {messageOf(text)}
        </Notice>
      ))}
    </>
  );
}

/** Shows the lasting notices that came after the one with the ID `after`. */
export function Notices({ after = 0 }: { after?: number }) {
  const shown = useStore(notices).filter(({ id }) => id > after);
  if (shown.length === 0) return null;
  return (
    <div class="notices">
      {shown.map((notice) => (
        <Notice key={notice.id} tone="warn">
          <span>{messageOf(notice.text)}</span>
          <Button kind="quiet" icon="close" label="Dismiss" onClick={() => dismiss(notice)} />
        </Notice>
      ))}
    </div>
  );
}

export function Failure({ error }: { error: unknown }) {
  const hasExpired = useStore(expired);
  if (!error) return null;
  if (session.value && !hasExpired && hasReason(error, "invalid_token")) return <Notice>You are logged in again. Try once more.</Notice>;
  if (!(error instanceof ApiError && hasReason(error, "not_allowed", "reference_denied")))
    return <Notice tone="bad">{messageOf(error)}</Notice>;
  return (
    <Notice tone="bad">
      Your policies do not allow this at <code>{error.path}</code>.{" "}
      {session.value?.may("sys/policies/explain", "update") && <a href={link("access/explain", { path: error.path })}>See why</a>}
    </Notice>
  );
}

export function Empty({ icon, title, action, children }: Children & { icon: IconName; title: string; action?: ComponentChildren }) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      {children && <p>{children}</p>}
      {action}
    </div>
  );
}

export const Loading = () => (
  <output class="loading" aria-label="Loading">
    <i />
    <i />
    <i />
  </output>
);

type AwaitProps<T> = {
  of: Loaded<T>;
  /** For a cell or a few words: each state takes no more room than the data. */
  inline?: boolean;
  children: (data: T) => ComponentChildren;
};

/** Shows what is known about a question. The data keeps its place in the tree when it becomes outdated, so typed text stays. */
export function Await<T>({ of, inline, children }: AwaitProps<T>) {
  if (of.state === "loading") return inline ? <span class="muted">…</span> : <Loading />;
  if (of.state === "failed" && inline)
    return (
      <span class="muted" title={messageOf(of.error)}>
        could not be loaded
      </span>
    );
  if (of.state === "failed")
    return (
      <div class="failed">
        <Failure error={of.error} />
        <Button onClick={of.askAgain}>Try again</Button>
      </div>
    );
  return (
    <>
      {of.state === "outdated" && !inline && (
        <Notice tone="warn">
          Out of date: this is the state of {new Date(of.at).toLocaleTimeString()}. {messageOf(of.error)}
        </Notice>
      )}
      {children(of.data)}
      {of.state === "outdated" && inline && <span class="muted"> (out of date)</span>}
    </>
  );
}

export function Time({ at, otherwise = "–" }: { at: string | null | undefined; otherwise?: string }) {
  const [, setNow] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 20_000);
    return () => clearInterval(timer);
  }, []);
  return at ? (
    <time dateTime={at} title={new Date(at).toLocaleString()}>
      {relative(at)}
    </time>
  ) : (
    <span class="muted">{otherwise}</span>
  );
}

export const Masked = () => (
  <span class="masked">
    <span aria-hidden="true">••••••••••••</span>
    <span class="unseen">hidden</span>
  </span>
);

/**
 * A text to take elsewhere. A `secret` one is hidden until it is asked for. `once` makes it a draft, because it cannot be shown again.
 * A secret in a dialog counts as such by default.
 */
export function Copyable({ text, name, secret, once }: { text: string; name: string; secret?: boolean; once?: boolean }) {
  const [isShown, setShown] = useState(!secret);
  const isInDialog = useContext(DraftScope) !== null;
  useDraft(once ?? (!!secret && isInDialog), "secret");
  return (
    <div class="copyable">
      {isShown ? <pre>{text}</pre> : <Masked />}
      {secret && (
        <Button
          kind="quiet"
          icon={isShown ? "hide" : "show"}
          label={`${isShown ? "Hide" : "Show"} ${name}`}
          onClick={() => setShown(!isShown)}
        />
      )}
      <CopyButton text={text} label={`Copy ${name}`} />
    </div>
  );
}

export function Facts({ of }: { of: ([string, ComponentChildren] | false | null | undefined)[] }) {
  return (
    <dl class="facts">
      {of.map(
        (fact) =>
          fact && (
            <div key={fact[0]}>
              <dt>{fact[0]}</dt>
              <dd>{fact[1]}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

export function Card({ title, actions, children }: Children & { title?: ComponentChildren; actions?: ComponentChildren }) {
  return (
    <section class="card">
      {title && (
        <header>
          <h2>{title}</h2>
          <div class="actions">{actions}</div>
        </header>
      )}
      {children}
    </section>
  );
}

/** One of a few options, side by side. */
export function Choice<T extends string>(props: { label: string; options: readonly T[]; value: T; onChange: (value: T) => void }) {
  return (
    <fieldset class="choice" aria-label={props.label}>
      {props.options.map((option) => (
        <button key={option} type="button" aria-pressed={option === props.value} onClick={() => props.onChange(option)}>
          {option}
        </button>
      ))}
    </fieldset>
  );
}

export function Check({ checked, onChange, children }: Children & { checked: boolean; onChange: (checked: boolean) => void }) {
  return (
    <label class="check">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.currentTarget.checked)} />
      {children}
    </label>
  );
}

/** Keeps what is typed away from spell checkers and from the browser's memory of forms. */
export const PRIVATE = { autocomplete: "off", autocapitalize: "none", spellcheck: false } as const;

export function Filter({ label, value, onChange }: { label: string; value: string; onChange: (value: string) => void }) {
  return (
    <div class="filter">
      <Icon name="search" />
      <input
        {...PRIVATE}
        type="search"
        aria-label={label}
        placeholder={label}
        value={value}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </div>
  );
}

export type MenuItem = { name: string; run: () => unknown; isDanger?: boolean } | false | undefined;

/** The less common actions. */
export function Menu({ label, items }: { label: string; items: MenuItem[] }) {
  const id = useId();
  const opener = useRef<HTMLButtonElement>(null);
  const [intention] = useState(() => new Intention());
  const offered = items.filter((item) => !!item);
  if (offered.length === 0) return null;
  const place = (event: Event & { currentTarget: HTMLElement }) => {
    const { bottom, right } = event.currentTarget.getBoundingClientRect();
    const position = { top: `${bottom + scrollY + 4}px`, left: `${Math.max(8, right - 220)}px` };
    Object.assign(document.getElementById(id)?.style ?? {}, position);
  };
  const move = (event: KeyboardEvent) => {
    const buttons = [...(document.getElementById(id)?.querySelectorAll("button") ?? [])];
    const at = buttons.findIndex((one) => one === event.target);
    const next = { ArrowDown: (at + 1) % buttons.length, ArrowUp: Math.max(at, 0) - 1, ...(at >= 0 && { Home: 0, End: -1 }) }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    if (!buttons[0]?.offsetParent) opener.current?.click();
    buttons.at(next)?.focus();
  };
  const choose = (run: () => unknown) => {
    // A dialog gives the focus back to where it was, and the item is hidden by then.
    opener.current?.focus();
    Promise.resolve()
      .then(() => intention.run(run))
      .catch(complain);
  };
  return (
    <>
      <button
        ref={opener}
        type="button"
        class="button square"
        aria-label={label}
        title={label}
        popovertarget={id}
        onClick={place}
        onKeyDown={move}
      >
        <Icon name="more" />
      </button>
      <div id={id} class="menu" popover="auto">
        {offered.map(({ name, run, isDanger }) => (
          <button
            key={name}
            type="button"
            class={isDanger ? "bad" : ""}
            popovertarget={id}
            popovertargetaction="hide"
            onClick={() => choose(run)}
            onKeyDown={move}
          >
            {name}
          </button>
        ))}
      </div>
    </>
  );
}
