//! The banner of a node that does not serve: why, how old the views are, and what to do.

import { useLayoutEffect, useRef } from "preact/hooks";
import { confirmedAt, cutOff } from "../lib/api.ts";
import { health, isNew } from "../lib/live.ts";
import { useStore } from "../lib/store.ts";
import type { Children } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";

/** Tells the styles its height, so that the navigation stays below it. */
function Banner({ children }: Children) {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => document.body.style.setProperty("--outage", `${element.current?.offsetHeight}px`));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return (
    <div class="outage" role="alert" ref={element}>
      <Icon name="warning" />
      <span>{children}</span>
    </div>
  );
}

export function Outage() {
  const [{ answers, status, node }, isCutOff, at] = [useStore(health), useStore(cutOff), useStore(confirmedAt)];
  if (answers && !isCutOff && (!status || status.serving || (status.initialized ? status.sealed : isNew(status)))) return null;
  const reason = status?.reasons?.[0];
  return (
    <Banner>
      <strong>
        {answers ? `${node} cannot serve: ${reason?.message ?? "it gives no reason"}.` : `${node || "The node"} does not answer.`}
      </strong>{" "}
      {answers && isCutOff && (
        <>
          <b>Read-only, and possibly out of date{at !== null && `: the state of ${new Date(at).toLocaleString()}`}.</b>{" "}
          {reason?.code === "no_majority" ? (
            <>
              Start the missing nodes, or repair the network to them. Only if they are permanently lost, see{" "}
              <code>conclave operator recover --help</code>.{" "}
            </>
          ) : (
            "Try another node, and check this one's disk, network and log. "
          )}
        </>
      )}
      What you have typed is kept, and this page reconnects when the node is back.
    </Banner>
  );
}
