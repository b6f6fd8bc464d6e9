// Line icons on a grid of 20 by 20. They are decoration: the text next to an icon says the same.

const CIRCLE = "M10 2.5a7.5 7.5 0 1 0 0 15a7.5 7.5 0 1 0 0-15";
const PATHS = {
  overview: "M2 10.5h3.5L8 4l4 12l2.5-5.5H18",
  topics: "M3 5h10m3 0h1M3 10h5m3 0h6M3 15h8m3 0h3",
  groups: "M7.5 4a2.5 2.5 0 1 0 0 5a2.5 2.5 0 1 0 0-5M2.5 16c0-5 10-5 10 0M13 4.2c3 .5 3 4 0 4.6M15 12.5q2.5 1 2.5 3.5",
  clients: "M7 2.5V6m6-3.5V6M4.5 6h11v3a5.5 5 0 0 1-11 0zM10 14v4",
  search: "M9 3a6 6 0 1 0 0 12A6 6 0 1 0 9 3M13.5 13.5l4 4",
  lock: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3M10 12v2",
  rebalance: "M3 6.5h13l-3-3M17 13.5H4l3 3",
  good: `${CIRCLE}M6.8 10.2L9 12.5l4.2-4.8`,
  warning: "M10 3l8 13.5H2zM10 8.5v3M10 14v.1",
  bad: `${CIRCLE}M10 6v4.5M10 13.5v.1`,
  info: `${CIRCLE}M10 9.5V14M10 6.5v.1`,
  system: "M3 4h14v9.5H3zM7 17h6",
  light: "M10 7a3 3 0 1 0 0 6a3 3 0 1 0 0-6M10 2v2m0 12v2M2 10h2m12 0h2M4.5 4.5l1 1m9 9l1 1m0-11l-1 1m-9 9l-1 1",
  dark: "M17 11.5A7 7 0 1 1 8.5 3a6 6 0 0 0 8.5 8.5",
  copy: "M7.5 7.5H17V17H7.5zM4.5 12.5H3V3h9.5v1.5",
  download: "M10 3v10M6 9l4 4l4-4M4 17h12",
  close: "M5 5l10 10M15 5L5 15",
  menu: "M3 5h14M3 10h14M3 15h14",
  chevron: "M8 5l5 5l-5 5",
  arrow: "M10 15V5M6 9l4-4l4 4",
  water: "M2 6q2-2 4 0t4 0t4 0t4 0M2 10q2-2 4 0t4 0t4 0t4 0M2 14q2-2 4 0t4 0t4 0t4 0",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return <svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><path d={PATHS[name]} /></svg>;
}
