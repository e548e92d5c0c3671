// The Users page, which lists all accounts.
import { useState } from 'preact/hooks';
import { nameOfAccount } from '../../app/account.js';
import { href, route } from '../../app/route.js';
import { useSql } from '../../data/load.js';
import { useUserId } from '../../data/users.js';
import { count } from '../../data/format.js';
import { Page } from '../../frame/Page.js';
import { StepForm, type Step } from '../../parts/StepForm.js';
import { Button } from '../../parts/controls.js';
import { Empty, States } from '../../parts/States.js';
import { Filter, Table } from '../../parts/Table.js';
import { Ago } from '../../parts/Time.js';
import { newUser } from './actions.js';
import { Detail } from './Detail.js';

export interface User {
  user_id: string;
  role: string;
  email: string | null;
  last_login_at: Date | null;
  created_at: Date;
  deleted_at: Date | null;
  storage_id: string | null;
  /** Number of active sessions (`sessions`) and of active live queries (`follows`). */
  sessions: string;
  follows: string;
}

const ROWS_MAX = 500;
const listSql = `SELECT u.user_id, u.role, u.email, u.last_login_at, u.created_at, u.deleted_at, u.storage_id,
  (SELECT count(*) FROM system.sessions AS s WHERE s.user_id = u.user_id) AS sessions,
  (SELECT count(*) FROM system.live AS l WHERE l.user_id = u.user_id) AS follows
FROM system.users AS u WHERE strpos(lower(u.user_id || ' ' || coalesce(u.email, '')), lower($1)) > 0
ORDER BY u.user_id LIMIT ${ROWS_MAX + 1}`;

/** Returns the address of an account unless it is already shown as its name. */
const otherEmail = (user: User) => (nameOfAccount(user) === user.email ? null : user.email);

export default function Users() {
  const [typed, setTyped] = useState('');
  const [step, setStep] = useState<Step | undefined>(() => (route.value.query.has('new') ? newUser : undefined));
  const users = useSql<User>(listSql, [typed], { live: true });
  const { id } = useUserId(route.value.rest[0] ?? '');
  const open = users.value?.find((user) => user.user_id === id);
  const isTruncated = (users.value?.length ?? 0) > ROWS_MAX;

  return (
    <Page
      title="Users" follows actions={<Button icon="plus" onClick={() => setStep(newUser)}>New user</Button>}
      tools={(
        <>
          <Filter label="Name or email" value={typed} set={setTyped} />
          {isTruncated && <span class="quiet">Showing the first {count(ROWS_MAX)}. Search to find others.</span>}
        </>
      )}
    >
      <States of={users} empty={<Empty title="No matching users" />}>
        {(all) => (
          <Table
            label="Users" rows={all.slice(0, ROWS_MAX)} keyOf={(user) => user.user_id} open={id}
            hrefOf={(user) => href('users', user.user_id)}
            columns={[
              { title: 'Name', show: nameOfAccount, sort: nameOfAccount },
              {
                title: 'Role', sort: (user) => user.role,
                show: (user) => (user.deleted_at ? <span class="bad">dropped <Ago at={user.deleted_at} /></span>
                  : user.role),
              },
              {
                title: 'Last login', show: (user) => <Ago at={user.last_login_at} />,
                sort: (user) => -(user.last_login_at ?? 0),
              },
              {
                title: 'Sessions', number: true, spare: true, sort: (user) => Number(user.sessions),
                show: (user) => (user.sessions === '0' ? '' : count(Number(user.sessions))),
              },
              {
                title: 'Live queries', number: true, sort: (user) => Number(user.follows),
                show: (user) => (user.follows === '0' ? '' : count(Number(user.follows))),
              },
              {
                title: all.some(otherEmail) ? 'Email' : '', wide: true, spare: true,
                show: (user) => <span class="quiet">{otherEmail(user)}</span>,
              },
            ]}
          />
        )}
      </States>
      {open && <Detail user={open} act={setStep} />}
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </Page>
  );
}
