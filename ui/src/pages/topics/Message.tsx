// The detail panel of a message: its payload, its origin and a link to the row that it describes.
import { openSql } from '../../app/openSql.js';
import { href } from '../../app/route.js';
import { fullName, quotePath, quoteText, tables } from '../../data/catalog.js';
import { useLoad } from '../../data/load.js';
import { userName } from '../../data/users.js';
import { Copied } from '../../parts/Act.js';
import { Button } from '../../parts/controls.js';
import { Empty, States } from '../../parts/States.js';
import { Facts, Panel } from '../../parts/Table.js';
import { Moment } from '../../parts/Time.js';
import { layOut } from '../../parts/Value.js';
import { Standing } from './Standing.js';
import { letterOf, readMessages, type GroupPart, type Letter, type Message } from './topics.js';

/** Returns a query for the row that a payload describes, or undefined if the row cannot be identified. */
function rowOf(payload: string): string | undefined {
  try {
    const row = JSON.parse(payload) as Record<string, unknown>;
    const [namespace, name] = String(row._table).split(':');
    const table = tables.value?.find((one) => one.namespace === namespace && one.name === name);
    const keys = table?.columns.filter(({ key }) => key) ?? [];
    const where = keys.map(({ name: column }) => `${column} = ${quoteText(String(row[column]))}`);
    return table && keys.length ? `SELECT * FROM ${fullName(table)} WHERE ${where.join(' AND ')}` : undefined;
  } catch {
    return undefined;
  }
}

const story = ({
  topic_id: topic, partition_id: partition, offset, group_id: group, deliveries, reason,
}: Letter) => ({
  'Consumer group': group,
  Attempts: deliveries > 0 ? deliveries : undefined,
  Reason: reason,
  Original: <a href={href('topics', topic, 'messages', `${partition}-${offset}`)}>message {offset} of {topic}</a>,
});

/** Renders the panel. `id` is the partition and offset. The message is fetched unless it is passed as `known`. */
export function Detail({ id, topic, groups, again, known, sendAgain }: {
  id: string;
  topic: string;
  groups: readonly GroupPart[];
  again: () => void;
  known?: Message;
  sendAgain: (message: Message) => void;
}) {
  const [partition, offset] = id.split('-') as [string, string];
  const found = useLoad(async (signal) => known ? [known] : (await readMessages(
    `CONSUME FROM ${quotePath(topic)} PARTITION ${Number(partition)} FROM ${BigInt(offset)} LIMIT 1`, signal))
    .filter((message) => message.offset === offset), [id]);
  return (
    <Panel title={`Message ${offset}`} back={href('topics', topic)}>
      <Standing
        again={again} groups={groups.filter((at) => at.deliveries && String(at.partition_id) === partition &&
          at.oldest_unacknowledged_offset === offset)}
      />
      <States of={found} empty={<Empty title="Message not found"><p>It was removed from the topic.</p></Empty>}>
        {([message]) => {
          const letter = letterOf(message!);
          const text = letter ? letter.payload : message!.payload;
          const row = text && rowOf(text);
          return (
            <div class="message">
              {text === undefined ? <p class="quiet">The payload was too large to store.</p>
                : <Copied text={layOut(text)} label="Payload" />}
              <div class="buttons">
                {row && <Button icon="table" onClick={() => void openSql(row, 'Row')}>View current row</Button>}
                {letter && text !== undefined &&
                  <Button icon="again" onClick={() => sendAgain(message!)}>Republish</Button>}
              </div>
              <Facts
                of={{
                  ...(letter ? story(letter) : { Event: message!.op }),
                  Key: message!.key === null ? undefined : <code>{message!.key}</code>,
                  Published: <Moment at={new Date(Number(message!.timestamp_ms))} />,
                  User: message!.user_id && userName(message!.user_id),
                  Partition: message!.partition_id,
                }}
              />
            </div>
          );
        }}
      </States>
    </Panel>
  );
}
