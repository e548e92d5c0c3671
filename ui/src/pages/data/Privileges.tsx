// The section of the Structure tab that shows the privileges of users on a table, and grants and revokes them.
import { fullName, quoteName, type Table } from '../../data/catalog.js';
import { useSql } from '../../data/load.js';
import { Button, named } from '../../parts/controls.js';
import { States } from '../../parts/States.js';
import type { Step } from '../../parts/StepForm.js';
import { Properties } from '../../parts/Table.js';

interface Grant {
  grantee: string;
  privilege: string;
  column_name: string | null;
}

const GRANTS = `SELECT grantee, privilege, column_name FROM system.privileges
  WHERE namespace_id = $1 AND table_name = $2`;
const roles = ['authenticated', 'anon'];
const privileges = ['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'TRUNCATE'];

/** Lists a role's privileges as in a GRANT statement, such as `SELECT, UPDATE (name)`. */
function privilegesOf(role: string, grants: readonly Grant[]): string {
  const held = privileges.flatMap((privilege) => {
    const columns = grants
      .filter((one) => one.grantee === role && one.privilege === privilege)
      .map((one) => one.column_name);
    if (columns.includes(null)) {
      return [privilege];
    }
    return columns.length === 0 ? [] : [`${privilege} (${columns.join(', ')})`];
  });
  return held.join(', ') || 'none';
}

const change = (table: Table): Step => ({
  title: 'Change privileges',
  fields: [
    { name: 'verb', label: 'Action', options: { GRANT: 'Grant', REVOKE: 'Revoke' } },
    { name: 'privilege', label: 'Privilege', options: named([...privileges, 'ALL']) },
    {
      name: 'columns',
      label: 'Columns',
      optional: true,
      hint: 'For INSERT and UPDATE. Leave empty for the whole table.',
    },
    { name: 'role', label: 'Role', options: named([...roles, 'PUBLIC']) },
  ],
  sql({ verb, privilege, columns, role }) {
    const list =
      columns &&
      ` (${columns
        .split(',')
        .map((one) => quoteName(one.trim()))
        .join(', ')})`;
    return `${verb} ${privilege}${list} ON ${fullName(table)} ${verb === 'GRANT' ? 'TO' : 'FROM'} ${role}`;
  },
});

export function Privileges({ table, start }: { table: Table; start: (step: Step) => void }) {
  const grants = useSql<Grant>(GRANTS, [table.namespace, table.name]);
  return (
    <section>
      <header>
        <h2>Privileges</h2>
        <span class="grow" />
        <Button icon="key" onClick={() => start(change(table))}>
          Grant or revoke
        </Button>
      </header>
      <States of={grants}>
        {(all) => <Properties of={Object.fromEntries(roles.map((role) => [role, privilegesOf(role, all)]))} />}
      </States>
      {table.kind === 'shared' && <p class="quiet">Users also need a policy to access the rows of a SHARED table.</p>}
    </section>
  );
}
