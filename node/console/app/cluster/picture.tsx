//! Draws the nodes: in a box for each zone, or else in a ring. The table beside it says the same in words.

import type { Tone } from "../ui/basics.tsx";

type Node = { id: string; zone?: string; role: string; title: string; state: string; tone: Tone };
type Placed = { node: Node; x: number; y: number };

function Disc({ node: { id, role, title, state, tone }, x, y }: Placed) {
  const note = tone === "good" ? title !== "voter" && title : state;
  return (
    <g class={`${tone} ${role}`} transform={`translate(${x} ${y})`}>
      <circle r={27} />
      <text y={note ? 0 : 5}>{id.length > 7 ? `…${id.slice(-6)}` : id}</text>
      <text y={12} class="role">
        {note}
      </text>
    </g>
  );
}

function Ring({ nodes }: { nodes: Node[] }) {
  const placed = nodes.map((node, at) => {
    const angle = (2 * Math.PI * at) / nodes.length;
    const radius = nodes.length > 1 ? 1 : 0;
    return {
      node,
      x: 150 + radius * 105 * Math.sin(angle),
      y: (nodes.length === 3 ? 135 : 115) - radius * (nodes.length === 3 ? 88 : 72) * Math.cos(angle),
    };
  });
  const leader = placed.find(({ node }) => node.role === "leader");
  return (
    <svg class="picture" viewBox="0 0 300 240" aria-hidden="true">
      {leader && placed.map(({ node, x, y }) => <line key={node.id} class={node.tone} x1={leader.x} y1={leader.y} x2={x} y2={y} />)}
      {placed.map((one) => (
        <Disc key={one.node.id} {...one} />
      ))}
    </svg>
  );
}

export function Picture({ nodes }: { nodes: Node[] }) {
  if (!nodes.some(({ zone }) => zone)) return <Ring nodes={nodes} />;
  return (
    <div class="zones" aria-hidden="true">
      {[...new Set(nodes.map(({ zone }) => zone))].map((zone) => (
        <div key={zone}>
          <strong>{zone || "no zone"}</strong>
          {nodes
            .filter((node) => node.zone === zone)
            .map((node) => (
              <svg key={node.id} class="picture" viewBox="0 0 64 64">
                <Disc node={node} x={32} y={32} />
              </svg>
            ))}
        </div>
      ))}
    </div>
  );
}
