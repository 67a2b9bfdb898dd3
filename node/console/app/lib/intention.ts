//! What a user means by one press of a button. Its writes get their idempotency keys here, so that pressing the button again
//! after a lost answer repeats the same change, and does not make a second one.
//!
//! Browsers cannot pass a context along a chain of promises, so a request belongs to the intention that began last and still runs.

/** `isUncertain`: an attempt under this key got no answer, so the change may have been made. */
export type Ticket = { key: string; isUncertain: boolean };

/** Ends the work of a user who has stopped waiting for it. */
export class Abandoned extends Error {}

const running: Intention[] = [];

export const currentIntention = (): Intention | undefined => running.at(-1);

/** `crypto.randomUUID` is missing in pages that come over plain HTTP. */
export const newTicket = (): Ticket => ({ key: crypto.getRandomValues(new Uint32Array(4)).join("-"), isUncertain: false });

/** A harm stays the same while its counts and times move on, as those of a busy service do. Digits in a name are kept. */
const withoutFigures = (harm: string): string => harm.replaceAll(/(?<=^|[ (])\d+(-\d\d-\d\dT[\d:.]+Z)?(?=$|[ ),.])/g, "#");

export class Intention {
  /** The tickets of the last run, by request, if that run left a write uncertain. */
  #earlier = new Map<string, Ticket>();
  #tickets = new Map<string, Ticket>();
  #lastWrite: Promise<unknown> | null = null;
  #accepted: string[] = [];
  #abandonment = new AbortController();

  /** Whether the last run may have written at `path`. A check such as "the name is free" then proves nothing. */
  isRepeating(path: string): boolean {
    return [...this.#earlier.keys()].some((request) => request.startsWith(`${path}\n`));
  }

  /** The last write that the running work has sent, if any. */
  get lastWrite(): Promise<unknown> | null {
    return this.#lastWrite;
  }

  /** Aborted when the user stops waiting for this run. */
  get abandonment(): AbortSignal {
    return this.#abandonment.signal;
  }

  /** Runs `work`. `accepted` has the texts of the harms that the user has seen and accepted. */
  async run<T>(work: () => T, accepted: string[] = []): Promise<Awaited<T>> {
    this.#accepted = accepted.flatMap((text) => text.split("\n")).map(withoutFigures);
    this.#abandonment = new AbortController();
    this.#tickets = new Map();
    running.push(this);
    try {
      const result = await work();
      this.#earlier = new Map();
      return result;
    } catch (error) {
      // A run that sent nothing has resolved nothing, so the earlier keys stay.
      if (this.#tickets.size > 0) {
        const isUncertain = this.abandonment.aborted || [...this.#tickets.values()].some((ticket) => ticket.isUncertain);
        this.#earlier = isUncertain ? this.#tickets : new Map();
      }
      throw error;
    } finally {
      running.splice(running.indexOf(this), 1);
      this.#lastWrite = null;
    }
  }

  /** Sends a write by `deliver`. A write with the same `path` and `content` keeps its key from an unresolved run. */
  write<T>(path: string, content: string, deliver: (ticket: Ticket) => Promise<T>): Promise<T> {
    const request = `${path}\n${content}`;
    const isFirstInRun = !this.#tickets.has(request);
    const ticket = (isFirstInRun && this.#earlier.get(request)) || newTicket();
    return this.follow(() => {
      this.#tickets.set(request, ticket);
      const outcome = deliver(ticket);
      this.#lastWrite = outcome;
      return outcome;
    });
  }

  /** Starts a request and waits for it, unless the user stops waiting. So no late answer continues the work. */
  async follow<T>(start: () => Promise<T>): Promise<T> {
    const { abandonment } = this;
    abandonment.throwIfAborted();
    return new Promise((resolve, reject) => {
      abandonment.addEventListener("abort", () => reject(abandonment.reason));
      start().then(resolve, reject);
    });
  }

  accepts(harms: string[]): boolean {
    return harms.length > 0 && harms.every((text) => this.#accepted.includes(withoutFigures(text)));
  }

  abandon(): void {
    this.#abandonment.abort(new Abandoned());
  }
}
