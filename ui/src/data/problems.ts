// Loads system.problems. The server detects the problems; the console only displays them.
import { useSql, type Loaded } from './load.js';

export interface Problem {
  severity: 'critical' | 'warning';
  problem: string;
  subject: string | null;
  message: string;
  since: Date | null;
  what_to_do: string;
  /** An SQL statement that shows the details of the problem. */
  look_at: string;
  /** Route of the related console page, such as `topics/chat.events/groups/search`. */
  page: string;
}

export const useProblems = (): Loaded<Problem[]> =>
  useSql<Problem>('SELECT * FROM system.problems', [], { live: true });
