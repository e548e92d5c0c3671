// Lists the consumer groups that are blocked on a message because it was delivered but not acknowledged.
import { useState } from 'preact/hooks';
import { href } from '../../app/route.js';
import { quotePath, quoteText } from '../../data/catalog.js';
import { Action } from '../../parts/Action.js';
import { Button } from '../../parts/controls.js';
import { Since } from '../../parts/Time.js';
import type { GroupPart } from './topics.js';

export function BlockedGroups({ groups, again }: { groups: readonly GroupPart[]; again: () => void }) {
  const [act, setAct] = useState<{ skips: boolean; at: GroupPart }>();
  const close = () => setAct(undefined);
  const {
    topic_id: topic,
    group_id: group,
    partition_id: partition,
    oldest_unacknowledged_offset: offset,
  } = act?.at ?? ({} as GroupPart);
  return (
    <>
      {groups.map((at) => (
        <section key={at.group_id} class="blocked-group">
          <p>
            <a href={href('topics', at.topic_id, 'groups', at.group_id)}>{at.group_id}</a> has been blocked here
            {at.oldest_unacknowledged_at && (
              <>
                {' '}
                for <Since at={at.oldest_unacknowledged_at} />
              </>
            )}
            : delivered {at.deliveries === 1 ? 'once' : `${at.deliveries} times`}, not acknowledged
          </p>
          {at.reason && <p class="bad">{at.reason}</p>}
          <div class="buttons">
            <Button onClick={() => setAct({ skips: true, at })}>Skip</Button>
            <Button icon="again" onClick={() => setAct({ skips: false, at })}>
              Redeliver
            </Button>
          </div>
        </section>
      ))}
      {act?.skips && (
        <Action
          title="Skip message"
          danger
          done={again}
          close={close}
          sql={`ALTER TOPIC ${quotePath(topic)} SET GROUP ${quoteText(group)} SKIP OFFSET ${offset} PARTITION ${
            partition
          }`}
        >
          <p>{group} continues with the next message and will not receive this one. Other groups are not affected.</p>
        </Action>
      )}
      {act && !act.skips && (
        <Action
          title="Redeliver"
          done={again}
          close={close}
          sql={`NACK ${quotePath(topic)} GROUP ${quoteText(group)} PARTITION ${partition} OFFSET ${offset}`}
        >
          <p>The next consumer in {group} receives the message without any retry delay.</p>
        </Action>
      )}
    </>
  );
}
