// Descriptions of token scopes, and SQL fragments for token statements.
import type { Scope } from '@kalamdb/client/agents';
import { quoteText } from '../../data/catalog.js';

/** The title and description of each scope. */
export const scopes: Record<Scope, [string, string]> = {
  read: ['Read', 'Its user’s own rows, and shared ones that are open to them.'],
  write: ['Change own rows', 'Rows that only its user sees. Every change can be undone.'],
  'write:shared': ['Change shared rows', 'Others can read them: a misled agent could copy private data there.'],
  define: ['Add tables', 'New tables, columns and indexes, whose names everybody sees. That cannot be undone.'],
  topic: ['Use topics', 'Standing queries; for a service or an administrator also the messages of all users.'],
};

export const tokenName = (name: string, user?: string) =>
  quoteText(name) + (user === undefined ? '' : ` FOR USER ${quoteText(user)}`);

/** Returns the SQL options for the hourly row budgets, from form input. An empty string means no limit. */
export const budgetOptions = (reads: string, writes: string) =>
  `MAX_READS = ${reads ? Number(reads) : 'NULL'}, MAX_WRITES = ${writes ? Number(writes) : 'NULL'}`;
