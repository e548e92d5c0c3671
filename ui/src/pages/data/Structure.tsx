// The Structure tab: a table's columns, indexes, constraints and schema versions, with forms to change them. Forms for
// changes that scan the whole table show a warning.
import { useState } from 'preact/hooks';
import { go, href } from '../../app/route.js';
import { isAdmin, isUser } from '../../app/session.js';
import { as, chosenUser, tableHref, withChosenUser } from '../../data/asUser.js';
import {
  fullName,
  isSystemColumn,
  quoteName,
  quoteText,
  tables,
  type Table as DataTable,
  typedSql,
} from '../../data/catalog.js';
import { types } from '../../data/functions.js';
import { useSql } from '../../data/load.js';
import { counted, exactInterval } from '../../data/format.js';
import { userName } from '../../data/users.js';
import { StepForm, type Step } from '../../parts/StepForm.js';
import { Button } from '../../parts/controls.js';
import { Menu, type MenuItem } from '../../parts/Dialog.js';
import { States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';
import { Timestamp } from '../../parts/Time.js';
import { histories } from './NewTable.js';
import { Privileges } from './Privileges.js';
import { Quotas } from './Quotas.js';
import { Definition, Routines } from './Routines.js';
import { nameOf } from './url.js';
import { hasVersions } from './select.js';

interface ColumnInfo {
  column_name: string;
  data_type: string;
  is_nullable: boolean;
  is_primary_key: boolean;
  column_default: string | null;
  column_comment: string | null;
}
interface Index {
  index_name: string;
  columns: string;
  is_unique: boolean;
  is_primary: boolean;
  state: string;
  method: 'btree' | 'text' | 'hnsw';
}
interface Version {
  column_name: string;
  schema_version: number;
  change: string | null;
  created_at: Date;
}

const scanWarning = 'Scans the whole table and blocks writes until it finishes.';

const accessLevels = {
  PRIVATE: 'Private: service, dba and system, and users by policy',
  RESTRICTED: 'Restricted: the same as private',
  PUBLIC: 'Public: all users',
  DBA: 'DBA: dba and system',
};

/** Returns false for the role `user`, which cannot change the schema. */
const canAlter = () => !isUser();

function constraintOf(column: ColumnInfo): string {
  if (column.is_primary_key) {
    return 'primary key';
  }
  return column.is_nullable ? '' : 'not null';
}

function columnSteps(table: string, column: ColumnInfo): Step[] {
  const name = quoteName(column.column_name);
  const alter = `ALTER TABLE ${table}`;
  const isGenerated = column.column_default?.startsWith('GENERATED ALWAYS');
  return [
    {
      title: 'Rename',
      edits: true,
      fields: [{ name: 'to', label: 'New name', value: column.column_name }],
      sql: ({ to }) => `${alter} RENAME COLUMN ${name} TO ${quoteName(to!)}`,
    },
    {
      title: 'Change type',
      edits: true,
      fields: [{ name: 'type', label: 'Type', value: column.data_type, proposals: types, hint: scanWarning }],
      sql: ({ type }) =>
        `${alter} ALTER COLUMN ${name} TYPE ${typedSql(type!)}${isGenerated ? '' : ` USING ${name}::${type}`}`,
    },
    {
      title: 'Set default',
      edits: true,
      fields: [
        {
          name: 'value',
          label: 'Default',
          value: column.column_default ?? '',
          optional: true,
          hint: "An expression, such as NOW() or 'new'. Leave empty for no default.",
        },
      ],
      sql: ({ value }) => `${alter} ALTER COLUMN ${name} ${value ? `SET DEFAULT ${value}` : 'DROP DEFAULT'}`,
    },
    column.is_nullable
      ? { title: 'Set NOT NULL', about: scanWarning, sql: () => `${alter} ALTER COLUMN ${name} SET NOT NULL` }
      : { title: 'Allow NULL', sql: () => `${alter} ALTER COLUMN ${name} DROP NOT NULL` },
    {
      title: 'Comment',
      edits: true,
      fields: [{ name: 'text', label: 'Comment', value: column.column_comment ?? '', optional: true }],
      sql: ({ text }) => `COMMENT ON COLUMN ${table}.${name} IS ${text ? quoteText(text) : 'NULL'}`,
    },
    {
      title: 'Drop column',
      danger: true,
      name: column.column_name,
      about: 'All data in it is deleted.',
      sql: () => `${alter} DROP COLUMN ${name}`,
    },
  ];
}

/**
 * Updates the cached catalog after a rename or drop, and navigates away, so that no component queries the old name
 * before the catalog is reloaded.
 */
function leave(old: DataTable, now?: DataTable): void {
  const replacement = now ? [now] : [];
  tables.value = tables.peek()!.flatMap((one) => (fullName(one) === fullName(old) ? replacement : [one]));
  go(now ? tableHref(now, 'structure') : withChosenUser(href('data')), { replace: true });
}

/** Returns the actions on the whole table that the account's role allows. */
function stepsOf(table: DataTable): Step[] {
  const name = fullName(table);
  const user = chosenUser(table);
  const owner = user === undefined ? 'your own rows' : `the rows of ${userName(user)}`;
  const steps: (Step | false)[] = [
    canAlter() && {
      title: 'Rename table',
      edits: true,
      fields: [{ name: 'to', label: 'New name', value: table.name }],
      sql: ({ to }) => `ALTER TABLE ${name} RENAME TO ${quoteName(to!)}`,
      then: ({ to }) => leave(table, { ...table, name: to! }),
    },
    canAlter() && {
      title: 'Comment on table',
      edits: true,
      fields: [{ name: 'text', label: 'Comment', value: table.comment, optional: true }],
      sql: ({ text }) => `COMMENT ON TABLE ${name} IS ${text ? quoteText(text) : 'NULL'}`,
    },
    canAlter() &&
      table.kind === 'shared' && {
        title: 'Change access level',
        edits: true,
        fields: [{ name: 'level', label: 'Readable by', value: table.accessLevel, options: accessLevels }],
        sql: ({ level }) => `ALTER TABLE ${name} SET ACCESS LEVEL ${level}`,
      },
    (canAlter() || table.isPartitioned) && {
      title: 'Truncate table',
      danger: true,
      name: table.name,
      about: table.isPartitioned ? `Only ${owner} are deleted.` : 'All rows are deleted.',
      sql: () => as(user, `TRUNCATE TABLE ${name}`),
    },
    isAdmin() && {
      title: 'Drop table',
      danger: true,
      name: table.name,
      about: 'The rows of all users are deleted.',
      sql: () => `DROP TABLE ${name}`,
      then: () => leave(table),
    },
  ];
  return steps.filter((step) => step !== false);
}

export function Structure({ table }: { table: DataTable }) {
  const name = fullName(table);
  const [step, setStep] = useState<Step>();
  const isStored = hasVersions(table);
  const columns = useSql<ColumnInfo>(`DESCRIBE TABLE ${name}`);
  const toItem = (one: Step): MenuItem => ({ title: one.title, danger: one.danger, run: () => setStep(one) });

  const tableSteps = stepsOf(table);

  return (
    <div class="structure">
      <section>
        <header>
          <h2>Columns</h2>
          <span class="grow" />
          {isStored && canAlter() && (
            <Button icon="plus" onClick={() => setStep(addColumn(name))}>
              Add column
            </Button>
          )}
          {isStored && tableSteps.length > 0 && <Menu title="Table" icon="more" items={tableSteps.map(toItem)} />}
        </header>
        <States of={columns}>
          {(all) => (
            <Table
              label="Columns"
              rows={all.filter(({ column_name: one }) => !/^(_seq|_deleted)$/.test(one))}
              keyOf={({ column_name: one }) => one}
              columns={[
                { title: 'Column', show: (one) => <code>{one.column_name}</code> },
                { title: 'Type', show: (one) => <code class="quiet">{one.data_type.toLowerCase()}</code> },
                {
                  title: 'Constraint',
                  show: constraintOf,
                },
                { title: 'Default', spare: true, show: (one) => <code class="quiet">{one.column_default}</code> },
                {
                  title: all.some((one) => one.column_comment) ? 'Comment' : '',
                  wide: true,
                  spare: true,
                  show: (one) => one.column_comment,
                },
                ...(isStored && canAlter()
                  ? [
                      {
                        title: '',
                        show: (one: ColumnInfo) => (
                          <Menu
                            title={`Change ${one.column_name}`}
                            icon="more"
                            bare
                            items={columnSteps(name, one).map(toItem)}
                          />
                        ),
                      },
                    ]
                  : []),
              ]}
            />
          )}
        </States>
      </section>
      {/user|shared/.test(table.kind) && <History table={table} start={setStep} />}
      {/user|shared/.test(table.kind) && <Quotas table={table} start={setStep} />}
      {isStored && isAdmin() && <Privileges table={table} start={setStep} />}
      {isStored && <Constraints table={table} start={setStep} />}
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </div>
  );
}

function History({ table, start }: { table: DataTable; start: (step: Step) => void }) {
  const retention = table.historySeconds && exactInterval(table.historySeconds);
  const change: Step = {
    title: 'Change history',
    edits: true,
    fields: [
      {
        name: 'time',
        label: 'Retention period',
        value: retention || (table.ignoresHistory ? 'ignore' : 'off'),
        proposals: ['off', 'ignore', ...histories],
        optional: true,
        hint: 'For example: 7 days. With off, history is kept only for changes by agents. With ignore, an undo may also skip this table.',
      },
    ],
    sql: ({ time }) => `ALTER TABLE ${fullName(table)} SET (HISTORY = ${quoteText(time || 'off')})`,
  };
  return (
    <section>
      <header>
        <h2>History</h2>
        <span class="grow" />
        {canAlter() && (
          <Button icon="history" onClick={() => start(change)}>
            Change
          </Button>
        )}
      </header>
      <p class="quiet">
        {retention
          ? `Earlier row versions are kept for ${retention}. You can view them and undo changes.`
          : 'History is off. Only changes by agents can be undone.'}
      </p>
    </section>
  );
}

const addColumn = (table: string): Step => ({
  title: 'Add column',
  fields: [
    { name: 'name', label: 'Name' },
    { name: 'type', label: 'Type', value: 'TEXT', proposals: types },
    { name: 'value', label: 'Default', optional: true, hint: 'Also applies to existing rows.' },
  ],
  sql: ({ name, type, value }) =>
    `ALTER TABLE ${table} ADD COLUMN ${quoteName(name!)} ${typedSql(type!)}${value ? ` DEFAULT ${value}` : ''}`,
});

/** Display names of the index types. */
const kinds = {
  btree: 'B-tree',
  unique: 'Unique B-tree',
  text: 'Full-text search',
  hnsw: 'Vector search (HNSW)',
};

/** Shows the table's indexes, foreign keys, check constraints, schema versions and CREATE TABLE statement. */
function Constraints({ table, start }: { table: DataTable; start: (step: Step) => void }) {
  const name = fullName(table);
  const indexes = useSql<Index>(`SHOW INDEXES FROM ${name}`);
  const checks = useSql<{ constraint_name: string; check_clause: string }>(
    'SELECT conname AS constraint_name, pg_get_expr(conbin, conrelid) AS check_clause ' +
      `FROM pg_catalog.pg_constraint WHERE contype = 'c' AND conrelid = $1::regclass`,
    [name],
  );
  const versions = useSql<Version>(`DESCRIBE TABLE ${name} HISTORY`);
  const columns = table.columns.filter((column) => !isSystemColumn(column.name)).map((column) => column.name);
  const drop = (what: string, sql: string): Step => ({ title: `Drop ${what}`, danger: true, sql: () => sql });

  const newIndex: Step = {
    title: 'Create index',
    fields: [
      { name: 'columns', label: 'Columns', proposals: columns, hint: 'Up to 8, separated by commas.' },
      {
        name: 'kind',
        label: 'Type',
        optional: true,
        options: { '': kinds.btree, unique: kinds.unique, text: kinds.text, hnsw: kinds.hnsw },
      },
    ],
    sql: ({ columns: list, kind }) => {
      const method = /text|hnsw/.test(kind!) ? `USING ${kind} ` : '';
      return (
        `CREATE ${kind === 'unique' ? 'UNIQUE ' : ''}INDEX ON ${name} ${method}(` +
        `${list!
          .split(',')
          .map((one) => quoteName(one.trim()))
          .join(', ')})`
      );
    },
  };
  const newCheck: Step = {
    title: 'Add check',
    fields: [
      { name: 'name', label: 'Name' },
      { name: 'check', label: 'Condition', hint: `For example: n > 0. ${scanWarning}` },
    ],
    sql: ({ name: one, check }) => `ALTER TABLE ${name} ADD CONSTRAINT ${quoteName(one!)} CHECK (${typedSql(check!)})`,
  };

  return (
    <>
      <section>
        <header>
          <h2>Keys and indexes</h2>
          <span class="grow" />
          {canAlter() && (
            <Button icon="plus" onClick={() => start(newIndex)}>
              New index
            </Button>
          )}
        </header>
        <States of={indexes} empty={<p class="quiet">No indexes. Every query scans the whole table.</p>}>
          {(all) => (
            <Table
              label="Keys and indexes"
              rows={all}
              keyOf={(one) => one.index_name}
              columns={[
                { title: 'Index', show: (one) => <code>{one.index_name}</code> },
                { title: 'Columns', show: (one) => <code class="quiet">{one.columns}</code> },
                {
                  title: 'Type',
                  wide: true,
                  show: ({ is_primary: primary, is_unique: unique, method, state }) => {
                    const kind = unique ? kinds.unique : kinds[method];
                    return `${primary ? 'Primary key' : kind}${state === 'ready' ? '' : `, ${state}`}`;
                  },
                },
                {
                  title: '',
                  show: (one) =>
                    !one.is_primary &&
                    canAlter() && (
                      <Button
                        icon="bin"
                        bare
                        onClick={() =>
                          start(
                            drop(
                              'index',
                              one.index_name.endsWith('_key')
                                ? `ALTER TABLE ${name} DROP CONSTRAINT ${quoteName(one.index_name)}`
                                : `DROP INDEX ${fullName({ ...table, name: one.index_name })}`,
                            ),
                          )
                        }
                      >
                        {`Drop ${one.index_name}`}
                      </Button>
                    ),
                },
              ]}
            />
          )}
        </States>
      </section>
      {/user|shared/.test(table.kind) && <ForeignKeys table={table} start={start} />}
      <section>
        <header>
          <h2>Checks</h2>
          <span class="grow" />
          {canAlter() && (
            <Button icon="plus" onClick={() => start(newCheck)}>
              New check
            </Button>
          )}
        </header>
        <States of={checks} empty={<p class="quiet">No check constraints.</p>}>
          {(all) => (
            <Table
              label="Checks"
              rows={all}
              keyOf={(one) => one.constraint_name}
              columns={[
                { title: 'Check', show: (one) => <code>{one.constraint_name}</code> },
                { title: 'Condition', wide: true, show: (one) => <code class="quiet">{one.check_clause}</code> },
                {
                  title: '',
                  show: (one) =>
                    canAlter() && (
                      <Button
                        icon="bin"
                        bare
                        onClick={() =>
                          start(drop('check', `ALTER TABLE ${name} DROP CONSTRAINT ${quoteName(one.constraint_name)}`))
                        }
                      >
                        {`Drop ${one.constraint_name}`}
                      </Button>
                    ),
                },
              ]}
            />
          )}
        </States>
      </section>
      {isAdmin() && <Routines table={table} />}
      <section>
        <header>
          <h2>Schema versions</h2>
        </header>
        <States of={versions}>{(all) => <Versions of={all} />}</States>
      </section>
      {!isUser() && <Definition table={table} />}
    </>
  );
}

interface ForeignKey {
  /** The namespace and the name of the referencing table. */
  namespace: string;
  name: string;
  constraint_name: string;
  definition: string;
}

const FOREIGN_KEYS = `SELECT n.nspname AS namespace, t.relname AS name, c.conname AS constraint_name,
    pg_get_constraintdef(c.oid) AS definition
  FROM pg_catalog.pg_constraint c
    JOIN pg_catalog.pg_class t ON t.oid = c.conrelid JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
    JOIN pg_catalog.pg_class r ON r.oid = c.confrelid JOIN pg_catalog.pg_namespace m ON m.oid = r.relnamespace
  WHERE c.contype = 'f' AND (n.nspname = $1 AND t.relname = $2 OR m.nspname = $1 AND r.relname = $2)
  ORDER BY n.nspname <> $1 OR t.relname <> $2, 1, 2, 3`;

/** Lists the foreign keys of the table, followed by those that reference it. */
function ForeignKeys({ table, start }: { table: DataTable; start: (step: Step) => void }) {
  const keys = useSql<ForeignKey>(FOREIGN_KEYS, [table.namespace, table.name]);
  const isOwn = (key: ForeignKey) => fullName(key) === fullName(table);
  function hrefOf(key: ForeignKey): string | undefined {
    const other = tables.value?.find((one) => fullName(one) === fullName(key));
    return other && tableHref(other, 'structure');
  }
  const drop = (key: ForeignKey): Step => ({
    title: 'Drop foreign key',
    danger: true,
    sql: () => `ALTER TABLE ${fullName(key)} DROP CONSTRAINT ${quoteName(key.constraint_name)}`,
  });
  return (
    <section>
      <header>
        <h2>Foreign keys</h2>
      </header>
      <States of={keys} empty={<p class="quiet">No foreign keys from or to this table.</p>}>
        {(all) => (
          <Table
            label="Foreign keys"
            rows={all}
            keyOf={(key) => `${fullName(key)} ${key.constraint_name}`}
            columns={[
              { title: 'Foreign key', spare: true, show: (key) => <code>{key.constraint_name}</code> },
              {
                title: 'Table',
                show: (key) => (isOwn(key) ? nameOf(key) : <a href={hrefOf(key)}>{nameOf(key)}</a>),
              },
              {
                title: 'Definition',
                wide: true,
                show: (key) => (
                  <code class="quiet" title={key.definition}>
                    {key.definition}
                  </code>
                ),
              },
              {
                title: '',
                show: (key) =>
                  isOwn(key) &&
                  canAlter() && (
                    <Button icon="bin" bare onClick={() => start(drop(key))}>{`Drop ${key.constraint_name}`}</Button>
                  ),
              },
            ]}
          />
        )}
      </States>
    </section>
  );
}

/** Lists the table's schema versions and the changes in each, newest first. */
function Versions({ of: all }: { of: Version[] }) {
  const numbers = [...new Set(all.map((one) => one.schema_version))].sort((a, b) => b - a);
  const rows = numbers.map((number) => {
    const columns = all.filter((one) => one.schema_version === number);
    const changed = columns.filter(({ change }) => change);
    const at = columns[0]!.created_at;
    if (changed.length === 0) {
      return { number, at, change: 'table options' };
    }
    const change = changed.every((one) => one.change === 'created')
      ? `created with ${counted(changed.filter((one) => !isSystemColumn(one.column_name)).length, 'column')}`
      : changed.map((one) => `${one.column_name} ${one.change}`).join(', ');
    return { number, at, change };
  });
  return (
    <Table
      label="Versions"
      rows={rows}
      keyOf={({ number }) => String(number)}
      columns={[
        { title: 'Version', number: true, show: ({ number }) => number },
        { title: 'Created', show: ({ at }) => <Timestamp at={at} /> },
        { title: 'Change', wide: true, show: ({ change }) => change },
      ]}
    />
  );
}
