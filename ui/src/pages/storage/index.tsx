// The Storage page. It shows the space used by the hot store, archived rows and uploaded files, by table and by user,
// the storages, and the state of encryption.
import { useState } from 'preact/hooks';
import { href, route } from '../../app/route.js';
import { useLoad, useSql } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { bytes, count } from '../../data/format.js';
import { Page } from '../../frame/Page.js';
import { Archive } from '../../parts/Archive.js';
import { StepForm, type Step } from '../../parts/StepForm.js';
import { Button, Choice } from '../../parts/controls.js';
import { isLimited, LimitNote, readPartitions } from '../../parts/partitions.js';
import { Empty, States } from '../../parts/States.js';
import { Panel, Table } from '../../parts/Table.js';
import { Encryption } from './Encryption.js';
import { newStorage, StorageDetail, Storages } from './Storages.js';
import './storage.css';

interface Usage {
  /** The table name or user ID. */
  name: string;
  /** For a table, its number of partitions. For a user, the number of tables in which the user has rows. */
  others: string;
  rows: string;
  hot: string;
  cold: string;
  /** Size in bytes of the files in FILE columns. */
  uploads: string;
}

const ROWS_MAX = 500;
const sizes = 'sum(hot_bytes) AS hot, sum(cold_bytes) AS cold, sum(upload_bytes) AS uploads';
const largest = `ORDER BY sum(hot_bytes + cold_bytes + upload_bytes) DESC LIMIT ${ROWS_MAX}`;
const usageSql = {
  table: `SELECT namespace_id || '.' || table_name AS name, sum(partitions) AS others, sum(rows) AS rows, ${sizes}
    FROM system.table_stats GROUP BY 1 ${largest}`,
  user: `SELECT user_id AS name, count(*) AS others, sum(rows) AS rows, ${sizes}
    FROM system.user_stats GROUP BY 1 ${largest}`,
};
const statsSql = `SELECT metric_name, metric_value FROM system.stats
  WHERE metric_name IN ('store_disk_bytes', 'store_memtable_bytes', 'disk_free_bytes', 'disk_total_bytes')`;
const inFiles = `SELECT ${sizes} FROM system.table_stats`;

const all = ({ hot, cold, uploads }: Usage) => Number(hot) + Number(cold) + Number(uploads);

/** Renders a stacked bar of the hot, archived and uploaded bytes. */
function Bar({ hot, cold, uploads, max }: { hot: number; cold: number; uploads: number; max: number }) {
  const width = (n: number) => ({ width: `${max ? (n / max) * 100 : 0}%` });
  const words = `${bytes(hot)} hot, ${bytes(cold)} archived, ${bytes(uploads)} uploaded`;
  return (
    <span class="bar" role="img" aria-label={words}>
      <i class="hot" style={width(hot)} />
      <i class="cold" style={width(cold)} />
      <i class="uploads" style={width(uploads)} />
    </span>
  );
}

/** Shows the total usage as a full-width bar with a legend. */
function Totals() {
  const stats = useSql<{ metric_name: string; metric_value: string }>(statsSql, [], { live: true }).value;
  const files = useSql<Usage>(inFiles, [], { live: true }).value?.[0];
  const [cold, uploads] = [Number(files?.cold ?? 0), Number(files?.uploads ?? 0)];
  const stat = (name: string) => Number(stats?.find(({ metric_name }) => metric_name === name)?.metric_value ?? 0);
  const hot = stat('store_disk_bytes') + stat('store_memtable_bytes');
  const free = stat('disk_free_bytes'); // 0 if the operating system does not report it
  const sum = hot + cold + uploads;
  return !stats ? null : (
    <section class="sums">
      <p>
        <b>{bytes(sum)}</b>{' '}
        <span class="quiet">
          used{free > 0 && `, ${bytes(free)} of ${bytes(stat('disk_total_bytes'))} free on disk`}
        </span>
      </p>
      <Bar hot={hot} cold={cold} uploads={uploads} max={sum} />
      <ul>
        <li>
          <i class="hot" />
          Hot store <span class="quiet">{bytes(hot)}, including indexes, topics and logs</span>
        </li>
        <li>
          <i class="cold" />
          Archived rows <span class="quiet">{bytes(cold)}</span>
        </li>
        <li>
          <i class="uploads" />
          Uploaded files <span class="quiet">{bytes(uploads)}</span>
        </li>
      </ul>
    </section>
  );
}

