// The sections of the Structure tab that show a table's definition and triggers, and the functions and sequences of its
// namespace.
import { client } from '../../app/server.js';
import { isAdmin } from '../../app/session.js';
import { fullName, type Table } from '../../data/catalog.js';
import { useLoad, useSql } from '../../data/load.js';
import { CodeBlock } from '../../parts/Action.js';
import { States } from '../../parts/States.js';

const TRIGGERS = `SELECT name, definition FROM system.routines
  WHERE namespace_id = $1 AND table_name = $2 ORDER BY name`;
const FUNCTIONS = `SELECT name, definition FROM system.routines
  WHERE namespace_id = $1 AND table_name IS NULL ORDER BY name`;
const SEQUENCES = `SELECT sequence_name AS name,
    options || CASE WHEN per_user THEN ' PER USER' ELSE '' END AS definition
  FROM system.sequences WHERE namespace_id = $1 ORDER BY name`;

/** Lists the objects that `sql` returns. Each name expands to the object's definition. */
function Definitions({ title, empty, sql, params }: { title: string; empty: string; sql: string; params: string[] }) {
  const objects = useSql<{ name: string; definition: string }>(sql, params);
  return (
    <section>
      <header>
        <h2>{title}</h2>
      </header>
      <States of={objects} empty={<p class="quiet">{empty}</p>}>
        {(all) =>
          all.map(({ name, definition }) => (
            <details key={name}>
              <summary>
                <code>{name}</code>
              </summary>
              <CodeBlock text={definition} label={name} />
            </details>
          ))
        }
      </States>
    </section>
  );
}

export function Routines({ table: { namespace, name } }: { table: Table }) {
  return (
    <>
      <Definitions title="Triggers" empty="No triggers." sql={TRIGGERS} params={[namespace, name]} />
      <Definitions title={`Functions in ${namespace}`} empty="No functions." sql={FUNCTIONS} params={[namespace]} />
      <Definitions title={`Sequences in ${namespace}`} empty="No sequences." sql={SEQUENCES} params={[namespace]} />
    </>
  );
}

/** Returns the statements that create the table and its triggers. Only administrators can read the triggers. */
async function readDefinition(table: Table, signal: AbortSignal): Promise<string> {
  const [[created], triggers] = await Promise.all([
    client.sql<{ create_statement: string }>(`SHOW CREATE TABLE ${fullName(table)}`, [], { signal }),
    isAdmin() ? client.sql<{ definition: string }>(TRIGGERS, [table.namespace, table.name], { signal }) : [],
  ]);
  const statements = [created!.create_statement, ...triggers.map((one) => one.definition)];
  return statements.map((sql) => sql.replace(/;?\s*$/, ';')).join('\n');
}

export function Definition({ table }: { table: Table }) {
  const definition = useLoad((signal) => readDefinition(table, signal), [fullName(table)]);
  return (
    <section>
      <header>
        <h2>Definition</h2>
      </header>
      <States of={definition}>{(text) => <CodeBlock text={text} label="CREATE TABLE" />}</States>
    </section>
  );
}
