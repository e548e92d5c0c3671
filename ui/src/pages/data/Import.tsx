// Imports a CSV file into a table, and creates the table if it does not exist.
import { core, type QueryResponse } from '@kalamdb/client';
import { useRef, useState } from 'preact/hooks';
import { go, href } from '../../app/route.js';
import { client, monitor } from '../../app/server.js';
import { newId } from '../../app/settings.js';
import { fullName, isSystem, quoteName, quotePath, readCatalog, tables, type Table } from '../../data/catalog.js';
import { count, counted } from '../../data/format.js';
import { Action } from '../../parts/Action.js';
import { Button, Field, Select } from '../../parts/controls.js';
import { Dialog } from '../../parts/Dialog.js';
import { plainName, sampleOf, type Sample } from './file.js';
import { kinds, options, type Kind } from './NewTable.js';
import { nameOf } from './url.js';

interface Chosen extends Sample {
  file: File;
  /** Idempotency key. If the file is sent again, the server skips the rows that it has already imported. */
  key: string;
}
interface ImportResult {
  rows: number;
  /** The rejected rows, each as its row number, line number and reason. */
  refused: string[][];
}

/** Maps the file's columns to the table's columns, in file order. `unknown` is the first column without a match. */
function match({ columns }: Sample, table: Table): { names: string[]; unknown?: string } {
  const found = columns.map(({ name }) => table.columns.find((one) => plainName(one.name) === plainName(name))?.name);
  const unknown = columns[found.indexOf(undefined)]?.name;
  return { names: found.map(String), unknown };
}

function toSql(sample: Sample, name: string, kind: Kind, table?: Table) {
  const names = table ? match(sample, table).names : sample.columns.map((one) => plainName(one.name));
  const [space, ...rest] = name.split('.');
  const lines = sample.columns.map(
    ({ type }, i) => `  ${quoteName(names[i]!)} ${type}${names[i] === 'id' ? ' PRIMARY KEY' : ''}`,
  );
  // Adds a primary key, because without one an updated row moves to another position in the table.
  if (!names.includes('id')) {
    lines.unshift('  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID()');
  }
  const isNewSpace = rest.length > 0 && !tables.value?.some(({ namespace }) => namespace === space);
  const { delimiter } = sample;
  return {
    create: table
      ? ''
      : `${isNewSpace ? `CREATE NAMESPACE IF NOT EXISTS ${quoteName(space!)};\n` : ''}` +
        `CREATE TABLE ${quotePath(name)} (\n${lines.join(',\n')}\n) WITH (${options[kind]})`,
    copy:
      `COPY ${table ? fullName(table) : quotePath(name)} (${names.map(quoteName).join(', ')}) FROM STDIN ` +
      `(FORMAT csv, HEADER${delimiter === ',' ? '' : `, DELIMITER '${delimiter}'`}, ON_ERROR ignore)`,
  };
}

async function send(copy: string, { file, key }: Chosen): Promise<ImportResult> {
  const path = `/v1/api/copy?${new URLSearchParams({ sql: copy }).toString()}`;
  const {
    results: [done, refused],
  } = await monitor(
    client[core].request<QueryResponse>(path, undefined, {
      idempotencyKey: key,
      fetch: (url, init) => fetch(url, { ...init, body: file }),
    }),
  );
  return { rows: done!.row_count, refused: (refused?.rows ?? []) as string[][] };
}

/**
 * Renders the import dialog. `open` is the table that is currently displayed, which is the default target if its
 * columns match the file.
 */
export function Import({ open, close }: { open?: Table; close: () => void }) {
  const [chosen, setChosen] = useState<Chosen>();
  const [name, setName] = useState('');
  const [kind, setKind] = useState<Kind>('private');
  const [result, setResult] = useState<ImportResult>();
  const staysOpen = useRef(false);
  const ours = tables.value?.filter((one) => !isSystem(one) && /user|shared|stream/.test(one.kind)) ?? [];
  const table = ours.find((one) => nameOf(one).toLowerCase() === name.toLowerCase());
  const unknown = chosen && table && match(chosen, table).unknown;
  const sql =
    chosen && /^[^.]+\.[^.]+$/.test(name) && unknown === undefined ? toSql(chosen, name, kind, table) : undefined;

  async function choose(file: File): Promise<void> {
    const sample = await sampleOf(file);
    setChosen({ ...sample, file, key: newId() });
    const fits = open && ours.includes(open) && match(sample, open).unknown === undefined;
    setName(
      fits
        ? nameOf(open)
        : `${open && !isSystem(open) ? open.namespace : (ours[0]?.namespace ?? 'app')}.${plainName(
            file.name.replace(/\..*$/, ''),
          )}`,
    );
  }

  async function run(): Promise<void> {
    if (sql!.create) {
      await client.query(sql!.create);
      await readCatalog();
    }
    const imported = await send(sql!.copy, chosen!);
    if (imported.refused.length > 0) {
      staysOpen.current = true;
      setResult(imported);
    }
    go(href('data', name));
  }

  if (result) {
    return (
      <Dialog title={`${counted(result.rows, 'row')} imported`} close={close}>
        <div class="act">
          <p>{result.refused.length === 1 ? '1 row' : `${count(result.refused.length)} rows`} could not be imported:</p>
          <ul class="refused">
            {result.refused.slice(0, 100).map(([row, line, reason]) => (
              <li key={row}>
                Line {line}: {reason}
              </li>
            ))}
          </ul>
          <div class="buttons">
            <Button main onClick={close}>
              Close
            </Button>
          </div>
        </div>
      </Dialog>
    );
  }
  return (
    <Action
      title="Import"
      wide
      sql={sql && [sql.create, sql.copy].filter(Boolean).join(';\n')}
      run={run}
      close={() => staysOpen.current || close()}
    >
      <div class="field">
        <label for="import">File</label>
        <input
          id="import"
          type="file"
          accept=".csv,.tsv,.txt"
          onChange={({ currentTarget: { files } }) => void (files?.[0] && choose(files[0]))}
        />
        {!chosen && (
          <p class="quiet">
            A CSV file with a header row. For JSON and Parquet, use <code>kalam import</code>.
          </p>
        )}
      </div>
      {chosen && <Field label="Table" value={name} set={setName} proposals={ours.map(nameOf)} />}
      {chosen && !table && <Select label="Table type" value={kind} set={setKind} of={kinds} />}
      {unknown !== undefined && (
        <p class="quiet">
          {name} has no column “{unknown}”. Enter a new name to create a table.
        </p>
      )}
    </Action>
  );
}
