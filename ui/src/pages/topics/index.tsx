// The Topics page, which shows each topic's messages, consumer groups and sources.
import { useState } from 'preact/hooks';
import { openSql } from '../../app/openSql.js';
import { useCommands } from '../../app/commands.js';
import { go, href, route } from '../../app/route.js';
import { useSql, type Loaded } from '../../data/load.js';
import { bytes, count, counted } from '../../data/format.js';
import { Page } from '../../frame/Page.js';
import { CodeBlock } from '../../parts/Action.js';
import { Button, Choice } from '../../parts/controls.js';
import { Empty, States } from '../../parts/States.js';
import { Table } from '../../parts/Table.js';
import { Ago } from '../../parts/Time.js';
import { Create, Publish } from './Forms.js';
import { Groups } from './Groups.js';
import { Messages } from './Messages.js';
import { Sources } from './Sources.js';
import { groupsOf, type Group, type GroupPart, type Partition, type Topic } from './topics.js';
import './topics.css';

interface Parts {
  partitions: Partition[];
  groups: GroupPart[];
}

/** Describes a topic's sources: its tables with their operations, and the topics that send dead letters to it. */
const sourcesOf = ({ topic_id: id, routes }: Topic, all: readonly Topic[]) =>
  [
    ...[...new Set(routes.map(({ table }) => table))].map(
      (table) =>
        `${table} on ${routes
          .filter((route) => route.table === table)
          .map(({ op }) => op)
          .join(', ')}`,
    ),
    ...all.filter((one) => one.dead_letter === id).map((one) => `dead letters of ${one.topic_id}`),
  ].join('; ');

function List({ topics, partitions, groups }: Parts & { topics: Topic[] }) {
  const mine = <T extends { topic_id: string }>(all: T[], { topic_id: id }: Topic) =>
    all.filter((one) => one.topic_id === id);
  const last = (topic: Topic) =>
    mine(partitions, topic)
      .flatMap(({ last_at: at }) => at ?? [])
      .sort((a, b) => +b - +a)[0] ?? null;
  const slowest = (topic: Topic): Group | undefined => groupsOf(mine(groups, topic)).sort((a, b) => b.lag - a.lag)[0];
  return (
    <Table
      label="Topics"
      rows={topics}
      keyOf={({ topic_id: id }) => id}
      hrefOf={({ topic_id: id }) => href('topics', id)}
      columns={[
        { title: 'Topic', show: ({ topic_id: id }) => id, sort: ({ topic_id: id }) => id },
        {
          title: 'Sources',
          wide: true,
          spare: true,
          show: (one) => <span class="quiet">{sourcesOf(one, topics)}</span>,
        },
        { title: 'Messages', number: true, show: (one) => count(Number(one.messages)), sort: (one) => +one.messages },
        {
          title: 'Size',
          number: true,
          spare: true,
          show: (one) => bytes(Number(one.bytes)),
          sort: (one) => +one.bytes,
        },
        {
          title: 'Highest lag',
          sort: (one) => slowest(one)?.lag ?? -1,
          show: (one) => {
            const group = slowest(one);
            return group ? (
              <>
                {count(group.lag)} <span class="quiet">{group.id}</span>
              </>
            ) : (
              <span class="quiet">no consumers</span>
            );
          },
        },
        {
          title: 'Last message',
          spare: true,
          sort: (one) => +(last(one) ?? 0),
          show: (one) => (last(one) ? <Ago at={last(one)} /> : <span class="quiet">none yet</span>),
        },
      ]}
    />
  );
}

type Tab = 'messages' | 'groups' | 'sources';

function TopicDetail({
  topic,
  topics,
  partitions,
  groups,
  again,
}: Parts & {
  topic: Topic;
  topics: readonly Topic[];
  again: () => void;
}) {
  const [id, tab = 'messages', open] = route.value.rest as [string, Tab?, string?];
  const parts = groups.filter((part) => part.topic_id === id);
  const mine = groupsOf(parts);
  const letters = topics.some(({ dead_letter: target }) => target === id);
  return (
    <>
      <p class="topic-head">
        <Choice
          label="Section"
          value={tab}
          set={(to) => go(href('topics', id, to))}
          of={{ messages: 'Messages', groups: mine.length ? `Groups ${mine.length}` : 'Groups', sources: 'Sources' }}
        />
        <span class="quiet num">
          {counted(Number(topic.messages), 'message')}, {bytes(Number(topic.bytes))}
        </span>
      </p>
      {tab === 'groups' && (
        <Groups
          topic={topic}
          groups={mine}
          partitions={partitions.filter((part) => part.topic_id === id)}
          open={open}
          again={again}
        />
      )}
      {tab === 'sources' && <Sources topic={topic} topics={topics.map((one) => one.topic_id)} again={again} />}
      {tab !== 'groups' && tab !== 'sources' && (
        <Messages topic={topic} letters={letters} groups={parts} again={again} open={open} />
      )}
    </>
  );
}

const EXAMPLE = `CREATE TOPIC chat.events;
ALTER TOPIC chat.events ADD SOURCE chat.messages ON INSERT;`;

export default function Topics() {
  const topics = useSql<Topic>('SELECT * FROM system.topics ORDER BY topic_id', [], { live: true });
  const partitions = useSql<Partition>('SELECT * FROM system.topic_partitions ORDER BY 1, 2', [], { live: true });
  const groups = useSql<GroupPart>('SELECT * FROM system.topic_groups ORDER BY 1, 2, 3', [], { live: true });
  const [form, setForm] = useState<'create' | 'publish' | false>(route.value.query.has('new') && 'create');
  const [id] = route.value.rest;
  const parts = { partitions: partitions.value ?? [], groups: groups.value ?? [] };
  const all: Loaded<unknown>[] = [topics, partitions, groups];
  const again = () => all.forEach((one) => one.again());
  useCommands(() => [
    { title: 'New topic', note: 'create', icon: 'plus', run: () => setForm('create') },
    ...(topics.value ?? []).map(({ topic_id: one }) => ({
      title: one,
      note: 'topic',
      icon: 'topics' as const,
      run: () => go(href('topics', one)),
    })),
  ]);

  return (
    <Page
      title={
        id ? (
          <>
            <a class="up" href={href('topics')}>
              Topics
            </a>{' '}
            {id}
          </>
        ) : (
          'Topics'
        )
      }
      follows
      actions={
        id ? (
          <Button icon="plus" onClick={() => setForm('publish')}>
            Publish
          </Button>
        ) : (
          <Button icon="plus" onClick={() => setForm('create')}>
            New topic
          </Button>
        )
      }
    >
      <States
        of={topics}
        empty={
          <Empty title="No topics yet">
            <p>A topic is a message log for consumers. Row changes can be published to it in the same commit:</p>
            <CodeBlock text={EXAMPLE} />
            <Button main icon="sql" onClick={() => void openSql(EXAMPLE, 'First topic')}>
              Open in SQL
            </Button>
          </Empty>
        }
      >
        {(found) => {
          const topic = found.find(({ topic_id: one }) => one === id);
          if (!id) {
            return <List topics={found} {...parts} />;
          }
          return topic ? (
            <TopicDetail key={id} topic={topic} topics={found} {...parts} again={again} />
          ) : (
            <Empty title={`Topic ${id} not found`}>
              <p>
                <a href={href('topics')}>All topics</a>
              </p>
            </Empty>
          );
        }}
      </States>
      {form === 'create' && <Create close={() => setForm(false)} />}
      {form === 'publish' && id && <Publish topic={id} done={again} close={() => setForm(false)} />}
    </Page>
  );
}
