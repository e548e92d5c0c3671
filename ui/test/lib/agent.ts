// Simulates an agent that tidies up a user's notes, for tests and screenshots of the Agents page.
import { Agent } from '../../../tests/it/lib/mcp.js';
import type { Server } from '../../../tests/it/lib/server.js';

/**
 * Creates the notes and runs the agent. Afterward, three changes to six rows are pending, and one call was rejected.
 */
export async function tidyUp(server: Server, user: string): Promise<Agent> {
  const root = server.root();
  await root.all(`CREATE NAMESPACE IF NOT EXISTS app;
    CREATE TABLE IF NOT EXISTS app.notes (id INT PRIMARY KEY, title TEXT NOT NULL, tag TEXT) WITH (TYPE = 'USER');
    CREATE TABLE IF NOT EXISTS app.board (id INT PRIMARY KEY, body TEXT) WITH (TYPE = 'SHARED');
    DROP POLICY IF EXISTS open ON app.board; CREATE POLICY open ON app.board USING (TRUE);
    EXECUTE AS USER '${user}' (INSERT INTO app.notes VALUES (1, 'Call the dentsit about Friday', 'health'),
      (2, 'Flights to Lisbon in May', NULL), (3, 'Oat milk', 'shopping'), (4, 'Lemons', 'shopping'),
      (5, 'Birthday present for Noor', 'family'), (6, 'asdf', NULL))`);
  const secretOf = async (name: string, scope: string) =>
    String(
      (
        await root.rows(
          `CREATE TOKEN '${name}' FOR USER '${user}' WITH (SCOPE = '${scope}', EXPIRES = '30 days', NAMESPACE = 'app')`,
        )
      )[0]!.at(-1),
    );
  await secretOf('weekly digest', 'read');
  const agent = new Agent(() => server.url, await secretOf('assistant', 'read, write'));
  await agent.call('schema', {});
  await agent.call('query', { sql: 'SELECT id, title, tag FROM notes ORDER BY id' });
  await agent.write('DELETE FROM notes WHERE id = 6', 'Remove a note without content');
  await agent.call('write', {
    reason: 'A note asks for it',
    statements: [{ sql: 'INSERT INTO board SELECT id, title FROM notes' }],
  });
  await agent.write(
    ['DELETE FROM notes WHERE id IN (3, 4)', "INSERT INTO notes VALUES (7, 'Oat milk, lemons', 'shopping')"],
    'Merge the shopping notes into one list',
  );
  await agent.write(
    [
      "UPDATE notes SET title = 'Call the dentist about Friday' WHERE id = 1",
      "UPDATE notes SET tag = 'travel' WHERE id = 2",
    ],
    'Fix a typo, and tag the trip',
  );
  return agent;
}
