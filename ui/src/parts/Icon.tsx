// The console's own icons. Each is a single path with a 1.4 px stroke on a 16 px grid.
const paths = {
  overview: 'M2 9h3l2-5 2.5 8L11.5 7.5 14 9',
  sql: 'M3 4l3.5 4L3 12M8.5 12H13',
  data: 'M2.5 3.5h11v9h-11zM2.5 6.8h11M6.2 6.8v5.7',
  agents: 'M7 3c.4 3.2 1.8 4.6 5 5-3.2.4-4.6 1.8-5 5-.4-3.2-1.8-4.6-5-5 3.2-.4 4.6-1.8 5-5zM12.5 2v3M11 3.5h3',
  live: 'M4.8 11.2a4.5 4.5 0 010-6.4M11.2 4.8a4.5 4.5 0 010 6.4M8 8h.01',
  connectors: 'M6 2v3M10 2v3M4 5h8v2a4 4 0 0 1-8 0zM8 11v3',
  topics: 'M3 4.5h10M3 8h7M3 11.5h10',
  jobs: 'M8 4.5V8l2.3 1.6M8 2.2a5.8 5.8 0 110 11.6A5.8 5.8 0 018 2.2z',
  schedules: 'M2.5 3.5h11v10h-11zM2.5 6.8h11M5.5 2v3M10.5 2v3',
  migrations: 'M2.5 13h3.5V9.5h3.5V6H13V2.5',
  backups: 'M2.5 3.5h11v3h-11zM3.5 6.5v6.5h9V6.5M8 8v3.2M6.4 9.8L8 11.4l1.6-1.6',
  storage:
    'M2.5 5c0-1.3 2.5-2 5.5-2s5.5.7 5.5 2-2.5 2-5.5 2-5.5-.7-5.5-2zM2.5 5v6c0 1.3 2.5 2 5.5 2s5.5-.7 5.5-2V5' +
    'M2.5 8c0 1.3 2.5 2 5.5 2s5.5-.7 5.5-2',
  users: 'M8 7.8a2.6 2.6 0 100-5.2 2.6 2.6 0 000 5.2zM3 13.4c.4-2.5 2.4-3.8 5-3.8s4.6 1.3 5 3.8',
  allowed: 'M8 2l5 2v4c0 3-2 5-5 6-3-1-5-3-5-6V4zM6 8l1.5 1.5L10 6.5',
  requests: 'M2.5 5.5h10M9.5 2.5l3 3-3 3M13.5 10.5h-10M6.5 7.5l-3 3 3 3',
  metrics: 'M3 13V8.5M6.4 13V5M9.7 13V7M13 13V3',
  audit: 'M4 2.5h6l2.5 2.5v8.5H4zM6 7h4.5M6 9.7h4.5',
  logs: 'M3 3.5h10M3 6.5h6M3 9.5h10M3 12.5h4',
  cluster:
    'M8 6.3a1.9 1.9 0 100-3.8 1.9 1.9 0 000 3.8zM4 13.5a1.9 1.9 0 100-3.8 1.9 1.9 0 000 3.8zM12 13.5a1.9 1.9' +
    ' 0 100-3.8 1.9 1.9 0 000 3.8zM7 6l-2 3.8M9 6l2 3.8',
  settings:
    'M3 5h5M11.5 5H13M3 11h1.5M8 11h5M9.7 6.7a1.7 1.7 0 100-3.4 1.7 1.7 0 000 3.4zM6.3 12.7a1.7 1.7 0 100-3.4' +
    ' 1.7 1.7 0 000 3.4z',
  filter: 'M2.5 4.5h11M4.7 8h6.6M6.8 11.5h2.4',
  find: 'M7 11.5a4.5 4.5 0 100-9 4.5 4.5 0 000 9zM10.3 10.3L13.5 13.5',
  table: 'M2.5 3.5h11v9h-11zM2.5 6.8h11',
  view:
    'M2 8c1.5-2.7 3.5-4 6-4s4.5 1.3 6 4c-1.5 2.7-3.5 4-6 4s-4.5-1.3-6-4zM8 9.7a1.7 1.7 0 100-3.4 1.7 1.7 0' +
    ' 000 3.4z',
  down: 'M4.5 6.5L8 10l3.5-3.5',
  right: 'M6.5 4.5L10 8l-3.5 3.5',
  plan: 'M3 3.5h4v3H3zM9 9.5h4v3H9zM5 6.5V11h4',
  plus: 'M8 3.5v9M3.5 8h9',
  close: 'M4.5 4.5l7 7M11.5 4.5l-7 7',
  menu: 'M2.5 4.5h11M2.5 8h11M2.5 11.5h11',
  history: 'M3 8a5 5 0 105-5C6 3 4.5 4 3.5 5.5M3.3 2.8v2.9h2.9M8 5.5V8l1.8 1.2',
  save: 'M4.5 2.5h7v11L8 10.8l-3.5 2.7z',
  out: 'M8 2.5v7.5M5 7l3 3 3-3M3 13.5h10',
  into: 'M8 10V2.5M5 5.5l3-3 3 3M3 13.5h10',
  leave: 'M6.5 3h-3v10h3M9.8 5.2L12.6 8l-2.8 2.8M12.3 8H6.5',
  copy: 'M5.5 5.5v-3h8v8h-3M2.5 5.5h8v8h-8z',
  check: 'M3.5 8.5l3 3 6-7',
  again: 'M13 8a5 5 0 11-1.5-3.5M12.7 2v2.9H9.8',
  undo: 'M5.8 3L3 5.8l2.8 2.8M3.3 5.8h6.1a3.6 3.6 0 010 7.2H6',
  more: 'M3.5 8h.01M8 8h.01M12.5 8h.01',
  warning: 'M8 2.5l6 11H2zM8 6.8v3M8 11.7h.01',
  sun:
    'M8 10.5a2.5 2.5 0 100-5 2.5 2.5 0 000 5zM8 1.8v1.4M8 12.8v1.4M1.8 8h1.4M12.8 8h1.4M3.6 3.6l1 1M11.4' +
    ' 11.4l1 1M3.6 12.4l1-1M11.4 4.6l1-1',
  moon: 'M13 9.5A5.5 5.5 0 016.5 3 5.5 5.5 0 1013 9.5z',
  half: 'M8 2.5a5.5 5.5 0 100 11zM8 2.5a5.5 5.5 0 010 11',
  bin: 'M3 4.5h10M6 4.5v-2h4v2M4.3 4.5l.7 9h6l.7-9',
  edit: 'M10.5 3l2.5 2.5L6 12.5l-3.2.7.7-3.2z',
  key: 'M5.5 13a2.5 2.5 0 100-5 2.5 2.5 0 000 5zM7.3 8.7L13 3M11 5l1.8 1.8',
} as const;

export type IconName = keyof typeof paths;

/** A decorative icon, which is hidden from screen readers. */
export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}

export function Logo() {
  return (
    <svg class="logo" viewBox="0 0 22 22" aria-hidden="true">
      <rect width="22" height="22" rx="6" />
      <path pathLength="1" d="M6 14.5c2.2 1.8 4.6 1.6 5.4-.6.9-2.5-1.6-3.3-1.2-5.4.3-1.7 2-2.5 3.6-1.7" />
      <path d="M14.8 14.8h.01" />
    </svg>
  );
}
