// The confirmation dialog for destructive statements, which shows how many rows each one affects. UPDATE and DELETE
// need confirmation only once per tab, unless they run for all users.
import { client } from '../../app/server.js';
import { useLoad } from '../../data/load.js';
import { counted } from '../../data/format.js';
import { Button } from '../../parts/controls.js';
import { Dialog } from '../../parts/Dialog.js';
import { changesRows, countSql, group, isDestructive, isRolledBack, type Statement } from './statements.js';

/** Returns the statements that need confirmation: destructive ones, except in a transaction that is rolled back. */
export const needConfirmation = (statements: Statement[]) =>
  group(statements).flatMap((together) => (isRolledBack(together) ? [] : together.filter(isDestructive)));

function AffectedRows({
  statement,
  params,
  allUsers,
}: {
  statement: Statement;
  params: readonly string[];
  allUsers?: boolean;
}) {
  const { sql } = statement;
  // A write runs once for each user, so a query with its condition could count other rows.
  const count = allUsers ? undefined : countSql(statement);
  const { value, error } = useLoad(
    async (signal) =>
      count && (await client.query(count, params.slice(0, statement.params), { signal })).results[0]!.rows![0]!,
    [],
  );
  const [rows, isEstimate] = value || [];
  const note = isEstimate ? ', estimated from a sample of users' : '';
  const affected = rows ? counted(Number(rows), 'row') + note : 'counting…';
  return (
    <li>
      <code>{sql.length > 300 ? `${sql.slice(0, 300)}…` : sql}</code>
      {count && <b>{error ? 'row count unavailable' : affected}</b>}
      {allUsers && <b>for all users</b>}
    </li>
  );
}

export function Warning({
  statements,
  params,
  allUsers,
  run,
  close,
}: {
  statements: Statement[];
  params: readonly string[];
  allUsers?: boolean;
  run: () => void;
  close: () => void;
}) {
  return (
    <Dialog title="Confirm destructive query" close={close}>
      <div class="act">
        <ul class="touched">
          {statements.map((statement) => (
            <AffectedRows key={statement.from} statement={statement} params={params} allUsers={allUsers} />
          ))}
        </ul>
        {!allUsers && statements.some(changesRows) && (
          <p class="quiet">UPDATE and DELETE are confirmed once per tab.</p>
        )}
        <div class="buttons">
          <Button autofocus onClick={close}>
            Cancel
          </Button>
          <Button
            main
            danger
            onClick={() => {
              close();
              run();
            }}
          >
            Run
          </Button>
        </div>
      </div>
    </Dialog>
  );
}
