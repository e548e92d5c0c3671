// Forms for creating a topic and for publishing a message manually.
import { useState } from 'preact/hooks';
import { go, href } from '../../app/route.js';
import { quotePath, quoteText } from '../../data/catalog.js';
import { Action } from '../../parts/Action.js';
import { Field } from '../../parts/controls.js';

export function Create({ close }: { close: () => void }) {
  const [name, setName] = useState('');
  const [partitions, setPartitions] = useState('1');
  const id = name.trim();
  const isValid = /^[^.\s]+\.[^.\s]+$/.test(id);
  return (
    <Action
      title="Create topic"
      close={close}
      done={() => go(href('topics', id, 'sources'))}
      sql={
        isValid
          ? `CREATE TOPIC ${quotePath(id)}${partitions === '1' ? '' : ` PARTITIONS ${Number(partitions)}`}`
          : undefined
      }
    >
      <Field label="Name" placeholder="chat.events" hint="Include the namespace" value={name} set={setName} />
      <Field
        label="Partitions"
        type="number"
        min={1}
        max={1024}
        value={partitions}
        set={setPartitions}
        hint="Messages with the same key go to the same partition, in order"
      />
    </Action>
  );
}

export function Publish({ topic, done, close }: { topic: string; done: () => void; close: () => void }) {
  const [key, setKey] = useState('');
  const [value, setValue] = useState('{}');
  return (
    <Action
      title="Publish"
      close={close}
      done={done}
      sql={`PUBLISH TO ${quotePath(topic)}${key && ` KEY ${quoteText(key)}`} VALUE ${quoteText(value)}`}
    >
      <Field label="Key" hint="Messages with the same key stay in order" value={key} set={setKey} />
      <div class="field">
        <label for="publish-value">Payload</label>
        <textarea
          id="publish-value"
          class="mono"
          rows={5}
          value={value}
          spellcheck={false}
          onInput={(event) => setValue(event.currentTarget.value)}
        />
      </div>
    </Action>
  );
}
