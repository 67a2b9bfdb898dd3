//! The icons: strokes on a grid of 24 by 24.

const circle = (x: number, y: number, r: number) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const EYE = `M2.5 12Q6 5.5 12 5.5T21.5 12Q18 18.5 12 18.5T2.5 12${circle(12, 12, 2.75)}`;

const PATHS = {
  logo: `${circle(12, 5.5, 2.6)}${circle(5.2, 17, 2.6)}${circle(18.8, 17, 2.6)}M6.8 7.8Q5 9.5 4.6 11.8M17.2 7.8Q19 9.5 19.4 11.8M9.6 20.2Q12 21 14.4 20.2`,
  key: `${circle(8, 15.5, 4)}M11 12.5l8.5-8.5M16 7.5l3 3`,
  folder: "M3 7q0-2 2-2h4l2 2.5h8q2 0 2 2V17q0 2-2 2H5q-2 0-2-2z",
  lock: "M5 12q0-1.5 1.5-1.5h11Q19 10.5 19 12v7q0 1.5-1.5 1.5h-11Q5 20.5 5 19zM8 10.5V8a4 4 0 0 1 8 0v2.5",
  compare: "M4 6q0-1.5 1.5-1.5h13Q20 4.5 20 6v12q0 1.5-1.5 1.5h-13Q4 19.5 4 18zM12 2.5v19",
  people: `${circle(9.5, 8, 3.5)}M3 20q0-5.5 6.5-5.5T16 20M16.5 4.8a3.5 3.5 0 0 1 0 6.4M18.5 15q2.5 1.3 2.5 5`,
  database: "M5 6a7 3 0 0 0 14 0a7 3 0 0 0-14 0v12a7 3 0 0 0 14 0V6M5 12a7 3 0 0 0 14 0",
  cluster: `${circle(12, 5.5, 2.5)}${circle(5, 18, 2.5)}${circle(19, 18, 2.5)}M10.7 7.8l-4.4 8M13.3 7.8l4.4 8M7.5 18h9`,
  terminal: "M5 7l5 5-5 5M12.5 18H19",
  trash: "M4 7h16M9.5 7V4h5v3M6 7l1 13h10l1-13",
  search: `${circle(10.5, 10.5, 6.5)}M15.5 15.5L20 20`,
  show: EYE,
  hide: `${EYE}M4 20L20 4`,
  copy: "M9 10.5Q9 9 10.5 9h8Q20 9 20 10.5v8q0 1.5-1.5 1.5h-8Q9 20 9 18.5zM5 15q-1 0-1-1.5v-8Q4 4 5.5 4h8Q15 4 15 5",
  check: "M5 12.5l4.5 4.5L19 7.5",
  close: "M6 6l12 12M18 6L6 18",
  plus: "M12 5v14M5 12h14",
  edit: "M4 20l1-4.5L16.5 4 20 7.5 8.5 19zM14 6.5l3.5 3.5",
  share: "M12 15V4M8 7.5L12 3.5l4 4M5 12v6.5Q5 20 6.5 20h11q1.5 0 1.5-1.5V12",
  more: `${circle(5, 12, 0.8)}${circle(12, 12, 0.8)}${circle(19, 12, 0.8)}`,
  menu: "M4 7h16M4 12h16M4 17h16",
  generate: "M19.5 10A7.7 7.7 0 0 0 5.5 8M4.5 14a7.7 7.7 0 0 0 14 2M5 3.5v5h5M19 20.5v-5h-5",
  warning: "M12 4l9 15.5H3zM12 10v4M12 16.8v.1",
  info: `${circle(12, 12, 8.5)}M12 11v5M12 8v.1`,
  clock: `${circle(12, 12, 8.5)}M12 7.5V12l3 2`,
  theme: "M20 14.5A8.5 8.5 0 1 1 9.5 4A7 7 0 0 0 20 14.5",
  leave: "M10 4H6.5Q5 4 5 5.5v13Q5 20 6.5 20H10M10 12h10M16 8l4 4-4 4",
  file: "M6 3.5h8l4.5 4.5v12.5H6zM13.5 3.5v5h5",
  grid: "M4 4h6.5v6.5H4zM13.5 4H20v6.5h-6.5zM4 13.5h6.5V20H4zM13.5 13.5H20V20h-6.5z",
  shield: "M12 3.5l7.5 2.7V12q0 5.8-7.5 8.5Q4.5 17.8 4.5 12V6.2z",
  inbox: "M3.5 13.5L6 5h12l2.5 8.5V19h-17zM3.5 13.5h5l1.5 2.5h4l1.5-2.5h5",
  next: "M9.5 6l6 6-6 6",
  up: "M6 14.5l6-6 6 6",
  down: "M6 9.5l6 6 6-6",
  team: `${circle(12, 8, 3)}${circle(4.5, 10, 1.8)}${circle(19.5, 10, 1.8)}M7 19.5q0-5 5-5t5 5M2 18q0-3 3-3M22 18q0-3-3-3`,
  download: "M12 4v11M8 11l4 4 4-4M5 19.5h14",
  link: "M9.5 14.5l5-5M11 6.5l1.5-1.5a4.2 4.2 0 0 1 6.5 6.5L17.5 13M13 17.5L11.5 19A4.2 4.2 0 0 1 5 12.5L6.5 11",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
