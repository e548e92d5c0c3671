// The panels beside a room: its members with the invitation link, and the search.
import { useEffect, useState } from 'react';
import { client } from './client';
import { Avatar } from './icons';
import type { TeamPeople, TeamRooms } from './kalam';
import { ADMIN, type MemberRow, SEARCH, type SearchRow } from './queries';
import { save } from './Unsaved';
import { Field, Form } from './ui';

export function Members({ me, room, members }: { me: TeamPeople; room: TeamRooms; members: readonly MemberRow[] }) {
  const link = new URL(`#join=${room.invitation}`, location.href).href;
  const [admin, setAdmin] = useState<string>();
  useEffect(() => {
    let isCurrent = true;
    client.sql<{ id: string }>(ADMIN, [room.id]).then(
      ([{ id }]) => isCurrent && setAdmin(id),
      () => isCurrent && setAdmin(members[0]?.user_id), // offline
    );
    return () => {
      isCurrent = false;
    };
  }, [room.id, members]);
  function remove(id: string, name: string) {
    if (confirm(`Remove ${name} from ${room.name}? The current invitation link will stop working.`)) {
      save(() => client.call('team.remove_member', { room_id: room.id, member: id }));
    }
  }
  return (
    <>
      <Form key={link} button="Copy link" submit={() => navigator.clipboard.writeText(link).then(() => 'Copied.')}>
        <Field label="Invitation link" value={link} readOnly />
        <small>Anyone with this link can join and read all messages.</small>
      </Form>
      <div className="list">
        {members.map(({ user_id: id, name }) => (
          <div key={id} className="row">
            <Avatar id={id} name={name} />
            <div>
              <b>{name}</b>
              {id === admin && <small>Admin</small>}
            </div>
            {[admin, id].includes(me.id) && (
              <button onClick={() => remove(id, name)}>{id === me.id ? 'Leave' : 'Remove'}</button>
            )}
          </div>
        ))}
      </div>
    </>
  );
}

export function Search({ room, nameOf }: { room: string; nameOf(id: string): string }) {
  const [found, setFound] = useState<SearchRow[]>([]);
  async function search({ words }: Record<string, string>) {
    const rows = await client.sql<SearchRow>(SEARCH, [room, words]);
    setFound(rows);
    return rows.length === 0 && `No messages match "${words}".`;
  }
  return (
    <>
      <Form className="inline" button="Find" submit={search}>
        <input
          name="words"
          type="search"
          aria-label="Search this room"
          placeholder="Search this room"
          autoFocus
          required
        />
      </Form>
      <div className="list">
        {found.map(({ id, sender, sent_at, html }) => (
          <section key={id}>
            <b>{nameOf(sender)}</b> <small>{sent_at.toLocaleDateString([], { dateStyle: 'medium' })}</small>
            <p dangerouslySetInnerHTML={{ __html: html }} />
          </section>
        ))}
      </div>
    </>
  );
}
