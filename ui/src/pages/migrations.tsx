// The Migrations page, which lists the files that `kalam migrate` has applied or started. The server does not know the
// files that are still pending.
import { counted } from '../data/format.js';
import { useSqlIfExists } from '../data/load.js';
import { userName } from '../data/users.js';
import { Page } from '../frame/Page.js';
import { Empty, States } from '../parts/States.js';
import { Table } from '../parts/Table.js';
import { Ago, Timestamp } from '../parts/Time.js';

interface Migration {
  version: string;
  name: string;
  /** Number of completed statements. */
  steps: number;
  running_since: Date | null;
  applied_at: Date | null;
  applied_by: string | null;
}

/** Sorts by the file's name, because `version` is negative if an earlier file has the same number. */
const NEWEST_FIRST = "SELECT * FROM dba.migrations ORDER BY split_part(name, '_', 1)::bigint DESC, name DESC";

/** Explains how to complete a `no-transaction` file, of which only some statements have been applied. */
function Incomplete({ of: { name, steps, running_since: since } }: { of: Migration }) {
  return (
    <div class="trouble" role="status">
      <p>
        <strong>{name} is incomplete</strong>
      </p>
      {since ? (
        <p>
          Statement {steps + 1} started <Ago at={since} />. If it is no longer running, check whether it took effect.
          Then run <code>kalam migrate resolve done</code> or <code>kalam migrate resolve retry</code>.
        </p>
      ) : (
        <p>
          It has stopped after {counted(steps, 'statement')}. Run <code>kalam migrate</code> to continue.
        </p>
      )}
    </div>
  );
}

export default function Migrations() {
  const migrations = useSqlIfExists<Migration>('dba.migrations', NEWEST_FIRST);
  const incomplete = migrations.value?.find((one) => !one.applied_at);
  return (
    <Page title="Migrations" follows>
      {incomplete && <Incomplete of={incomplete} />}
      <States
        of={migrations}
        empty={
          <Empty title="No migrations">
            <p>
              <code>kalam migrate</code> applies the numbered SQL files of a project, and they appear here.
            </p>
          </Empty>
        }
      >
        {(all) => (
          <Table
            label="Migrations"
            rows={all}
            keyOf={(one) => one.version}
            columns={[
              { title: 'File', wide: true, show: (one) => <code title={one.name}>{one.name}</code> },
              { title: 'Statements', number: true, spare: true, show: (one) => one.steps },
              { title: 'User', spare: true, show: (one) => one.applied_by && userName(one.applied_by) },
              {
                title: 'Applied',
                show: ({ applied_at: at }) => (at ? <Timestamp at={at} /> : <span class="bad">incomplete</span>),
              },
            ]}
          />
        )}
      </States>
    </Page>
  );
}
