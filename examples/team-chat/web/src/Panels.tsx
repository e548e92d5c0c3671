// The panels beside a room: its members with the invitation link, and the search.
import type { RowOf } from '@kalamdb/client';
import { useEffect, useState } from 'react';
import { client } from './client';
import { Avatar, IconButton } from './icons';
import type { TeamPeople } from './kalam';
import { Online } from './presence';
import { FIND_ADMIN, type MemberRow, type RoomRow, SEARCH } from './queries';
import { save, showInForm } from './Unsaved';
import { Alert, Field, Form, useAction } from './ui';

export function Members({ me, room, members }: { me: TeamPeople; room: RoomRow; members: readonly MemberRow[] }) {
  const link = new URL(`#join=${room.invitation}`, location.href).href;
  const [admin, setAdmin] = useState<string | null>();
  useEffect(() => {
    let isCurrent = true;
    client.sql(FIND_ADMIN, [room.id]).then(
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
  const opening = useAction();
  async function openDirect(person: string) {
    const direct = await client.call('team.open_direct', { person }).catch(showInForm);
    if (!direct) {
      throw new Error('You no longer share a room with this person.');
    }
    location.assign(`#room=${direct}`);
  }
  return (
    <>
      <Form key={link} button="Copy link" submit={() => navigator.clipboard.writeText(link).then(() => 'Copied.')}>
        <Field label="Invitation link" value={link} readOnly />
        <small>Anyone with this link can join and read all messages.</small>
      </Form>
      <div className="list">
        <Alert error={opening.error} />
        {members.map(({ user_id: id, name }) => (
          <div key={id} className="row">
            <Avatar id={id} name={name} />
            <Online room={room.id} user={id} />
            <div>
              <b>{name}</b>
              {id === admin && <small>Admin</small>}
            </div>
            {id !== me.id && (
              <IconButton icon="chat" title={`Message ${name}`} onClick={() => opening.run(() => openDirect(id))} />
            )}
            {[admin, id].includes(me.id) && (
              <button onClick={() => remove(id, name)}>{id === me.id ? 'Leave' : 'Remove'}</button>
            )}
          </div>
        ))}
      </div>
    </>
  );
}

interface SearchProps {
  room: string;
  nameOf(id: string): string;
  onOpen(message: string): void;
}

export function Search({ room, nameOf, onOpen }: SearchProps) {
  const [found, setFound] = useState<RowOf<typeof SEARCH>[]>([]);
  async function search({ words }: Record<string, string>) {
    const rows = await client.sql(SEARCH, [room, words]);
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
          <button key={id} className="result" onClick={() => onOpen(id)}>
            <b>{nameOf(sender)}</b> <small>{sent_at.toLocaleDateString([], { dateStyle: 'medium' })}</small>
            <p dangerouslySetInnerHTML={{ __html: html! }} />
          </button>
        ))}
      </div>
    </>
  );
}
