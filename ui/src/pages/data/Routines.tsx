// The sections of the Structure tab that show a table's definition and triggers, and the functions and sequences of its
// namespace. Triggers can be disabled, enabled and dropped, and functions can be dropped.
import { client } from '../../app/server.js';
import { isAdmin } from '../../app/session.js';
import { fullName, quoteName, type Table } from '../../data/catalog.js';
import { useLoad, useSql } from '../../data/load.js';
import { CodeBlock } from '../../parts/Action.js';
import { named } from '../../parts/controls.js';
import { States } from '../../parts/States.js';
import { StepButtons, type Step } from '../../parts/StepForm.js';

const TRIGGERS = `SELECT name, definition FROM system.routines
  WHERE namespace_id = $1 AND table_name = $2 ORDER BY name`;
const FUNCTIONS = `SELECT name, definition FROM system.routines
  WHERE namespace_id = $1 AND table_name IS NULL ORDER BY name`;
const SEQUENCES = `SELECT sequence_name AS name,
    options || CASE WHEN per_user THEN ' PER USER' ELSE '' END AS definition
  FROM system.sequences WHERE namespace_id = $1 ORDER BY name`;

const SIGNATURES = `SELECT proname AS name, pg_get_function_identity_arguments(p.oid) AS args
  FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = pronamespace
  WHERE nspname = $1 OR nspname = 'public' AND $1 = 'default'`;

interface Signature {
  name: string;
  args: string;
}
interface Routine {
  name: string;
  definition: string;
}

/** The definition of a disabled trigger ends with the statement that disables it. */
const isDisabled = ({ definition }: Routine) => / DISABLE TRIGGER "[^"]+"$/.test(definition);

function triggerSteps(table: Table, trigger: Routine): Record<string, Step> {
  const name = quoteName(trigger.name);
  const verb = isDisabled(trigger) ? 'Enable' : 'Disable';
  return {
    [verb]: {
      title: `${verb} trigger`,
      about: 'A disabled trigger does not fire for the writes of any user.',
      sql: () => `ALTER TABLE ${fullName(table)} ${verb.toUpperCase()} TRIGGER ${name}`,
    },
    Drop: {
      title: 'Drop trigger',
      danger: true,
      name: trigger.name,
      sql: () => `DROP TRIGGER ${name} ON ${fullName(table)}`,
    },
  };
}

/** If the function is overloaded, the user must choose one of its signatures. */
function functionSteps({ namespace }: Table, { name }: Routine, signatures: Signature[] = []): Record<string, Step> {
  const overloads = signatures.filter((one) => one.name === name).map((one) => `(${one.args})`);
  const options = { '': 'Choose an overload', ...named(overloads) };
  return {
    Drop: {
      title: 'Drop function',
      danger: true,
      name,
      fields: overloads.length > 1 ? [{ name: 'args', label: 'Arguments', options }] : [],
      sql: ({ args = '' }) => `DROP ROUTINE ${fullName({ namespace, name })}${args}`,
    },
  };
}

interface DefinitionsProps {
  title: string;
  empty: string;
  sql: string;
  params: string[];
  steps?: (one: Routine) => Record<string, Step>;
}

/** Lists the objects that `sql` returns. Each name expands to the object's definition and actions. */
function Definitions({ title, empty, sql, params, steps }: DefinitionsProps) {
  const objects = useSql<Routine>(sql, params);
  return (
    <section>
      <header>
        <h2>{title}</h2>
      </header>
      <States of={objects} empty={<p class="quiet">{empty}</p>}>
        {(all) =>
          all.map((one) => (
            <details key={one.definition.split(';')[0]}>
              <summary>
                <code>{one.name}</code>
                {isDisabled(one) && <span class="quiet"> disabled</span>}
              </summary>
              <CodeBlock text={one.definition} label={one.name} />
              {steps && <StepButtons of={steps(one)} />}
            </details>
          ))
        }
      </States>
    </section>
  );
}

export function Routines({ table }: { table: Table }) {
  const { namespace, name } = table;
  const signatures = useSql<Signature>(SIGNATURES, [namespace]).value;
  return (
    <>
      <Definitions
        title="Triggers"
        empty="No triggers."
        sql={TRIGGERS}
        params={[namespace, name]}
        steps={(one) => triggerSteps(table, one)}
      />
      <Definitions
        title={`Functions in ${namespace}`}
        empty="No functions."
        sql={FUNCTIONS}
        params={[namespace]}
        steps={(one) => functionSteps(table, one, signatures)}
      />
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
