// Lists the archive files of a table with their column statistics, and offers to flush or compact the table.
import type { Cell, DataType } from '@kalamdb/client';
import { useState } from 'preact/hooks';
import { quotePath } from '../data/catalog.js';
import { useLoad, useSql } from '../data/load.js';
import { userName } from '../data/users.js';
import { toText } from '../data/values.js';
import { bytes, count, counted } from '../data/format.js';
import { Action } from './Action.js';
import { Button } from './controls.js';
import { Dialog } from './Dialog.js';
import { LimitNote, readPartitions } from './partitions.js';
import { States } from './States.js';
import { Table } from './Table.js';
import { Ago } from './Time.js';

interface File {
  scope: string;
  path: string;
  rows: string;
  bytes: string;
  created: string;
  first: string;
  last: string;
  /** Minimum, maximum and NULL count of each column, keyed by column ID. */
  columns: unknown;
}

const FILES_MAX = 500;
const files = `SELECT scope, s ->> 'path' AS path, CAST(s ->> 'row_count' AS BIGINT) AS rows,
  CAST(s ->> 'size_bytes' AS BIGINT) AS bytes, CAST(s ->> 'created_at' AS BIGINT) AS created,
  s ->> 'min_seq' AS first, s ->> 'max_seq' AS last,
  s -> 'column_stats' AS columns
FROM system.manifest, json_array_elements(manifest_json -> 'segments') AS t(s)
WHERE namespace_id || '.' || table_name = $1 ORDER BY 5 DESC LIMIT ${FILES_MAX}`;

const sum = (all: File[], field: 'rows' | 'bytes') => all.reduce((n, one) => n + Number(one[field]), 0);

const actions = {
  Flush: { word: 'FLUSH', about: 'Starts a job that moves rows from the hot store into archive files.' },
  Compact: { word: 'COMPACT', about: 'Starts a job that merges small files and drops replaced or deleted rows.' },
};

interface Column {
  column_id: number;
  column_name: string;
  data_type: string;
}
interface Values {
  min: unknown;
  max: unknown;
  null_count: number;
}

const times: Record<string, DataType> = { TIMESTAMP: 'Timestamp', DATETIME: 'DateTime', DATE: 'Date', TIME: 'Time' };

function StatValue({ value, type }: { value: unknown; type: string }) {
  const text = toText(value as Cell, times[type] ?? 'Text') ?? '';
  return <code title={text}>{text}</code>;
}

/** Shows the minimum and maximum of each column in a file, which queries use to skip the file. */
function FileValues({ table, file, close }: { table: string; file: File; close: () => void }) {
  const columns = useSql<Column>(
    `SELECT DISTINCT column_id, column_name, data_type FROM system.columns
    WHERE namespace_id || '.' || table_name = $1 ORDER BY column_id`,
    [table],
  );
  const known = (file.columns ?? {}) as Record<string, Values>;
  return (
    <Dialog title={file.path} wide close={close}>
      <div>
        <p class="quiet">
          {count(Number(file.rows))} rows, _seq {file.first} to {file.last}
        </p>
        <States of={columns}>
          {(all) => (
            <Table
              label="Values"
              rows={all.filter(({ column_id: id }) => known[id])}
              keyOf={({ column_name: name }) => name}
              columns={[
                { title: 'Column', show: ({ column_name: name }) => name },
                { title: 'Min', show: (one) => <StatValue value={known[one.column_id]!.min} type={one.data_type} /> },
                { title: 'Max', show: (one) => <StatValue value={known[one.column_id]!.max} type={one.data_type} /> },
                { title: 'NULLs', number: true, show: ({ column_id: id }) => count(known[id]!.null_count) },
              ]}
            />
          )}
        </States>
      </div>
    </Dialog>
  );
}

export function Archive({ name }: { name: string }) {
  const found = useLoad((signal) => readPartitions<File>(files, [name], signal), [name], { live: true });
  const [act, setAct] = useState<keyof typeof actions>();
  const [file, setFile] = useState<File>();
  const table = quotePath(name);
  return (
    <section>
      <header class="with-acts">
        <h2>Archived rows</h2>
        <span class="grow" />
        {(Object.keys(actions) as (keyof typeof actions)[]).map((one) => (
          <Button key={one} onClick={() => setAct(one)}>
            {one}
          </Button>
        ))}
      </header>
      <States of={found} empty={<p class="quiet">No archived rows. All rows are in the hot store.</p>}>
        {(all) => (
          <>
            <p class="quiet">
              {counted(sum(all, 'rows'), 'row')} in {counted(all.length, 'file')}, {bytes(sum(all, 'bytes'))}
              {all.length === FILES_MAX && '; older files are not shown'}
            </p>
            <Table
              label="Files"
              rows={all}
              keyOf={({ scope, path }) => `${scope}/${path}`}
              columns={[
                { title: 'Created', show: (one) => <Ago at={new Date(Number(one.created))} /> },
                ...(all[0]!.scope === 'shared' ? [] : [{ title: 'User', show: (one: File) => userName(one.scope) }]),
                { title: 'Rows', number: true, show: ({ rows }) => count(+rows), sort: ({ rows }) => +rows },
                { title: 'Size', number: true, show: (one) => bytes(+one.bytes), sort: (one) => +one.bytes },
                {
                  title: 'File',
                  wide: true,
                  spare: true,
                  show: (one) => (
                    <button type="button" class="text" title="Show column statistics" onClick={() => setFile(one)}>
                      <code>{one.path}</code>
                    </button>
                  ),
                },
              ]}
            />
          </>
        )}
      </States>
      <LimitNote />
      {file && <FileValues table={name} file={file} close={() => setFile(undefined)} />}
      {act && (
        <Action
          title={`${act} table`}
          sql={`STORAGE ${actions[act].word} TABLE ${table}`}
          close={() => setAct(undefined)}
        >
          <p>{actions[act].about}</p>
        </Action>
      )}
    </section>
  );
}
