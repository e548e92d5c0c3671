// The Users page, which lists the accounts one page at a time.
import { useState } from 'preact/hooks';
import { nameOfAccount } from '../../app/account.js';
import { href, route } from '../../app/route.js';
import { useLoad } from '../../data/load.js';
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
import { loadPage, loadUser, PAGE_ROWS, search, type User } from './list.js';

/** Returns the address of an account unless it is already shown as its name. */
const otherEmail = (user: User) => (nameOfAccount(user) === user.email ? null : user.email);

export default function Users() {
  const [typed, setTyped] = useState('');
  const [step, setStep] = useState<Step | undefined>(() => (route.value.query.has('new') ? newUser : undefined));
  // The first ID of each page after the first, up to the current page.
  const [starts, setStarts] = useState<string[]>([]);
  const from = starts.at(-1) ?? '';
  const prefix = typed.trim();
  const users = useLoad((signal) => (prefix ? search(prefix, signal) : loadPage(from, signal)), [prefix, from], {
    live: true,
  });
  const { id } = useUserId(route.value.rest[0] ?? '');
  const open = useLoad((signal) => loadUser(id, signal), [id], { live: true }).value;
  const next = users.value?.[PAGE_ROWS]?.user_id;

  return (
    <Page
      title="Users"
      follows
      actions={
        <Button icon="plus" onClick={() => setStep(newUser)}>
          New user
        </Button>
      }
      tools={
        <>
          <Filter label="Start of name or email" value={typed} set={setTyped} />
          {prefix && next && <span class="quiet">Showing the first {count(PAGE_ROWS)} matches</span>}
          {!prefix && (next || from) && (
            <>
              <span class="grow" />
              <span class="quiet">Page {count(starts.length + 1)}</span>
              <Button disabled={!from} onClick={() => setStarts(starts.slice(0, -1))}>
                Previous
              </Button>
              <Button disabled={!next} onClick={() => next !== from && setStarts([...starts, next!])}>
                Next
              </Button>
            </>
          )}
        </>
      }
    >
      <States of={users} empty={<Empty title="No matching users" />}>
        {(all) => (
          <Table
            label="Users"
            rows={all.slice(0, PAGE_ROWS)}
            keyOf={(user) => user.user_id}
            open={id}
            hrefOf={(user) => href('users', user.user_id)}
            columns={[
              { title: 'Name', show: nameOfAccount, sort: nameOfAccount },
              {
                title: 'Role',
                sort: (user) => user.role,
                show: (user) =>
                  user.deleted_at ? (
                    <span class="bad">
                      dropped <Ago at={user.deleted_at} />
                    </span>
                  ) : (
                    <>
                      {user.role} {user.suspended && <span class="bad">suspended</span>}
                    </>
                  ),
              },
              {
                title: 'Last login',
                show: (user) => <Ago at={user.last_login_at} />,
                sort: (user) => -(user.last_login_at ?? 0),
              },
              {
                title: 'Sessions',
                number: true,
                spare: true,
                sort: (user) => Number(user.sessions),
                show: (user) => (user.sessions === '0' ? '' : count(Number(user.sessions))),
              },
              {
                title: 'Live queries',
                number: true,
                sort: (user) => Number(user.follows),
                show: (user) => (user.follows === '0' ? '' : count(Number(user.follows))),
              },
              {
                title: all.some(otherEmail) ? 'Email' : '',
                wide: true,
                spare: true,
                show: (user) => <span class="quiet">{otherEmail(user)}</span>,
              },
            ]}
          />
        )}
      </States>
      {open?.user_id === id && <Detail user={open} act={setStep} />}
      {step && <StepForm step={step} close={() => setStep(undefined)} />}
    </Page>
  );
}