function Tables({ open }: { open?: string }) {
  const [by, setBy] = useState<keyof typeof usageSql>('table');
  const live = by === 'table' || !isLimited.value; // the server does not cache the sizes of many users
  const found = useLoad((signal) => readPartitions<Usage>(usageSql[by], [], signal), [by], { live });
  const max = Math.max(...(found.value ?? []).map(all));
  const isTable = by === 'table';
  const shownName = ({ name }: Usage) => (isTable ? name : userName(name));
  return (
    <section>
      <header class="with-acts">
        <h2>Usage</h2>
        <Choice label="Usage" value={by} set={setBy} of={{ table: 'By table', user: 'By user' }} />
      </header>
      <States
        key={by}
        of={found}
        empty={
          <Empty title={isTable ? 'No tables yet' : 'No user data yet'}>
            <p class="quiet">{isTable ? 'Table sizes appear here.' : 'Rows in USER tables are counted here.'}</p>
          </Empty>
        }
      >
        {(rows) => (
          <Table
            label={isTable ? 'Tables' : 'Users'}
            rows={rows}
            keyOf={({ name }) => name}
            open={open}
            hrefOf={({ name }) => (isTable ? href('storage', 'table', name) : href('users', name))}
            columns={[
              { title: isTable ? 'Table' : 'User', show: shownName, sort: shownName },
              {
                title: '',
                wide: true,
                spare: true,
                show: ({ hot, cold, uploads }) => (
                  <Bar hot={Number(hot)} cold={Number(cold)} uploads={Number(uploads)} max={max} />
                ),
              },
              { title: 'Size', number: true, show: (one) => <b>{bytes(all(one))}</b>, sort: all },
              {
                title: 'Archived',
                number: true,
                spare: true,
                sort: ({ cold }) => Number(cold),
                show: ({ cold }) => (cold === '0' ? '' : bytes(Number(cold))),
              },
              {
                title: 'Uploaded',
                number: true,
                spare: true,
                sort: ({ uploads }) => Number(uploads),
                show: ({ uploads }) => (uploads === '0' ? '' : bytes(Number(uploads))),
              },
              {
                title: 'Rows',
                number: true,
                show: ({ rows: n }) => count(Number(n)),
                sort: ({ rows: n }) => Number(n),
              },
              {
                title: isTable ? 'Partitions' : 'Tables',
                number: true,
                spare: true,
                show: ({ others }) => count(Number(others)),
                sort: ({ others }) => Number(others),
              },
            ]}
          />
        )}
      </States>
      {!isTable && <LimitNote />}
      {found.value?.length === ROWS_MAX && <p class="quiet">Showing the {ROWS_MAX} largest</p>}
    </section>
  );
}

export default function Storage() {
  const [step, setStep] = useState<Step>();
  const [kind, name] = route.value.rest;
  return (
    <Page
      title="Storage"
      follows
      actions={
        <Button icon="plus" onClick={() => setStep(newStorage)}>
          New storage
        </Button>
      }
    >
      <div class="storage">
        <Totals />
        <Tables open={kind === 'table' ? name : undefined} />
        <Storages open={kind === 'place' ? name : undefined} />
        <Encryption />
      </div>
      {kind === 'table' && name && (
        <Panel title={name} back={href('storage')}>
          <Archive name={name} />
        </Panel>
      )}
      {kind === 'place' && name && <StorageDetail id={name} act={setStep} />}
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </Page>
  );
}
