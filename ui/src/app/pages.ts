// The list of pages. To add a page, add an entry here and a file or directory in src/pages/. Pages are loaded lazily.
import type { ComponentType } from 'preact';
import type { IconName } from '../parts/Icon.js';

export interface PageInfo {
  /** First segment of the route, such as `jobs` in `#/jobs`. */
  path: string;
  title: string;
  icon: IconName;
  /** The key that opens the page when it is pressed after `g`. */
  key: string;
  /** If true, the sidebar leaves a gap above this entry. */
  apart?: boolean;
  /** If true, only the dba and system roles can see the page. */
  admin?: boolean;
  load: () => Promise<{ default: ComponentType }>;
}

export const pages: PageInfo[] = [
  {
    path: 'overview',
    title: 'Overview',
    icon: 'overview',
    key: 'o',
    admin: true,
    load: () => import('../pages/overview/index.js'),
  },
  { path: 'sql', title: 'SQL', icon: 'sql', key: 's', load: () => import('../pages/sql/index.js') },
  { path: 'data', title: 'Data', icon: 'data', key: 'd', load: () => import('../pages/data/index.js') },
  { path: 'agents', title: 'Agents', icon: 'agents', key: 'n', load: () => import('../pages/agents/index.js') },
  {
    path: 'live',
    title: 'Live queries',
    icon: 'live',
    key: 'l',
    admin: true,
    load: () => import('../pages/live/index.js'),
  },
  {
    path: 'topics',
    title: 'Topics',
    icon: 'topics',
    key: 't',
    admin: true,
    load: () => import('../pages/topics/index.js'),
  },
  {
    path: 'connectors',
    title: 'Connectors',
    icon: 'connectors',
    key: 'w',
    admin: true,
    load: () => import('../pages/connectors.js'),
  },
  {
    path: 'jobs',
    title: 'Jobs',
    icon: 'jobs',
    key: 'j',
    apart: true,
    admin: true,
    load: () => import('../pages/jobs/index.js'),
  },
  {
    path: 'schedules',
    title: 'Scheduled jobs',
    icon: 'schedules',
    key: 'h',
    admin: true,
    load: () => import('../pages/schedules.js'),
  },
  {
    path: 'migrations',
    title: 'Migrations',
    icon: 'migrations',
    key: 'i',
    admin: true,
    load: () => import('../pages/migrations.js'),
  },
  {
    path: 'backups',
    title: 'Backups',
    icon: 'backups',
    key: 'b',
    admin: true,
    load: () => import('../pages/backups.js'),
  },
  {
    path: 'storage',
    title: 'Storage',
    icon: 'storage',
    key: 'k',
    admin: true,
    load: () => import('../pages/storage/index.js'),
  },
  {
    path: 'users',
    title: 'Users',
    icon: 'users',
    key: 'u',
    admin: true,
    load: () => import('../pages/users/index.js'),
  },
  {
    path: 'allowed',
    title: 'Allowed statements',
    icon: 'allowed',
    key: 'p',
    admin: true,
    load: () => import('../pages/allowed.js'),
  },
  { path: 'requests', title: 'Requests', icon: 'requests', key: 'q', load: () => import('../pages/requests.js') },
  {
    path: 'metrics',
    title: 'Metrics',
    icon: 'metrics',
    key: 'm',
    admin: true,
    load: () => import('../pages/metrics/index.js'),
  },
  {
    path: 'audit',
    title: 'Audit log',
    icon: 'audit',
    key: 'a',
    admin: true,
    load: () => import('../pages/audit.js'),
  },
  { path: 'logs', title: 'Server log', icon: 'logs', key: 'e', admin: true, load: () => import('../pages/logs.js') },
  {
    path: 'cluster',
    title: 'Cluster',
    icon: 'cluster',
    key: 'c',
    admin: true,
    load: () => import('../pages/cluster/index.js'),
  },
  {
    path: 'settings',
    title: 'Settings',
    icon: 'settings',
    key: ',',
    admin: true,
    load: () => import('../pages/settings.js'),
  },
];
