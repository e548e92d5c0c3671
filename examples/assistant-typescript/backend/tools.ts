// The assistant's tools. To add one, add an entry. The type `Tool` describes the options.
// A tool has the backend's rights in the user's rows, so never let it run SQL that the model wrote.
import { type Tools, tool } from '@kalamdb/ai/worker';
import { z } from 'zod';
import { searchNotes } from './search';

export const tools: Tools = {
  search_notes: tool({
    description: "Searches the user's uploaded notes.",
    inputSchema: z.object({ query: z.string() }),
    needsApproval: false,
    readOnly: true,
    run: ({ query }, { sql }) => searchNotes(sql, query),
  }),

  add_memory: tool({
    description: 'Remembers a fact about the user for later conversations.',
    inputSchema: z.object({ body: z.string() }),
    run: ({ body }, { sql }) => sql`INSERT INTO app.memories (body) VALUES (${body}) RETURNING id`,
  }),

  delete_memories: tool({
    description: 'Forgets the memories that have these ids.',
    inputSchema: z.object({ ids: z.array(z.string()).max(20) }),
    preview: ({ ids }, { sql }) => sql`SELECT body FROM app.memories WHERE id::text = ANY(${ids})`,
    run: ({ ids }, { sql }) => sql`DELETE FROM app.memories WHERE id::text = ANY(${ids}) RETURNING id`,
  }),
};
