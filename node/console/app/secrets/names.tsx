//! The names in a folder. Only the rows on the screen exist, so that a folder of any size scrolls and filters at once.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { ListKvV2DetailedMetadataByPathResponse, SecretMetadata } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import type { Data } from "../lib/derived.ts";
import { isDeleted, type Place, secretLink } from "../lib/kv.ts";
import { useSettled } from "../lib/load.ts";
import { Author } from "../ui/author.tsx";
import { Badge, Badges, Time } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";

/** As `.names li` in the styles. */
const ROW_PX = 44;
const ROWS_BEYOND = 10;
const DETAILS_AT_ONCE = 200;

type Details = Map<string, SecretMetadata | null>;
type Listed = Data<ListKvV2DetailedMetadataByPathResponse>;

/** The metadata of the `visible` names, which are some of `all`. What was fetched is shown until it is fetched anew. */
function useDetails(place: Place, all: string[], visible: string[], isAllowed: boolean): Details {
  const [known, setKnown] = useState({ of: all, fresh: new Set<string>(), details: new Map() as Details });
  const lacking = visible.find((name) => !name.endsWith("/") && !(known.of === all && known.fresh.has(name)));
  const wanted = useSettled(lacking, 60);
  useEffect(() => {
    if (!isAllowed || wanted === undefined) return;
    const query = { list: true, limit: DETAILS_AT_ONCE, after: all[all.indexOf(wanted) - 1] };
    const keep = (found: Listed | null) =>
      setKnown((old) => {
        const entries = [[wanted, null] as const, ...Object.entries(found?.key_info ?? {})];
        const fresh = new Set([...(old.of === all ? old.fresh : []), ...entries.map(([name]) => name)]);
        return { of: all, fresh, details: new Map([...old.details, ...entries]) };
      });
    // Without details the names are still of use.
    read<Listed>(place.api("detailed-metadata"), query)
      .catch(unless(null, "missing"))
      .then(keep, () => null);
  }, [wanted, all, isAllowed]);
  return known.details;
}

function Summary({ metadata }: { metadata: SecretMetadata }) {
  const newest = metadata.versions[metadata.current_version];
  return (
    <>
      {newest && (isDeleted(newest) || newest.destroyed) && <Badge tone="warn">deleted</Badge>}
      <Badges
        names={Object.entries(metadata.custom_metadata ?? {})
          .slice(0, 2)
          .map(([name, value]) => `${name}: ${value}`)}
      />
      <span class="by">{newest?.created_by?.actor && <Author of={newest.created_by.actor} />}</span>
      <span class="version">{newest && `v${metadata.current_version}`}</span>
      <Time at={newest?.created_time ?? metadata.updated_time} />
    </>
  );
}

export function Names({ place, all, names, hasDetails }: { place: Place; all: string[]; names: string[]; hasDetails: boolean }) {
  const list = useRef<HTMLUListElement>(null);
  const [[top, count], setWindow] = useState<[number, number]>([0, 40]);
  useLayoutEffect(() => {
    const measure = () =>
      setWindow([Math.floor(-(list.current?.getBoundingClientRect().top ?? 0) / ROW_PX), Math.ceil(innerHeight / ROW_PX)]);
    measure();
    for (const type of ["scroll", "resize"]) addEventListener(type, measure);
    return () => ["scroll", "resize"].forEach((type) => removeEventListener(type, measure));
  }, [names]);
  const first = Math.max(0, Math.min(top, names.length - count) - ROWS_BEYOND);
  const visible = names.slice(first, first + count + 2 * ROWS_BEYOND);
  const details = useDetails(place, all, visible, hasDetails);
  return (
    <ul
      ref={list}
      class="names"
      aria-label="Folders and secrets"
      style={{ height: `${names.length * ROW_PX}px`, paddingTop: `${first * ROW_PX}px` }}
    >
      {visible.map((name, at) => {
        const metadata = details.get(name);
        return (
          <li key={name} aria-posinset={first + at + 1} aria-setsize={names.length}>
            <a href={secretLink(place.path + name)} class={name.endsWith("/") ? "folder" : ""}>
              <Icon name={name.endsWith("/") ? "folder" : "key"} />
              <span class="name">{name}</span>
              {metadata && !name.endsWith("/") && <Summary metadata={metadata} />}
            </a>
          </li>
        );
      })}
    </ul>
  );
}
