// Descriptions of token scopes, and SQL fragments for token statements.
import type { Scope } from '@kalamdb/client/agents';
import { quoteText } from '../../data/catalog.js';

/** The title and description of each scope. */
export const scopes: Record<Scope, [string, string]> = {
  read: ['Read', 'The user’s own rows, and the shared rows that the user can access.'],
  write: ['Change own rows', 'The user’s private rows. Every change can be undone.'],
  'write:shared': ['Change shared rows', 'Other users can read these rows, so a manipulated agent could leak data.'],
  define: ['Add tables', 'New tables, columns and indexes. All users see their names. This cannot be undone.'],
  topic: ['Use topics', 'For services and administrators, the messages of all users.'],
};

export const tokenName = (name: string, user?: string) =>
  quoteText(name) + (user === undefined ? '' : ` FOR USER ${quoteText(user)}`);

/** Returns the SQL options for the hourly row budgets, from form input. An empty string means no limit. */
export const budgetOptions = (reads: string, writes: string) =>
  `MAX_READS = ${reads ? Number(reads) : 'NULL'}, MAX_WRITES = ${writes ? Number(writes) : 'NULL'}`;
